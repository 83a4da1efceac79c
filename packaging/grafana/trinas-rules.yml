# Alert rules for Prometheus on the metrics of the trinas agents (metrics.listen in trinas.toml). Name this
# file in rule_files of prometheus.yml. Volumes with the same name in several clusters are told apart by the
# label job: give each cluster a job of its own.
groups:
  - name: trinas
    rules:
      - alert: TrinasGuestsWait
        expr: trinas_volume_wait_seconds > 0
        labels:
          severity: critical
        annotations:
          summary: Guests on {{ $labels.instance }} are not served by volume {{ $labels.volume }}
          description: Their requests have no answer, or their writes are refused. trinas health gives the reason and the next step.

      - alert: TrinasHealthCritical
        expr: max by (job, check) (trinas_health_problems{severity="CRITICAL"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: trinas health is CRITICAL ({{ $labels.check }})
          description: Guests are not served, or their data is at risk. trinas health gives the reason and the next step.

      - alert: TrinasHealthWarning
        expr: max by (job, check) (trinas_health_problems{severity="WARNING"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: trinas health has had a warning for 15 minutes ({{ $labels.check }})
          description: trinas health gives the reason and the next step.

      - alert: TrinasNoMajority
        expr: max by (job, volume) (trinas_volume_has_primary) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Volume {{ $labels.volume }} has no primary
          description: A majority of the volume's replicas is unreachable, and guest I/O is blocked. See trinas health.

      - alert: TrinasClusterNoMajority
        expr: max by (job) (trinas_cluster_has_primary) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Fewer than a majority of the nodes are there
          description: Volumes cannot be created, moved or deleted, and no node can join. See trinas status.

      - alert: TrinasNoNodeMayFail
        expr: max by (job) (trinas_cluster_may_fail_nodes) == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: No node may fail
          description: For 15 minutes the cluster has had no redundancy. One more failure would block guests or lose data. The second line of trinas status says why.

      - alert: TrinasNodeAway
        expr: min by (job, peer) (trinas_node_connected) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.peer }} is not connected to all others
          description: At least one node has been unable to reach it for 5 minutes. One more failure may block volumes. See trinas node list.

      - alert: TrinasReplicaOutdated
        expr: trinas_replica_state{state="Outdated"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The replica of {{ $labels.volume }} on {{ $labels.node }} is Outdated
          description: The primary has been unable to reach it for 10 minutes. See trinas status.

      - alert: TrinasReplicaFailed
        expr: trinas_failed_replicas > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} have failed"
          description: Their disk has returned errors. The volumes continue with their other replicas. Repair the disk; the agent retries automatically. If trinas status says that files are damaged, use trinas volume rebuild.

      - alert: TrinasReplicaMissing
        expr: trinas_volume_missing_replicas > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Volume {{ $labels.volume }} lacks a replica
          description: A rebuild did not finish, because its node is down or was removed. Start that node, or rebuild the replica on another one (trinas volume rebuild).

      - alert: TrinasLogSlow
        expr: trinas_log_slow == 1 or histogram_quantile(0.99, sum by (job, instance, le) (rate(trinas_log_write_duration_seconds_bucket[5m]))) > 0.1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The log's disk on {{ $labels.instance }} is slow
          description: The 99th percentile of log writes is above 0.1 s, or the node has handed over its primaries because of slow writes. Check the disk under the data directory.

      - alert: TrinasSpaceLow
        expr: trinas_data_used_bytes / trinas_data_size_bytes > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The data directory's file system on {{ $labels.instance }} is {{ $value | humanizePercentage }} full
          description: When it is full, its replicas accept no new data. Volumes then lose redundancy, or refuse writes if a majority is full.

      - alert: TrinasPoolSpaceLow
        expr: 1 - trinas_pool_free_bytes{pool!="default"} / trinas_pool_size_bytes > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Pool {{ $labels.pool }} on {{ $labels.instance }} is {{ $value | humanizePercentage }} full
          description: When it is full, its replicas accept no new data. Its volumes then lose redundancy, or refuse writes if a majority is full.

      - alert: TrinasPoolUnavailable
        expr: trinas_pool_available == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Pool {{ $labels.pool }} on {{ $labels.instance }} is unavailable
          description: Its disk has failed, hangs or is not mounted. Its volumes continue with their other replicas. trinas health has the cause and the next step.

      - alert: TrinasVolumeSpaceLow
        expr: trinas_volume_free_bytes < 5 * 1024 ^ 3
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Volume {{ $labels.volume }} can take only {{ $value | humanize1024 }}B more
          description: One of its nodes has little space left. Free some, or move its replica (trinas volume move).

      - alert: TrinasPointOverdue
        expr: abs(time() - trinas_guest_point_timestamp_seconds) > 2 * trinas_guest_point_interval_seconds + 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Guest {{ $labels.vmid }} has no recent restore point in volume {{ $labels.volume }}
          description: It has missed a whole interval of its schedule. trinas points says why.

      - alert: TrinasCopyOverdue
        expr: trinas_guest_copy_overdue == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Guest {{ $labels.vmid }} has no recent copy in the mirror with {{ $labels.peer }}
          description: A takeover would lose its recent work. trinas mirror status says why.

      - alert: TrinasCertificateEnds
        expr: trinas_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}
          description: Without a valid one the node cannot connect to the others. See trinas check.

      - alert: TrinasVerifyDamage
        expr: trinas_replica_damaged_ranges > 0
        labels:
          severity: critical
        annotations:
          summary: The replica of {{ $labels.volume }} on {{ $labels.node }} is damaged
          description: The last verification found {{ $value }} ranges that differ from the other replicas' and are not repaired.

      - alert: TrinasNodeUnfit
        expr: trinas_node_health{health="Unfit"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The node at {{ $labels.instance }} is Unfit
          description: Guests and primaries should not be placed on it. trinas node list says why.
