# Alert rules for Prometheus. docs/operating.md says what to do for each of them.
groups:
  - name: corral
    rules:
      - alert: CorralDown
        expr: up{job="corral"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} is not responding"
      - alert: CorralCrashed
        expr: increase(unrecoverable_error_count[15m]) > 0
        annotations:
          summary: "{{ $labels.instance }} restarted after an unclean shutdown"
      - alert: CorralDoesNotServe
        expr: server_state{value="none"} == 1
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} has no leader and serves no clients"
      - alert: CorralMemberMissing
        expr: synced_followers < quorum_size - 1
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} is the leader, but not all voters are following it"
      - alert: CorralElections
        expr: increase(looking_count[15m]) > 2
        annotations:
          summary: "{{ $labels.instance }} has frequent leader elections"
      - alert: CorralLogDiskStuck
        expr: log_waits_ms > 1000
        annotations:
          summary: "the log disk of {{ $labels.instance }} is not completing writes"
      - alert: CorralDirectoryHangs
        expr: directory_waits_ms > 10000
        annotations:
          summary: "the data or log directory of {{ $labels.instance }} is unresponsive"
      - alert: CorralLogDiskSlow
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(log_write_seconds_bucket[5m]))) > 0.05
        for: 10m
        annotations:
          summary: "the p99 log write latency of {{ $labels.instance }} is above 50 ms"
      - alert: CorralLogDiskFull
        expr: log_disk_bytes_left < 2000000000 or increase(log_segment_failures[5m]) > 0
        annotations:
          summary: "the log disk of {{ $labels.instance }} is almost full"
      - alert: CorralSnapshotsFail
        expr: increase(snapshot_failures[1h]) > 0
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots, so its log keeps growing"
      - alert: CorralDiskDamaged
        expr: increase(scrub_damaged_files[1d]) > 0
        annotations:
          summary: "{{ $labels.instance }} found corrupt or missing files and is replacing them"
      - alert: CorralTreesDiffer
        expr: increase(digest_mismatches_count[5m]) > 0
        annotations:
          summary: "the data of {{ $labels.instance }} has diverged from the leader's"
      - alert: CorralDuplicateServerId
        expr: increase(duplicate_server_id_count[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} sees two servers with one id; its log has both addresses"
      - alert: CorralMemberListMismatch
        expr: member_list_mismatch > 0
        for: 15m
        annotations:
          summary: "the configuration of {{ $labels.instance }} lists other members than the ensemble has"
      - alert: CorralCertificateExpires
        expr: tls_certificate_days_left < 14
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value }} days"
      - alert: CorralMemberCertificateExpires
        expr: quorum_tls_certificate_days_left < 14
        annotations:
          summary: "the peer certificate of {{ $labels.instance }} expires in {{ $value }} days"
      - alert: CorralCertificateRejected
        expr: tls_reload_rejected > 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} has rejected its changed certificate files, and may fail to restart with them"
      - alert: CorralConnectionsRefused
        expr: increase(connection_rejected[5m]) > 0
        annotations:
          summary: "{{ $labels.instance }} is refusing client connections"
      - alert: CorralFewDescriptorsLeft
        expr: open_file_descriptor_count > 0.8 * max_file_descriptor_count
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has almost no file descriptors left"
