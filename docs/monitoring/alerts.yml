# Alert rules for Prometheus. docs/operating.md says what to do for each of them.
groups:
  - name: corral
    rules:
      - alert: CorralDown
        expr: up{job="corral"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: CorralCrashed
        expr: increase(unrecoverable_error_count[15m]) > 0
        annotations:
          summary: "{{ $labels.instance }} has ended without being stopped, and was started again"
      - alert: CorralDoesNotServe
        expr: server_state{value="none"} == 1
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} has no leader and serves no clients"
      - alert: CorralMemberMissing
        expr: synced_followers < quorum_size - 1
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} leads, and not all voters follow it"
      - alert: CorralElections
        expr: increase(looking_count[15m]) > 2
        annotations:
          summary: "{{ $labels.instance }} loses its leader again and again"
      - alert: CorralLogDiskStuck
        expr: log_waits_ms > 1000
        annotations:
          summary: "the log disk of {{ $labels.instance }} completes no writes"
      - alert: CorralDirectoryHangs
        expr: directory_waits_ms > 10000
        annotations:
          summary: "the data directory of {{ $labels.instance }}, or that of its log, does not answer"
      - alert: CorralLogDiskSlow
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(log_write_seconds_bucket[5m]))) > 0.05
        for: 10m
        annotations:
          summary: "one of 100 log writes of {{ $labels.instance }} takes more than 50 ms"
      - alert: CorralLogDiskFull
        expr: log_disk_bytes_left < 2000000000 or increase(log_segment_failures[5m]) > 0
        annotations:
          summary: "the log disk of {{ $labels.instance }} is almost full"
      - alert: CorralSnapshotsFail
        expr: increase(snapshot_failures[1h]) > 0
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots, and its log grows"
      - alert: CorralDiskDamaged
        expr: increase(scrub_damaged_files[1d]) > 0
        annotations:
          summary: "files of {{ $labels.instance }} were damaged or deleted, and are replaced"
      - alert: CorralTreesDiffer
        expr: increase(digest_mismatches_count[5m]) > 0
        annotations:
          summary: "the data of {{ $labels.instance }} is not the leader's"
      - alert: CorralCertificateExpires
        expr: tls_certificate_days_left < 14
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value }} days"
      - alert: CorralMemberCertificateExpires
        expr: quorum_tls_certificate_days_left < 14
        annotations:
          summary: "the certificate of {{ $labels.instance }} for other members expires in {{ $value }} days"
      - alert: CorralCertificateRejected
        expr: tls_reload_rejected > 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} has rejected its changed certificate files, and may not start with them"
      - alert: CorralConnectionsRefused
        expr: increase(connection_rejected[5m]) > 0
        annotations:
          summary: "{{ $labels.instance }} refuses clients"
      - alert: CorralFewDescriptorsLeft
        expr: open_file_descriptor_count > 0.8 * max_file_descriptor_count
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has almost no file descriptors left"
