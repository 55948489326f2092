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
      - { series: 'waifud_vm_disk_upkeep_failed{instance="n1:7443",node="n1",vm="db-1"}', values: 1x120 }
      - { series: 'waifud_certificate_expiry_timestamp_seconds{instance="n1:7443",node="n1",certificate="https"}', values: 864000x120 }
      - { series: 'waifud_http_requests_total{instance="n1:7443",node="n1",status="500",route="/a",method="GET"}', values: 0+1x120 }
    promql_expr_test:
      - expr: sort(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 119m
        exp_samples:
          - { labels: '{alertname="WaifudCertificateExpires"}', value: 1 }
          - { labels: '{alertname="WaifudDiskAlmostFull"}', value: 1 }
          - { labels: '{alertname="WaifudDiskUpkeepFails"}', value: 1 }
          - { labels: '{alertname="WaifudInternalErrors"}', value: 1 }
          - { labels: '{alertname="WaifudNoQuorum"}', value: 1 }
          - { labels: '{alertname="WaifudNodeDown"}', value: 1 }
          - { labels: '{alertname="WaifudPoolUnhealthy"}', value: 1 }
          - { labels: '{alertname="WaifudQuorumAtRisk"}', value: 1 }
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
