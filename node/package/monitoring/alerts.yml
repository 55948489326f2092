# Alert rules for Prometheus. monitoring.md describes how to scrape waifud and what each series means.
#
# The rules work with a job for each node and with one job for the whole cluster (?cluster=true). `up` is compared for
# the job "waifud" only.

groups:
  - name: waifud
    rules:
      - alert: WaifudNodeDown
        expr: up{job=~"waifud(-cluster)?"} == 0 or waifud_up == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: waifud on {{ or $labels.node $labels.instance }} does not answer
          description: >-
            Its VMs may still run, but nobody can see or change them. Check that the machine is on and that waifud runs
            there (systemctl status waifud).

      - alert: WaifudNoQuorum
        expr: waifud_raft_quorum == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.node $labels.instance }} has no quorum"
          description: >-
            VMs keep running, but nothing can be created, changed or deleted there. waifuctl cluster status names the
            nodes to switch on.

      - alert: WaifudQuorumAtRisk
        expr: >-
          waifud_cluster_voters{state="alive"} - ignoring(state) waifud_cluster_voters{state="silent"} == 1
          and ignoring(state) waifud_cluster_voters{state="silent"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The loss of one more voting node stops all changes
          description: waifuctl cluster status names the silent nodes. Switch them on, or remove them from the cluster.

      - alert: WaifudVmDown
        expr: waifud_vm_down == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: VM {{ $labels.vm }} should run and does not
          description: waifuctl show {{ $labels.vm }} shows the reason.

      - alert: WaifudVmsUnknown
        expr: waifud_vms{state="unknown"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The state of {{ $value }} VMs on {{ or $labels.node $labels.instance }} is unknown
          description: libvirt does not answer there. waifuctl doctor shows more.

      - alert: WaifudDiskAlmostFull
        expr: waifud_disk_free_bytes / waifud_disk_size_bytes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of {{ $labels.directory }} are free on
            {{ or $labels.node $labels.instance }}
          description: >-
            When it is full, guests that write are paused. Delete VMs or templates, or enlarge the file system.

      - alert: WaifudDriveFailing
        expr: waifud_drive_health{health=~"failing|degraded"} == 1
        labels:
          severity: critical
        annotations:
          summary: Drive {{ $labels.drive }} of {{ or $labels.node $labels.instance }} is {{ $labels.health }}
          description: waifuctl node disks shows the reason, and the pools on it.

      - alert: WaifudPoolUnhealthy
        expr: waifud_pool_health{health!="ok"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Pool {{ $labels.pool }} on {{ or $labels.node $labels.instance }} is {{ $labels.health }}
          description: waifuctl doctor shows what that means for its VMs, and what to do.

      - alert: WaifudDiskUpkeepFails
        expr: waifud_vm_disk_upkeep_failed == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: A merge, a move or a scheduled snapshot of VM {{ $labels.vm }} keeps failing
          description: >-
            If files cannot be merged, the VM's snapshots and backups fail later too. waifuctl doctor shows the cause.

      - alert: WaifudAppUnhealthy
        expr: waifud_vm_app_unhealthy == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: App {{ $labels.vm }} has a problem
          description: A service is unhealthy, its data disk is filling up, or its update has failed. waifuctl compose ps shows which.

      - alert: WaifudSafetyShort
        expr: waifud_vm_safety_short == 1
        # Two minutes more than waifuctl cluster set --heal-after.
        for: 12m
        labels:
          severity: warning
        annotations:
          summary: VM {{ $labels.vm }} is less safe than was asked
          description: It lacks its replica or its automatic failover. waifuctl safety shows the cause, and what to do.

      - alert: WaifudDiskInDanger
        expr: waifud_vm_disk_in_danger == 1
        labels:
          severity: critical
        annotations:
          summary: A disk of VM {{ $labels.vm }} on Ceph is in danger
          description: Its image is gone, its guest is blocked, or another client has it open. waifuctl doctor shows which.

      - alert: WaifudBackupOverdue
        expr: >-
          waifud_vm_backup_state{scheduled="true", state!~"ok|partial"} == 1
          or waifud_cluster_backup_state{scheduled="true", state!="ok"} == 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: Backups of {{ or $labels.vm "the cluster's state" }} are in the state {{ $labels.state }}
          description: waifuctl backup status shows the last failure.

      # Both nodes of a replica report it, and the newer report counts. The comparison is with the time of the scrape:
      # time() would make a replica with a short interval look stale between two scrapes.
      - alert: WaifudReplicaStale
        expr: >-
          (max by (vm) (waifud_vm_replica_stale_timestamp_seconds) > 0)
          < max by (vm) (timestamp(waifud_vm_replica_stale_timestamp_seconds))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The replica of VM {{ $labels.vm }} is stale
          description: >-
            A failover loses what its guest has written since the last round. waifuctl show {{ $labels.vm }} shows the
            replica's age, and why the last round failed.

      - alert: WaifudReplicaIncomplete
        expr: max by (vm) (waifud_vm_replica_timestamp_seconds) == 0
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: The replica of VM {{ $labels.vm }} has no complete copy
          description: >-
            A failover may be impossible. waifuctl task list shows whether the first copy is still running, and
            waifuctl show {{ $labels.vm }} why the last round failed.

      - alert: WaifudFailover
        expr: time() - max by (vm) (waifud_vm_failover_timestamp_seconds) < 3600
        labels:
          severity: warning
        annotations:
          summary: VM {{ $labels.vm }} has failed over
          description: Its guest was started on another node. waifuctl history {{ $labels.vm }} shows which node it has lost.

      - alert: WaifudCertificateExpires
        expr: waifud_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: >-
            A certificate ({{ $labels.certificate }}) of {{ or $labels.node $labels.instance }} expires in
            {{ $value | humanizeDuration }}
          description: >-
            waifud renews its own certificates a month before. If it did not, waifuctl doctor shows the reason. Renew
            your own certificate ([api] tls_cert).

      - alert: WaifudInternalErrors
        expr: sum without (method, route, status) (increase(waifud_http_requests_total{status="500"}[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: waifud on {{ or $labels.node $labels.instance }} had internal errors
          description: journalctl -u waifud there shows them, with the id of each request.
