# Alert rules for Prometheus. They expect one job for each cluster, with a name that begins with "atomix".
groups:
  - name: atomix
    rules:
      - alert: AtomixServerDown
        expr: up{job=~"atomix.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding. Start it before another server fails."
      # With service discovery, a deleted server is not down: its series end. The first part remembers each
      # cluster for a day, and the second fires for as long as there is none at all.
      - alert: AtomixClusterVanished
        expr: (group by (job) (last_over_time(up{job=~"atomix.*"}[1d])) unless on (job) up{job=~"atomix.*"}) or on () absent(up{job=~"atomix.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus found no servers for {{ or $labels.job "Atomix" }}. Check that the servers exist, and that service discovery lists them.'
      - alert: AtomixClusterNotReady
        expr: max by (job) (atomix_ready) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no ready server. Run `atomix doctor` to see why."
      # A reserve member with a fixed role is never ready.
      - alert: AtomixServerNotReady
        expr: atomix_ready == 0 and (atomix_automatic_roles == 1 or atomix_has_leader == 1) and on (job) atomix_ready == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready. Run `atomix status` to see why."
      - alert: AtomixSecondCluster
        expr: max by (job) (atomix_foreign_seeds) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A different cluster is running at one of the seed addresses of {{ $labels.job }}, which may mean a split brain. Run `atomix doctor` to identify it."
      - alert: AtomixNoLeader
        expr: max by (job) (atomix_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader. Check that a majority of the voters are running and can reach each other."
      - alert: AtomixVoterWithoutLeader
        expr: atomix_has_leader == 0 and atomix_is_voter == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} doesn't know of a leader. Run `atomix status` to see why."
      - alert: AtomixNextFailureStops
        expr: atomix_failure_tolerance == 0 and (atomix_voters_missing > 0 or atomix_voters_vacant > 0) and atomix_is_leader == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} will become unavailable if one more voter fails. Restart the missing voter, or start another instance."
      - alert: AtomixClusterShrunk
        expr: max by (job) (atomix_voters_vacant and atomix_is_leader == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has lost {{ $value }} of its voters and has no servers to replace them. Start more instances, or lower `voters` if the cluster is meant to be smaller."
      - alert: AtomixDiskFailed
        expr: atomix_disk_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a failed disk. Repair the disk, then restart the server."
      - alert: AtomixDiskDamagesData
        expr: atomix_files_damaged == 1 or increase(atomix_damage_found_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found corruption in its files. Check its disk, and run `atomix status` before you restart it."
      - alert: AtomixCopiesDiffer
        expr: atomix_differing_copies > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found a member whose data differs from the rest of the cluster. Run `atomix doctor`."
      - alert: AtomixDiskHangs
        expr: atomix_disk_hangs == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a disk that has stopped completing writes. Check the disk, and keep the other servers running."
      - alert: AtomixResourceHangs
        expr: atomix_resource_hangs == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is stuck in a resource's code. Run `atomix doctor` to see which resource."
      - alert: AtomixDiskFull
        expr: atomix_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a full disk. Never delete files in the data directory. Enlarge the volume, or free space elsewhere on it."
      - alert: AtomixDiskFills
        expr: atomix_disk_headroom_bytes < clamp_max(atomix_disk_total_bytes / 10, 2 * 1024 ^ 3)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of disk space and will soon reject writes. Never delete files in the data directory. Enlarge the volume, or delete data that you no longer need (`atomix list --long --sort bytes`)."
      - alert: AtomixBackupsStopped
        expr: min by (job) (atomix_backup_age_seconds) > 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} hasn't been backed up for {{ $value | humanizeDuration }}. Check the log of your backup job."
      - alert: AtomixQuotaNear
        expr: (atomix_state_bytes / (atomix_state_quota_bytes > 0) >= 0.8 or atomix_state_memory_bytes / (atomix_state_memory_quota_bytes > 0) >= 0.8) and atomix_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is using {{ $value | humanizePercentage }} of its quota. Raise max-state-memory or max-state-bytes, or delete data that you no longer need."
      - alert: AtomixQuotaReached
        expr: rate(atomix_limit_refusals_total{limit=~"max-state-.*"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has reached its quota and is rejecting writes. Raise {{ $labels.limit }}, or delete data that you no longer need."
      - alert: AtomixEtcdQuotaNear
        expr: atomix_etcd_bytes / atomix_etcd_quota_bytes >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The etcd key space at {{ $labels.instance }} is using {{ $value | humanizePercentage }} of its quota. Compact it, or raise etcd-quota."
      - alert: AtomixEtcdQuotaReached
        expr: atomix_etcd_bytes > atomix_etcd_quota_bytes
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has reached its etcd quota and is rejecting puts. Raise etcd-quota, or delete keys that you no longer need and compact the key space."
      - alert: AtomixFrequentElections
        expr: max by (job) (atomix_recent_elections) >= 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} had {{ $value }} unplanned elections in 10 minutes. Run `atomix doctor` to find the cause."
      # `increase` extrapolates, so four changes count as a little more than 4. A server that restarts also
      # counts the leader that it finds.
      - alert: AtomixFrequentLeaderChanges
        expr: increase(atomix_leader_changes_total[15m]) - resets(atomix_leader_changes_total[15m]) >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw more than 4 leader changes in 15 minutes. Check the servers' disks, CPU and network."
      - alert: AtomixSlowDisk
        expr: histogram_quantile(0.99, rate(atomix_disk_sync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes more than 100 ms for over 1% of its disk syncs. Move its data directory to a faster disk."
      - alert: AtomixVerySlowDisk
        expr: atomix_disk_slow == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes 200 ms or more for most disk writes. Check whether the disk is throttled or shared with other writers."
      - alert: AtomixLimitReached
        expr: rate(atomix_limit_refusals_total{limit!~"max-state-.*"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting requests that exceed {{ $labels.limit }}. Find the client in the server's log and fix it, or raise the limit."
      - alert: AtomixCertificateExpires
        expr: atomix_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a TLS certificate that expires within 14 days. Replace it."
      - alert: AtomixHttpCertificateExpires
        expr: atomix_http_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a certificate in {{ $labels.listener }}-cert that expires within 14 days. Replace it."
      # Files are briefly unusable during a renewal, while only one of them has been replaced.
      - alert: AtomixCertificateRejected
        expr: atomix_certificate_rejected == 1 or atomix_http_certificate_rejected == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't use its changed certificate files. Fix them before you restart the server. Its log has the reason."
