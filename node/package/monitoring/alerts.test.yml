# Tests of alerts.yml: promtool test rules alerts.test.yml

rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster raises no alert
    interval: 1m
    input_series:
      - { series: 'up{job="waifud",instance="n1:7443"}', values: 1x120 }
      - { series: 'waifud_raft_quorum{instance="n1:7443"}', values: 1x120 }
      - { series: 'waifud_cluster_voters{instance="n1:7443",state="alive"}', values: 3x120 }
      - { series: 'waifud_cluster_voters{instance="n1:7443",state="silent"}', values: 0x120 }
      - { series: 'waifud_vms{instance="n1:7443",state="running"}', values: 5x120 }
      - { series: 'waifud_disk_free_bytes{instance="n1:7443",directory="/var/lib/waifud"}', values: 50x120 }
      - { series: 'waifud_disk_size_bytes{instance="n1:7443",directory="/var/lib/waifud"}', values: 100x120 }
      - { series: 'waifud_pool_health{instance="n1:7443",pool="fast",health="ok"}', values: 1x120 }
      - { series: 'waifud_certificate_expiry_timestamp_seconds{instance="n1:7443",certificate="peers"}', values: 2592000x120 }
      - { series: 'waifud_http_requests_total{instance="n1:7443",status="500",route="/a",method="GET"}', values: 2x120 }
    promql_expr_test:
      - { expr: count(ALERTS), eval_time: 119m, exp_samples: [] }

  - name: only scheduled backups can be overdue
    interval: 1m
    input_series:
      - { series: 'waifud_vm_backup_state{vm="db-1",state="overdue",scheduled="true"}', values: 1x400 }
      - { series: 'waifud_vm_backup_state{vm="web-1",state="ok",scheduled="true"}', values: 1x400 }
      - { series: 'waifud_vm_backup_state{vm="test-1",state="none",scheduled="false"}', values: 1x400 }
    promql_expr_test:
      - expr: count by (alertname, vm) (ALERTS{alertstate="firing"})
        eval_time: 399m
        exp_samples:
          - { labels: '{alertname="WaifudBackupOverdue",vm="db-1"}', value: 1 }

  - name: a stale replica raises one alert, by the newer report
    interval: 1m
    input_series:
      - { series: 'waifud_vm_replica_stale_timestamp_seconds{instance="n1:7443",vm="stale"}', values: 300x60 }
      - { series: 'waifud_vm_replica_stale_timestamp_seconds{instance="n2:7443",vm="stale"}', values: 300x60 }
      - { series: 'waifud_vm_replica_stale_timestamp_seconds{instance="n2:7443",vm="one-report"}', values: 300x60 }
      - { series: 'waifud_vm_replica_stale_timestamp_seconds{instance="n1:7443",vm="fresh"}', values: 300x60 }
      - { series: 'waifud_vm_replica_stale_timestamp_seconds{instance="n2:7443",vm="fresh"}', values: 180+60x60 }
      - { series: 'waifud_vm_replica_stale_timestamp_seconds{instance="n1:7443",vm="recovers"}', values: 300x19 1380+60x40 }
      - { series: 'waifud_vm_replica_stale_timestamp_seconds{instance="n1:7443",vm="first-copy"}', values: 0x60 }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 15m, exp_samples: [] }
      - expr: count by (alertname, vm) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="WaifudReplicaStale",vm="stale"}', value: 1 }
          - { labels: '{alertname="WaifudReplicaStale",vm="one-report"}', value: 1 }
          - { labels: '{alertname="WaifudReplicaStale",vm="recovers"}', value: 1 }
      - { expr: 'count(ALERTS{vm="recovers"})', eval_time: 21m, exp_samples: [] }

  - name: a replica is not stale between two scrapes
    interval: 4m
    input_series:
      - { series: 'waifud_vm_replica_stale_timestamp_seconds{instance="n1:7443",vm="db-1"}', values: 70+240x15 }
    promql_expr_test:
      - { expr: count(ALERTS), eval_time: 59m, exp_samples: [] }

  - name: six hours without a complete copy raise one alert
    interval: 1m
    input_series:
      - { series: 'waifud_vm_replica_timestamp_seconds{instance="n1:7443",vm="db-1"}', values: 0x400 }
      - { series: 'waifud_vm_replica_timestamp_seconds{instance="n2:7443",vm="db-1"}', values: 0x400 }
      - { series: 'waifud_vm_replica_timestamp_seconds{instance="n1:7443",vm="known-to-one"}', values: 0x400 }
      - { series: 'waifud_vm_replica_timestamp_seconds{instance="n2:7443",vm="known-to-one"}', values: 60+60x400 }
      - { series: 'waifud_vm_replica_timestamp_seconds{instance="n1:7443",vm="slow"}', values: 0x299 18000+60x100 }
    alert_rule_test:
      - alertname: WaifudReplicaIncomplete
        eval_time: 359m
        exp_alerts: []
      - alertname: WaifudReplicaIncomplete
        eval_time: 361m
        exp_alerts:
          - exp_labels: { severity: warning, vm: db-1 }
            exp_annotations:
              summary: The replica of VM db-1 has no complete copy
              description: >-
                A failover may be impossible. waifuctl task list shows whether the first copy is still running, and
                waifuctl show db-1 why the last round failed.

  - name: each trouble raises its alert
    interval: 1m
    input_series:
      - { series: 'waifud_up{instance="n1:7443",node="n2"}', values: 0x120 }
      - { series: 'waifud_raft_quorum{instance="n1:7443",node="n1"}', values: 0x120 }
      - { series: 'waifud_cluster_voters{instance="n1:7443",node="n1",state="alive"}', values: 2x120 }
      - { series: 'waifud_cluster_voters{instance="n1:7443",node="n1",state="silent"}', values: 1x120 }
      - { series: 'waifud_vm_down{instance="n1:7443",node="n1",vm="web-1"}', values: 1x120 }
      - { series: 'waifud_vms{instance="n1:7443",node="n1",state="unknown"}', values: 2x120 }
      - { series: 'waifud_disk_free_bytes{instance="n1:7443",node="n1",directory="/var/lib/waifud"}', values: 5x120 }
      - { series: 'waifud_disk_size_bytes{instance="n1:7443",node="n1",directory="/var/lib/waifud"}', values: 100x120 }
      - { series: 'waifud_pool_health{instance="n1:7443",node="n1",pool="fast",health="full"}', values: 1x120 }
      - { series: 'waifud_drive_health{instance="n1:7443",node="n1",drive="sda",id="A1",health="failing"}', values: 1x120 }
      - { series: 'waifud_vm_disk_in_danger{instance="n1:7443",node="n1",vm="db-1"}', values: 1x120 }
      - { series: 'waifud_vm_disk_upkeep_failed{instance="n1:7443",node="n1",vm="db-1"}', values: 1x120 }
      - { series: 'waifud_vm_app_unhealthy{instance="n1:7443",node="n1",vm="shop"}', values: 1x120 }
      - { series: 'waifud_vm_safety_short{instance="n1:7443",node="n1",vm="db-1"}', values: 1x120 }
      - { series: 'waifud_vm_failover_timestamp_seconds{instance="n1:7443",node="n1",vm="db-1"}', values: 6000x120 }
      - { series: 'waifud_vm_failover_timestamp_seconds{instance="n1:7443",node="n1",vm="db-2"}', values: 60x120 }
      - { series: 'waifud_certificate_expiry_timestamp_seconds{instance="n1:7443",node="n1",certificate="https"}', values: 864000x120 }
      - { series: 'waifud_http_requests_total{instance="n1:7443",node="n1",status="500",route="/a",method="GET"}', values: 0+1x120 }
    promql_expr_test:
      - expr: sort(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 119m
        exp_samples:
          - { labels: '{alertname="WaifudAppUnhealthy"}', value: 1 }
          - { labels: '{alertname="WaifudCertificateExpires"}', value: 1 }
          - { labels: '{alertname="WaifudDiskAlmostFull"}', value: 1 }
          - { labels: '{alertname="WaifudDiskInDanger"}', value: 1 }
          - { labels: '{alertname="WaifudDiskUpkeepFails"}', value: 1 }
          - { labels: '{alertname="WaifudDriveFailing"}', value: 1 }
          - { labels: '{alertname="WaifudFailover"}', value: 1 }
          - { labels: '{alertname="WaifudInternalErrors"}', value: 1 }
          - { labels: '{alertname="WaifudNoQuorum"}', value: 1 }
          - { labels: '{alertname="WaifudNodeDown"}', value: 1 }
          - { labels: '{alertname="WaifudPoolUnhealthy"}', value: 1 }
          - { labels: '{alertname="WaifudQuorumAtRisk"}', value: 1 }
          - { labels: '{alertname="WaifudSafetyShort"}', value: 1 }
          - { labels: '{alertname="WaifudVmDown"}', value: 1 }
          - { labels: '{alertname="WaifudVmsUnknown"}', value: 1 }
    alert_rule_test:
      - alertname: WaifudVmDown
        eval_time: 5m
        exp_alerts: []
      - alertname: WaifudVmDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "n1:7443", node: n1, vm: web-1 }
            exp_annotations:
              summary: VM web-1 should run and does not
              description: waifuctl show web-1 shows the reason.
      - alertname: WaifudNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "n1:7443", node: n2 }
            exp_annotations:
              summary: waifud on n2 does not answer
              description: >-
                Its VMs may still run, but nobody can see or change them. Check that the machine is on and that waifud
                runs there (systemctl status waifud).
