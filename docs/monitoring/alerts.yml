# Alert rules for Prometheus. The annotation `runbook` is a page of the manual, which the package installs in /usr/share/doc/corral-server.
# To limit the rules to one ensemble, replace the matchers for `job`, as the Helm chart does.
groups:
  - name: corral
    rules:
      - alert: CorralDown
        expr: up{job="corral"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          runbook: docs/troubleshooting.md#the-server-is-down
      - alert: CorralCrashed
        # The counter survives restarts. The second term covers an outage that is longer than the range of the first.
        expr: increase(unrecoverable_error_count{job!=""}[15m]) > 0 or unrecoverable_error_count{job!=""} > last_over_time(unrecoverable_error_count{job!=""}[1d] offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} restarted after an unclean shutdown"
          runbook: docs/troubleshooting.md#the-server-is-down
      - alert: CorralDoesNotServe
        expr: server_state{job!="",value="none"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader and serves no clients"
          runbook: docs/troubleshooting.md#no-leader
      - alert: CorralMemberMissing
        expr: synced_followers{job!=""} < quorum_size{job!=""} - 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is the leader, but not all voters are following it"
          runbook: docs/troubleshooting.md#a-member-is-missing
      - alert: CorralElections
        expr: increase(looking_count{job!=""}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has frequent leader elections"
          runbook: docs/troubleshooting.md#no-leader
      - alert: CorralLogDiskStuck
        expr: log_waits_ms{job!=""} > 1000
        labels: {severity: critical}
        annotations:
          summary: "the log disk of {{ $labels.instance }} is not completing writes"
          runbook: docs/troubleshooting.md#slow-writes
      - alert: CorralDirectoryHangs
        expr: directory_waits_ms{job!=""} > 10000
        labels: {severity: critical}
        annotations:
          summary: "the data or log directory of {{ $labels.instance }} is unresponsive"
          runbook: docs/troubleshooting.md#slow-writes
      - alert: CorralLogDiskSlow
        expr: histogram_quantile(0.99, sum by (le, job, namespace, instance) (rate(log_write_seconds_bucket{job!=""}[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the p99 log write latency of {{ $labels.instance }} is above 50 ms"
          runbook: docs/troubleshooting.md#slow-writes
      - alert: CorralLogDiskFull
        expr: log_disk_bytes_left{job!=""} < 2000000000 or increase(log_segment_failures{job!=""}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "the log disk of {{ $labels.instance }} is almost full"
          runbook: docs/troubleshooting.md#disk-full
      - alert: CorralMemoryLimitNear
        # The page cache is not counted as used. Without a limit, both metrics are 0.
        expr: cgroup_memory_used_bytes{job!=""} > 0.8 * cgroup_memory_limit_bytes{job!=""}
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is close to its memory limit, at which the kernel kills it"
          runbook: docs/troubleshooting.md#memory-limit
      - alert: CorralTreeNearlyFull
        expr: tree_memory_bytes{job!=""} > 0.8 * tree_capacity_bytes{job!=""}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has almost no memory left for nodes; corral-tool top shows what grows"
          runbook: docs/troubleshooting.md#memory-limit
      - alert: CorralSnapshotsFail
        expr: increase(snapshot_failures{job!=""}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots, so its log keeps growing"
          runbook: docs/troubleshooting.md#disk-full
      - alert: CorralDiskDamaged
        expr: increase(scrub_damaged_files{job!=""}[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found corrupt or missing files and is replacing them"
          runbook: docs/troubleshooting.md#corruption
      - alert: CorralTreesDiffer
        # The second term covers a mismatch that is found before the first scrape after an outage.
        expr: increase(digest_mismatches_count{job!=""}[5m]) > 0 or (digest_mismatches_count{job!=""} > 0 unless digest_mismatches_count{job!=""} offset 5m)
        labels: {severity: critical}
        annotations:
          summary: "the data of {{ $labels.instance }} has diverged from the leader's"
          runbook: docs/troubleshooting.md#diverged-trees
      - alert: CorralDuplicateServerId
        expr: increase(duplicate_server_id_count{job!=""}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees two servers with one id; its log has both addresses"
          runbook: docs/troubleshooting.md#duplicate-server-id
      - alert: CorralForeignServer
        expr: increase(foreign_server_count{job!=""}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses a server with foreign data; its log has the address"
          runbook: docs/troubleshooting.md#foreign-server
      - alert: CorralMemberRolledBack
        expr: increase(rolled_back_member_count{job!=""}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found that a member has gone back in time; its log has the id"
          runbook: docs/troubleshooting.md#a-member-has-gone-back-in-time
      - alert: CorralCommittedWritesLost
        expr: committed_writes_lost_count{job!=""} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has given up committed writes that the other members lack"
          runbook: docs/troubleshooting.md#committed-writes-were-given-up
      - alert: CorralMemberListMismatch
        expr: member_list_mismatch{job!=""} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the configuration of {{ $labels.instance }} lists other members than the ensemble has"
          runbook: docs/troubleshooting.md#member-list-mismatch
      - alert: CorralCertificateExpires
        expr: tls_certificate_days_left{job!=""} < 14
        labels: {severity: warning}
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value }} days"
          runbook: docs/troubleshooting.md#tls-and-logins
      - alert: CorralMemberCertificateExpires
        expr: quorum_tls_certificate_days_left{job!=""} < 14
        labels: {severity: warning}
        annotations:
          summary: "the peer certificate of {{ $labels.instance }} expires in {{ $value }} days"
          runbook: docs/troubleshooting.md#tls-and-logins
      - alert: CorralCertificateRejected
        expr: tls_reload_rejected{job!=""} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has rejected its changed certificate files, and may fail to restart with them"
          runbook: docs/troubleshooting.md#tls-and-logins
      - alert: CorralConnectionsRefused
        expr: increase(connection_rejected{job!=""}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is refusing client connections"
          runbook: docs/troubleshooting.md#connections-are-refused
      - alert: CorralRequestsRejected
        # Other errors, such as NoNode and NodeExists, are normal for locks and for exists.
        expr: sum by (job, namespace, instance) (rate(error_replies{job!="",key=~"NoAuth|AuthFailed|SessionClosedRequireSaslAuth|QuotaExceeded|ThrottledOp"}[2m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps rejecting requests; corral-tool top names the clients and their errors"
          runbook: docs/troubleshooting.md#requests-fail
      - alert: CorralFewDescriptorsLeft
        expr: open_file_descriptor_count{job!=""} > 0.8 * max_file_descriptor_count{job!=""}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has almost no file descriptors left"
          runbook: docs/troubleshooting.md#connections-are-refused
      - alert: CorralLargeReplies
        expr: increase(large_replies{job!=""}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sends replies that are close to the limit of Java clients"
          runbook: docs/troubleshooting.md#large-replies
