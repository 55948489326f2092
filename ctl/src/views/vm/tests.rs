//! Tests of the views of VMs, with a sample VM for other tests.

use super::*;
use crate::output::{Format, Out, Terminal};
use expect_test::expect;
use waifud_api::{
    time::Time,
    vm::{LastError, Silent},
};
use waifud_model::time::Timestamp;

/// A running VM, as the API returns it.
pub(crate) fn vm() -> Vm {
    serde_json::from_str(
        r#"{
            "id": "ec270707-0707-4707-8707-070707070707", "name": "web-1", "node": "n2",
            "status": { "state": "running", "since": "2026-03-01T12:00:10Z", "pending": false, "met": ["lease", "metadata"],
                        "cpu_percent": 12, "memory_used": 3328180224 },
            "desired": "running", "phase": "live", "cpus": 2, "memory": 4294967296, "disk": 10737418240,
            "template": { "name": "debian-12", "version": "9f3c21ab01cd0000000000000000000000000000000000000000000000000000" },
            "ip": "10.77.2.14", "mac": "52:54:0a:4d:02:0e", "labels": { "env": "prod", "team": "a,b" },
            "restart": "on_failure", "cpu_model": "host", "ssh_keys": ["ssh-ed25519 AAAA me", "ssh-rsa BBBB you"],
            "user_data": { "digest": "00000000000000000000000000000000000000000000000000000000000000ff", "size": 120 },
            "network_config": { "digest": "00000000000000000000000000000000000000000000000000000000000000fe", "size": 42 },
            "datasource": "no_cloud", "imds": "v2", "instance_id": "i-ec270707070747078707070707070707-1",
            "generation": 1, "created_at": "2026-03-01T12:00:00Z"
        }"#,
    )
    .unwrap()
}

/// An hour after the VM was created.
pub(crate) fn style(human: bool) -> Style {
    let now: Time = "2026-03-01T13:00:00Z".parse().unwrap();
    Style { human, colour: false, now }
}

fn several() -> Vec<Vm> {
    let mut stopped = vm();
    stopped.name = "db-1".parse().unwrap();
    stopped.status.state = VmState::Stopped;
    stopped.desired = Desired::Stopped;
    stopped.status.met.clear();
    stopped.status.cpu_percent = None;
    stopped.status.memory_used = None;
    let mut silent = vm();
    silent.name = "old-1".parse().unwrap();
    silent.status.cpu_percent = None;
    silent.status.memory_used = None;
    silent.status.silent = Some(Silent { since: Some(Time(Timestamp(style(true).now.0.0 - 12 * 60_000))) });
    let mut leaving = vm();
    leaving.name = "tmp-1".parse().unwrap();
    leaving.phase = Phase::Deleting;
    vec![stopped, silent, leaving, vm()]
}

fn shown(format: Option<Format>, human: bool) -> String {
    Out::of(format, style(human), Terminal { out: human, ..Terminal::default() }).list_text(&several()).unwrap()
}

#[test]
fn vms_on_terminal_and_in_pipe() {
    expect![[r#"
        NAME   STATUS                                  NODE  CPU     MEMORY  IP          UP
        db-1   stopped                                 n2      -    -/4 GiB  10.77.2.14  -
        old-1  unknown (n2 silent for 12min; running)  n2      -    -/4 GiB  10.77.2.14  -
        tmp-1  running (deleting)                      n2    12%  3.1/4 GiB  10.77.2.14  59min
        web-1  running                                 n2    12%  3.1/4 GiB  10.77.2.14  59min
    "#]]
    .assert_eq(&shown(None, true));
    expect![[r#"
        db-1|stopped|n2|-|4294967296|10.77.2.14|-
        old-1|unknown|n2|-|4294967296|10.77.2.14|-
        tmp-1|deleting|n2|12|4294967296|10.77.2.14|2026-03-01T12:00:10.000Z
        web-1|running|n2|12|4294967296|10.77.2.14|2026-03-01T12:00:10.000Z
    "#]]
    .assert_eq(&shown(None, false).replace('\t', "|"));
    expect![[r#"
        NAME   STATUS                                  NODE  CPU     MEMORY  IP          UP     CPUS  USED     DISK    TEMPLATE                LABELS             SEEN            MAC                CREATED  ID
        db-1   stopped                                 n2      -    -/4 GiB  10.77.2.14  -      2     -        10 GiB  debian-12@9f3c21ab01cd  env=prod,team=a,b  -               52:54:0a:4d:02:0e  1h       ec270707-0707-4707-8707-070707070707
        old-1  unknown (n2 silent for 12min; running)  n2      -    -/4 GiB  10.77.2.14  -      2     -        10 GiB  debian-12@9f3c21ab01cd  env=prod,team=a,b  lease,metadata  52:54:0a:4d:02:0e  1h       ec270707-0707-4707-8707-070707070707
        tmp-1  running (deleting)                      n2    12%  3.1/4 GiB  10.77.2.14  59min  2     3.1 GiB  10 GiB  debian-12@9f3c21ab01cd  env=prod,team=a,b  lease,metadata  52:54:0a:4d:02:0e  1h       ec270707-0707-4707-8707-070707070707
        web-1  running                                 n2    12%  3.1/4 GiB  10.77.2.14  59min  2     3.1 GiB  10 GiB  debian-12@9f3c21ab01cd  env=prod,team=a,b  lease,metadata  52:54:0a:4d:02:0e  1h       ec270707-0707-4707-8707-070707070707
    "#]].assert_eq(&shown(Some(Format::Wide), true));
    expect![[r#"
        name,status,node,cpu,memory,ip,up,cpus,used,disk,template,labels,seen,mac,created,id
        db-1,stopped,n2,-,4294967296,10.77.2.14,-,2,-,10737418240,debian-12@9f3c21ab01cd0000000000000000000000000000000000000000000000000000,"env=prod,team=a,b",-,52:54:0a:4d:02:0e,2026-03-01T12:00:00.000Z,ec270707-0707-4707-8707-070707070707
        old-1,unknown,n2,-,4294967296,10.77.2.14,-,2,-,10737418240,debian-12@9f3c21ab01cd0000000000000000000000000000000000000000000000000000,"env=prod,team=a,b","lease,metadata",52:54:0a:4d:02:0e,2026-03-01T12:00:00.000Z,ec270707-0707-4707-8707-070707070707
        tmp-1,deleting,n2,12,4294967296,10.77.2.14,2026-03-01T12:00:10.000Z,2,3328180224,10737418240,debian-12@9f3c21ab01cd0000000000000000000000000000000000000000000000000000,"env=prod,team=a,b","lease,metadata",52:54:0a:4d:02:0e,2026-03-01T12:00:00.000Z,ec270707-0707-4707-8707-070707070707
        web-1,running,n2,12,4294967296,10.77.2.14,2026-03-01T12:00:10.000Z,2,3328180224,10737418240,debian-12@9f3c21ab01cd0000000000000000000000000000000000000000000000000000,"env=prod,team=a,b","lease,metadata",52:54:0a:4d:02:0e,2026-03-01T12:00:00.000Z,ec270707-0707-4707-8707-070707070707
    "#]].assert_eq(&shown(Some(Format::Csv), true).replace('\r', ""));
    expect![[r#"
        db-1
        old-1
        tmp-1
        web-1
    "#]]
    .assert_eq(&shown(Some(Format::Name), true));
}

#[test]
fn failed_vm_shows_the_next_retry() {
    let mut vm = vm();
    vm.status.state = VmState::Failed;
    vm.status.last_error = Some(LastError {
        message: "no space left on device".to_owned(),
        at: Some("2026-03-01T12:58:00Z".parse().unwrap()),
        attempts: Some(3),
        next_try: Some("2026-03-01T13:00:42Z".parse().unwrap()),
    });
    let shown =
        |vm: &Vm, human| details(vm, &style(human)).render().lines().skip(1).take(5).collect::<Vec<_>>().join("\n");
    expect![[r#"
        status          failed
        since           59min ago
        error           no space left on device (tried 3 times)
        in vain for     2min
        next try        in 42s"#]]
    .assert_eq(&shown(&vm, true));
    expect![[r#"
        status          failed
        since           2026-03-01T12:00:10.000Z
        error           no space left on device (tried 3 times)
        in vain for     2026-03-01T12:58:00.000Z
        next try        2026-03-01T13:00:42.000Z"#]]
    .assert_eq(&shown(&vm, false));
    vm.status.last_error.as_mut().unwrap().next_try = Some("2026-03-01T12:59:59Z".parse().unwrap());
    assert!(shown(&vm, true).ends_with("next try        now"));
}

#[test]
fn unreachable_guest_is_shown() {
    let mut unseen = vm();
    (unseen.status.unseen, unseen.status.met) = (true, Vec::new());
    assert_eq!(status(&unseen, &style(true)).text, "running (does not answer)");
    assert_eq!(status(&unseen, &style(false)).text, "running", "programs read one word");
    assert!(address(&unseen).ends_with("(allocated; the guest does not answer)"));
}

#[test]
fn agent_and_its_blocked_commands_are_shown() {
    let shown = |json: &str| agent(&serde_json::from_str(json).unwrap());
    assert_eq!(shown(r#"{"answers":false}"#), "does not answer");
    assert_eq!(shown(r#"{"answers":true,"version":"7.2.0"}"#), "answers (version 7.2.0)");
    assert_eq!(
        shown(r#"{"answers":true,"blocks":["guest-exec","guest-file-open"]}"#),
        "answers; the guest blocks guest-exec, guest-file-open"
    );
}

#[test]
fn vm_details_and_yaml() {
    expect![[r#"
        name            web-1
        status          running
        since           59min ago
        node            n2
        ip              10.77.2.14 (allocated; seen: DHCP lease, metadata)
        cpus            2
        cpu use         12%
        memory          4 GiB
        memory use      3.1 GiB
        disk            10 GiB
        firmware        bios
        cpu model       host
        template        debian-12@9f3c21ab01cd
        labels          env=prod
                        team=a,b
        restart         on-failure
        autostart       yes
        ssh keys        ssh-ed25519 AAAA me
                        ssh-rsa BBBB you
        user-data       120 bytes, BLAKE3 000000000000
        network-config  42 bytes, BLAKE3 000000000000
        datasource      no_cloud
        imds            v2
        instance-id     i-ec270707070747078707070707070707-1
        mac             52:54:0a:4d:02:0e
        created         1h ago
        generation      1
        id              ec270707-0707-4707-8707-070707070707
    "#]]
    .assert_eq(&details(&vm(), &style(true)).render());
    let yaml = Out::of(Some(Format::Yaml), style(false), Terminal::default()).list_text(&[vm()]).unwrap();
    expect![[r#"
        - id: ec270707-0707-4707-8707-070707070707
          name: web-1
          node: n2
          status:
            state: running
            since: "2026-03-01T12:00:10.000Z"
            pending: false
            met:
            - lease
            - metadata
            cpu_percent: 12
            memory_used: 3328180224
          desired: running
          phase: live
          cpus: 2
          memory: 4294967296
          disk: 10737418240
          template:
            name: debian-12
            version: 9f3c21ab01cd0000000000000000000000000000000000000000000000000000
          ip: "10.77.2.14"
          mac: 52:54:0a:4d:02:0e
          labels:
            env: prod
            team: a,b
          restart: on_failure
          protected: false
          autostart: true
          failover: manual
          outside: all
          passive: false
          update_system: false
          firmware: bios
          cpu_model: host
          pool: default
          disk_bus: virtio
          card_model: virtio
          boot_order: disk,cd
          os: other
          secure_boot: false
          tpm: false
          nested: false
          disk_iops: 0
          cluster_card: true
          multiqueue: false
          generation_id: false
          virtio_mem: false
          any_mac: false
          ssh_keys:
          - ssh-ed25519 AAAA me
          - ssh-rsa BBBB you
          user_data:
            digest: 00000000000000000000000000000000000000000000000000000000000000ff
            size: 120
          network_config:
            digest: 00000000000000000000000000000000000000000000000000000000000000fe
            size: 42
          datasource: no_cloud
          imds: v2
          instance_id: i-ec270707070747078707070707070707-1
          generation: 1
          created_at: "2026-03-01T12:00:00.000Z"
    "#]]
    .assert_eq(&yaml);
}
