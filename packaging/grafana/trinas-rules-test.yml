# For promtool test rules: each alert fires when it should, and not before. m1 is well all the time.
rule_files: [trinas-rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'trinas_volume_wait_seconds{job="j", instance="n1", volume="vms"}', values: '0 0 6+60x20'}
      - {series: 'trinas_volume_wait_seconds{job="j", instance="n2", volume="vms"}', values: '0x22'}
      - {series: 'trinas_health_problems{job="j", instance="n1", check="volume-full", severity="CRITICAL"}', values: '_ 1x21'}
      - {series: 'trinas_health_problems{job="j", instance="n1", check="link-fallback", severity="WARNING"}', values: '1x22'}
      - {series: 'trinas_health_problems{job="j", instance="n2", check="link-fallback", severity="WARNING"}', values: '1x22'}
      - {series: 'trinas_volume_has_primary{job="j", instance="n1", volume="vms"}', values: '1 1 0x20'}
      - {series: 'trinas_volume_has_primary{job="j", instance="n2", volume="vms"}', values: '1 1 0x20'}
      - {series: 'trinas_volume_has_primary{job="j", instance="n1", volume="iso"}', values: '0x22'}
      - {series: 'trinas_volume_has_primary{job="j", instance="n2", volume="iso"}', values: '1x22'}
      - {series: 'trinas_cluster_has_primary{job="j", instance="n1"}', values: '1 1 0x20'}
      - {series: 'trinas_cluster_has_primary{job="m1", instance="n9"}', values: '1x22'}
      - {series: 'trinas_node_connected{job="j", instance="n1", peer="n2"}', values: '0x22'}
      - {series: 'trinas_node_connected{job="j", instance="n2", peer="n2"}', values: '1x22'}
      - {series: 'trinas_replica_state{job="j", instance="n1", volume="vms", node="n3", state="Outdated"}', values: '1x22'}
      - {series: 'trinas_replica_state{job="j", instance="n1", volume="vms", node="n1", state="Outdated"}', values: '0x22'}
      - {series: 'trinas_cluster_may_fail_nodes{job="j", instance="n1"}', values: '1 1 0x20'}
      - {series: 'trinas_cluster_may_fail_nodes{job="m1", instance="n9"}', values: '1x22'}
      - {series: 'trinas_failed_replicas{job="j", instance="n1"}', values: '0 0 2x20'}
      - {series: 'trinas_volume_missing_replicas{job="j", instance="n1", volume="vms"}', values: '1x22'}
      - {series: 'trinas_volume_missing_replicas{job="j", instance="n2", volume="iso"}', values: '0x22'}
      - {series: 'trinas_log_slow{job="j", instance="n1"}', values: '1x22'}
      - {series: 'trinas_log_slow{job="j", instance="n2"}', values: '0x22'}
      - {series: 'trinas_log_write_duration_seconds_bucket{job="j", instance="n2", le="0.065536"}', values: '0+10x22'}
      - {series: 'trinas_log_write_duration_seconds_bucket{job="j", instance="n2", le="0.262144"}', values: '0+100x22'}
      - {series: 'trinas_log_write_duration_seconds_bucket{job="j", instance="n2", le="+Inf"}', values: '0+100x22'}
      - {series: 'trinas_data_used_bytes{job="j", instance="n1"}', values: '950x22'}
      - {series: 'trinas_data_size_bytes{job="j", instance="n1"}', values: '1000x22'}
      - {series: 'trinas_data_used_bytes{job="j", instance="n2"}', values: '850x22'}
      - {series: 'trinas_data_size_bytes{job="j", instance="n2"}', values: '1000x22'}
      - {series: 'trinas_pool_free_bytes{job="j", instance="n1", pool="default"}', values: '50x22'}
      - {series: 'trinas_pool_size_bytes{job="j", instance="n1", pool="default"}', values: '1000x22'}
      - {series: 'trinas_pool_free_bytes{job="j", instance="n1", pool="hdd"}', values: '50x22'}
      - {series: 'trinas_pool_size_bytes{job="j", instance="n1", pool="hdd"}', values: '1000x22'}
      - {series: 'trinas_pool_free_bytes{job="j", instance="n2", pool="hdd"}', values: '150x22'}
      - {series: 'trinas_pool_size_bytes{job="j", instance="n2", pool="hdd"}', values: '1000x22'}
      - {series: 'trinas_pool_available{job="j", instance="n1", pool="hdd"}', values: '1x22'}
      - {series: 'trinas_pool_available{job="j", instance="n3", pool="hdd"}', values: '0x22'}
      - {series: 'trinas_volume_free_bytes{job="j", instance="n1", volume="vms"}', values: '1073741824x22'}
      - {series: 'trinas_volume_free_bytes{job="j", instance="n2", volume="iso"}', values: '9e12x22'}
      - {series: 'trinas_certificate_expiry_timestamp_seconds{job="j", instance="n1"}', values: '864000x22'}
      - {series: 'trinas_certificate_expiry_timestamp_seconds{job="j", instance="n2"}', values: '9e9x22'}
      - {series: 'trinas_replica_damaged_ranges{job="j", instance="n1", volume="vms", node="n2"}', values: '0 0 3x20'}
      - {series: 'trinas_node_health{job="j", instance="n1", health="Unfit"}', values: '1x22'}
      - {series: 'trinas_node_health{job="j", instance="n2", health="Unfit"}', values: '0x22'}
      - {series: 'trinas_node_health{job="j", instance="n2", health="Healthy"}', values: '1x22'}
      - {series: 'trinas_guest_point_timestamp_seconds{job="j", instance="n1", volume="vms", vmid="100"}', values: '0x22'}
      - {series: 'trinas_guest_point_timestamp_seconds{job="j", instance="n1", volume="vms", vmid="101"}', values: '0+60x22'}
      - {series: 'trinas_guest_point_timestamp_seconds{job="j", instance="n1", volume="vms", vmid="102"}', values: '86400x22'}
      - {series: 'trinas_guest_point_interval_seconds{job="j", instance="n1", volume="vms", vmid="102"}', values: '60x22'}
      - {series: 'trinas_guest_point_interval_seconds{job="j", instance="n1", volume="vms", vmid="100"}', values: '60x22'}
      - {series: 'trinas_guest_point_interval_seconds{job="j", instance="n1", volume="vms", vmid="101"}', values: '60x22'}
      - {series: 'trinas_guest_copy_overdue{job="j", instance="n1", volume="vms", vmid="100", peer="far"}', values: '1x22'}
      - {series: 'trinas_guest_copy_overdue{job="j", instance="n1", volume="vms", vmid="101", peer="far"}', values: '0x22'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m, exp_samples: [
          {labels: '{alertname="TrinasCertificateEnds"}', value: 1},
          {labels: '{alertname="TrinasVolumeSpaceLow"}', value: 1}]}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [
          {labels: '{alertname="TrinasGuestsWait"}', value: 1},
          {labels: '{alertname="TrinasHealthCritical"}', value: 1},
          {labels: '{alertname="TrinasHealthWarning"}', value: 1},
          {labels: '{alertname="TrinasNoMajority"}', value: 1},
          {labels: '{alertname="TrinasClusterNoMajority"}', value: 1},
          {labels: '{alertname="TrinasNodeAway"}', value: 1},
          {labels: '{alertname="TrinasNoNodeMayFail"}', value: 1},
          {labels: '{alertname="TrinasReplicaOutdated"}', value: 1},
          {labels: '{alertname="TrinasReplicaFailed"}', value: 1},
          {labels: '{alertname="TrinasReplicaMissing"}', value: 1},
          {labels: '{alertname="TrinasLogSlow"}', value: 2},
          {labels: '{alertname="TrinasSpaceLow"}', value: 1},
          {labels: '{alertname="TrinasPoolSpaceLow"}', value: 1},
          {labels: '{alertname="TrinasPoolUnavailable"}', value: 1},
          {labels: '{alertname="TrinasVolumeSpaceLow"}', value: 1},
          {labels: '{alertname="TrinasCertificateEnds"}', value: 1},
          {labels: '{alertname="TrinasPointOverdue"}', value: 2},
          {labels: '{alertname="TrinasCopyOverdue"}', value: 1},
          {labels: '{alertname="TrinasVerifyDamage"}', value: 1},
          {labels: '{alertname="TrinasNodeUnfit"}', value: 1}]}
      - {expr: 'ALERTS{alertname="TrinasNoMajority", alertstate="firing"}', eval_time: 20m, exp_samples: [
          {labels: 'ALERTS{alertname="TrinasNoMajority", alertstate="firing", job="j", severity="critical", volume="vms"}', value: 1}]}
    alert_rule_test:
      - alertname: TrinasVolumeSpaceLow
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: n1, volume: vms}
            exp_annotations:
              summary: Volume vms can take only 1GiB more
              description: One of its nodes has little space left. Free some, or move its replica (trinas volume move).
