//! Tests of instance-ids, and the VM that other tests render.

use super::*;
use waifud_model::cloud_init::UserData;

/// A VM with all settings except user-data.
pub(crate) fn sample() -> Instance {
    Instance {
        guest_id: None,
        cards: Default::default(),
        id: VmId::from_random([0x5a; 16]),
        instance: 1,
        name: VmName::new("web-1").unwrap(),
        ip: Ipv4Addr::new(10, 77, 2, 14),
        subnet: "10.77.2.0/24".parse().unwrap(),
        gateway: Ipv4Addr::new(10, 77, 2, 1),
        mac: Mac::of(Ipv4Addr::new(10, 77, 2, 14)),
        dns: vec![Ipv4Addr::new(10, 77, 2, 1)],
        mtu: 1420,
        arch: Arch::X86_64,
        cpus: 2,
        memory: ByteSize::gib(4),
        cloud_init: CloudInit {
            ssh_keys: vec!["ssh-ed25519 AAAAC3Nz alice@laptop".to_owned(), "ssh-rsa AAAAB3Nz".to_owned()],
            ..CloudInit::default()
        },
        defaults: CloudDefaults::default(),
        node: NodeName::new("node-a").unwrap(),
        template: TemplateName::new("debian-12").unwrap(),
        created_at: Timestamp(1_760_000_000_123),
        labels: Labels::default(),
    }
}

/// Converts bytes to user-data.
pub(crate) fn data(bytes: impl AsRef<[u8]>) -> Option<UserData> {
    Some(UserData::new(bytes.as_ref().to_vec()).unwrap())
}

#[test]
fn instance_id_has_ec2_format_and_changes_with_instance() {
    let vm = VmId::from_random([0x5a; 16]);
    let ids: std::collections::BTreeSet<_> = (0..100).map(|n| InstanceId::of(vm, n)).collect();
    assert_eq!(ids.len(), 100);
    for id in ids {
        let hex = id.as_str().strip_prefix("i-").unwrap();
        assert!(hex.len() == 17 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')), "{id}");
    }
    assert_ne!(InstanceId::of(VmId::from_random([1; 16]), 1), InstanceId::of(vm, 1));
}

#[test]
fn openstack_uuid_differs_from_system_uuid() {
    let mut vm = sample();
    let uuids: std::collections::BTreeSet<_> = (0..100)
        .map(|n| {
            vm.instance = n;
            vm.openstack_uuid()
        })
        .collect();
    assert_eq!(uuids.len(), 100);
    assert!(!uuids.contains(&vm.id.to_string()));
    assert!(uuids.iter().all(|u| u.len() == 36 && u[9..] == vm.id.to_string()[9..]), "{uuids:?}");
}

#[test]
fn instance_round_trips_through_json() {
    let mut vm = sample();
    vm.cloud_init.user_data = data([0, 159, 146, 150]);
    let mut json = serde_json::to_value(&vm).unwrap();
    assert_eq!(serde_json::from_value::<Instance>(json.clone()).unwrap(), vm);
    // Earlier versions wrote no labels.
    json.as_object_mut().unwrap().remove("labels").unwrap();
    assert_eq!(serde_json::from_value::<Instance>(json).unwrap(), vm);
}
