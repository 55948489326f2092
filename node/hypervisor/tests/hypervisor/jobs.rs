//! What jobs ask of a hypervisor, checked on the fake and on libvirt: see [`contract`](super::contract).

use super::contract::{FakeStage, LibvirtStage, Stage, spec};
use std::{collections::BTreeSet, time::Duration};
use waifud_hypervisor::{DomainSpec, ForeignChange, FullHypervisor, StartMode, TrialState, fake::FakeHypervisor};
use waifud_model::{
    command::CreateVm,
    digest::Blake3,
    ids::{Generation, VmId},
    size::ByteSize,
    storage::DiskSet,
    vm::{Desired, ImageRef, VmSpec},
};
use waifud_storage::volumes::{GuestStep, NewDisk, Pools, VolumeError, Volumes as _, fake_files::FakeFiles};

async fn until_ready(hypervisor: &dyn FullHypervisor, vm: VmId) {
    let ready = async {
        while !hypervisor.block_job(vm).await.unwrap().unwrap().is_ready {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), ready).await.unwrap();
}

async fn disk_contract(stage: &dyn Stage, hypervisor: &dyn FullHypervisor, pools: &Pools) {
    let disk = async |vm| pools.ensure(vm, 1, None, ByteSize::mib(8), &NewDisk::default()).await.unwrap();
    let spec = spec(stage, 31, 1);
    let vm = spec.vm;
    let root = disk(spec.vm).await;
    let target = disk(VmId::from_random([32; 16])).await;
    let spec = DomainSpec { disk: root.clone().into(), ..spec };
    let open = async || hypervisor.open_files(vm).await.unwrap();
    hypervisor.define(&spec).await.unwrap();
    assert!(open().await.is_empty() && hypervisor.disk_files().await.unwrap().contains(&root.path));
    hypervisor.start(vm, Generation(1), StartMode::Run).await.unwrap();
    assert_eq!(open().await, [root.path.clone()].into());
    assert!(matches!(pools.check_closed(vm, &BTreeSet::new()).await, Err(VolumeError::InUse { .. })));

    // A switch, and the merge that undoes it. Only a pivot changes the files.
    let image = ImageRef { template: "tiny".parse().unwrap(), version: Blake3::of(b"") };
    let record = CreateVm {
        id: vm,
        name: spec.title.clone(),
        node: Default::default(),
        spec: VmSpec::new(1, ByteSize::mib(64), ByteSize::mib(8), image),
        desired: Desired::Running,
        past: None,
        beside_at_most: None,
        forwards: Vec::new(),
        expiry: None,
        address: None,
    };
    let disks = DiskSet::of(&record.record(spec.nic.ip, Default::default()));
    hypervisor.begin_step(vm, pools.prepare_snapshot(vm, disks).await.unwrap().step().unwrap()).await.unwrap();
    let merge = pools.tidy(vm, &[]).await.unwrap().unwrap();
    assert_eq!(hypervisor.find(vm).await.unwrap().unwrap().live.unwrap().disks[0].path, merge.top);
    for pivot in [false, true] {
        assert_eq!(open().await, [merge.top.clone(), root.path.clone()].into());
        hypervisor.begin_step(vm, GuestStep::Commit(merge.clone())).await.unwrap();
        until_ready(hypervisor, vm).await;
        hypervisor.end_block_job(vm, pivot).await.unwrap();
        assert_eq!(hypervisor.block_job(vm).await.unwrap(), None);
    }
    assert_eq!(open().await, [root.path.clone()].into());

    let mirror = GuestStep::Mirror { from: root.path, to: target.clone() };
    hypervisor.begin_step(vm, mirror.clone()).await.unwrap();
    until_ready(hypervisor, vm).await;
    hypervisor.end_block_job(vm, true).await.unwrap();
    assert_eq!(open().await, [target.path].into());
    hypervisor.force_stop(vm).await.unwrap();
    hypervisor.begin_step(vm, mirror).await.unwrap_err();
    hypervisor.end_block_job(vm, false).await.unwrap();
    hypervisor.undefine(vm).await.unwrap();

    // A trial is no VM.
    hypervisor.begin_trial(spec).await.unwrap();
    assert_eq!(hypervisor.trial_state(vm).await.unwrap(), TrialState::On);
    assert!(hypervisor.trial_screen(vm).await.unwrap().starts_with(b"\x89PNG"));
    assert!(hypervisor.find(vm).await.unwrap().is_none());
    for _ in 0..2 {
        hypervisor.end_trial(vm).await.unwrap();
        assert_eq!(hypervisor.trial_state(vm).await.unwrap(), TrialState::Off);
    }
}

async fn foreign_contract(hypervisor: &dyn FullHypervisor) {
    let uuid = uuid::Uuid::from_bytes([33; 16]);
    let xml = format!(
        "<domain type='qemu'><name>theirs</name><uuid>{uuid}</uuid><memory>65536</memory><os><type>hvm</type></os></domain>"
    );
    hypervisor.define_foreign(xml).await.unwrap();
    assert!(hypervisor.foreign_domains().await.unwrap().iter().any(|domain| domain.name == "theirs" && !domain.marked));
    // A change that the guest's state does not allow does nothing.
    for (change, expected) in [
        (ForeignChange::Resume, Some(false)),
        (ForeignChange::ShutDown, Some(false)),
        (ForeignChange::Undefine, None),
        (ForeignChange::Start, None),
    ] {
        hypervisor.change_foreign(uuid, change).await.unwrap();
        let found = hypervisor.foreign_domain(uuid).await.unwrap();
        assert_eq!(found.map(|domain| domain.state.is_active()), expected, "{change:?}");
    }
}

#[tokio::test]
async fn fake_does_jobs_as_libvirt_does() {
    let fake = FakeHypervisor::default();
    let files = FakeFiles::default();
    let dir = tempfile::tempdir().unwrap();
    fake.connect_files(files.clone(), dir.path().to_owned());
    let pools = files.pools(&dir.path().join("volumes"), Some(ByteSize::ZERO)).unwrap();
    disk_contract(&FakeStage(fake.clone()), &fake, &pools).await;
    foreign_contract(&fake).await;
}

#[tokio::test]
#[ignore = "needs a real libvirt, named by WAIFUD_TEST_LIBVIRT_URI"]
async fn real_libvirt_does_jobs() {
    let (stage, _) = LibvirtStage::real();
    let pools = Pools::open(&stage.dir().join("volumes"), Some(ByteSize::ZERO)).unwrap();
    disk_contract(&stage, &stage.ours, &pools).await;
    foreign_contract(&stage.ours).await;
}
