# Alert rules for Prometheus. They expect one job for each cluster, with a name that begins with "atomix".
groups:
  - name: atomix
    rules:
      - alert: AtomixServerDown
        expr: up{job=~"atomix.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Start it before another server fails."
      # With service discovery, a deleted server is not down: its series end. The first part remembers each
      # cluster for a day, and the second fires for as long as there is none at all.
      - alert: AtomixClusterVanished
        expr: (group by (job) (last_over_time(up{job=~"atomix.*"}[1d])) unless on (job) up{job=~"atomix.*"}) or on () absent(up{job=~"atomix.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus finds no server of {{ or $labels.job "Atomix" }}. Check that the servers exist, and that it discovers them.'
      - alert: AtomixClusterNotReady
        expr: max by (job) (atomix_ready) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no ready server. Read the notices in `atomix status`."
      # A reserve member with a fixed role is never ready.
      - alert: AtomixServerNotReady
        expr: atomix_ready == 0 and (atomix_automatic_roles == 1 or atomix_has_leader == 1) and on (job) atomix_ready == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready. Read its notice in `atomix status`."
      - alert: AtomixSecondCluster
        expr: max by (job) (atomix_foreign_seeds) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Another cluster answers at the seeds of {{ $labels.job }}, which may be a split brain. `atomix doctor` names it."
      - alert: AtomixNoLeader
        expr: max by (job) (atomix_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader. Check that a majority of the voters runs and is reachable."
      - alert: AtomixVoterWithoutLeader
        expr: atomix_has_leader == 0 and atomix_is_voter == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows no leader. Read its notice in `atomix status`."
      - alert: AtomixNextFailureStops
        expr: atomix_failure_tolerance == 0 and (atomix_voters_missing > 0 or atomix_voters_vacant > 0) and atomix_is_leader == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} survives no further failure. Start the missing voter, or another instance."
      - alert: AtomixClusterShrunk
        expr: max by (job) (atomix_voters_vacant and atomix_is_leader == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has lost {{ $value }} of its voters without a successor. Start more instances, or lower `voters`."
      - alert: AtomixDiskFailed
        expr: atomix_disk_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a failed disk. Repair the disk, then restart the server."
      - alert: AtomixDiskDamagesData
        expr: atomix_files_damaged == 1 or increase(atomix_damage_found_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found corruption in its files. Check the device, and read `atomix status` before a restart."
      - alert: AtomixCopiesDiffer
        expr: atomix_differing_copies > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a member whose data differs from the others'. Run `atomix doctor`."
      - alert: AtomixDiskHangs
        expr: atomix_disk_hangs == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a disk that completes no write. Check the device, and keep the other servers running."
      - alert: AtomixResourceHangs
        expr: atomix_resource_hangs == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a resource whose code does not return. Run `atomix doctor`."
      - alert: AtomixDiskFull
        expr: atomix_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a full disk. Free some space."
      - alert: AtomixDiskFills
        expr: atomix_disk_headroom_bytes < clamp_max(atomix_disk_total_bytes / 10, 2 * 1024 ^ 3)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon refuse writes. Never delete files in the data directory. Enlarge the volume, or delete data that you no longer need (`atomix list --long --sort bytes`)."
      - alert: AtomixBackupsStopped
        expr: min by (job) (atomix_backup_age_seconds) > 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had no backup for {{ $value | humanizeDuration }}. Read the log of the job that makes them."
      - alert: AtomixQuotaNear
        expr: (atomix_state_bytes / (atomix_state_quota_bytes > 0) >= 0.8 or atomix_state_memory_bytes / (atomix_state_memory_quota_bytes > 0) >= 0.8) and atomix_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has {{ $value | humanizePercentage }} of its quota. Raise max-state-memory or max-state-bytes, or delete data that you no longer need."
      - alert: AtomixQuotaReached
        expr: rate(atomix_limit_refusals_total{limit=~"max-state-.*"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} refuses writes at its quota. Raise {{ $labels.limit }}, or delete data that you no longer need."
      - alert: AtomixEtcdQuotaNear
        expr: atomix_etcd_bytes / atomix_etcd_quota_bytes >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "etcd's key space at {{ $labels.instance }} has {{ $value | humanizePercentage }} of its quota. Compact it, or raise etcd-quota."
      - alert: AtomixEtcdQuotaReached
        expr: atomix_etcd_bytes > atomix_etcd_quota_bytes
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses the puts of etcd's clients. Raise etcd-quota, or delete keys that you no longer need and compact the key space."
      - alert: AtomixFrequentElections
        expr: max by (job) (atomix_recent_elections) >= 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} had {{ $value }} unplanned elections in 10 minutes. `atomix doctor` names the cause."
      - alert: AtomixFrequentLeaderChanges
        expr: increase(atomix_leader_changes_total[15m]) > 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees many changes of leader. Check disks, CPU and network."
      - alert: AtomixSlowDisk
        expr: histogram_quantile(0.99, rate(atomix_disk_sync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs more than 100 ms for some syncs. Give the log a faster disk."
      - alert: AtomixVerySlowDisk
        expr: atomix_disk_slow == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs 200 ms or more for most writes. Look for throttling, and for other writers."
      - alert: AtomixLimitReached
        expr: rate(atomix_limit_refusals_total{limit!~"max-state-.*"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses clients. Correct the client, or raise {{ $labels.limit }}."
      - alert: AtomixCertificateExpires
        expr: atomix_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a certificate that ends within 14 days. Replace it."
