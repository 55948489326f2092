//! Several machines and one pool. The tests that begin with `any` run on each kind of pool.

use super::fixture::{IMAGE, Node, claimant, planned, run, tested};
use crate::{
    owner::Owner,
    volumes::{Claimant, Members, PoolSettings, VolumeError, Volumes as _, Which, work::Result},
};
use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
};
use std::{collections::BTreeSet, fs, os::unix::fs::symlink, path::Path, slice, sync::Arc, time::Duration};
use waifud_model::{
    ids::{NodeId, VmId},
    name::{NodeName, PoolName},
    storage::{NodePools, PoolRecord},
    vm::Vm,
};

/// The id of the pool under test, the nodes that have recorded it, and the VMs of the node that asks.
#[derive(Debug)]
struct State(String, Vec<u64>, BTreeSet<VmId>);

#[async_trait::async_trait]
impl Members for State {
    async fn users(&self, id: &str) -> Result<Vec<(NodeId, NodeName, PoolName)>> {
        let owners = self.1.iter().filter(|_| id == self.0).map(|node| claimant(*node, "").owner);
        Ok(owners.map(|owner| (owner.node, owner.name, tested())).collect())
    }

    async fn own_vms(&self, _: BTreeSet<NodeId>) -> Result<BTreeSet<VmId>> {
        Ok(self.2.clone())
    }
}

fn member(claimant: Claimant, id: &str, users: &[u64], own: &[&Vm]) -> Claimant {
    let state = State(id.to_owned(), users.to_vec(), own.iter().map(|vm| vm.id).collect());
    Claimant { members: Some(Arc::new(state)), ..claimant }
}

fn drill(data: &str) -> Claimant {
    let real = claimant(1, data);
    Claimant { owner: Owner::new(real.owner.name.clone(), real.owner.node, data, true), ..real }
}

/// Locks a file as a guest's QEMU does.
fn open_as_guest(path: &Path) -> fs::File {
    let file = fs::File::open(path).unwrap();
    let byte = libc::flock { l_type: libc::F_RDLCK.try_into().unwrap(), l_whence: 0, l_start: 100, l_len: 1, l_pid: 0 };
    fcntl(&file, FcntlArg::F_OFD_SETLK(&byte)).unwrap();
    file
}

impl Node {
    fn start_as(&mut self, claimant: Claimant, recorded: &NodePools) {
        self.pools = super::open(self.dir.path()).with(slice::from_ref(&self.settings), claimant, recorded).unwrap();
    }

    /// Another machine that has the same pool in its configuration.
    fn beside(&self, claimant: Claimant, recorded: &NodePools) -> Self {
        let mut other = Self::below(None);
        other.settings = self.settings.clone();
        other.start_as(claimant, recorded);
        other
    }

    /// The same, with a copy of this one's data directory.
    fn cloned(&self, claimant: Claimant) -> Self {
        let other = self.beside(claimant, &NodePools::new());
        run("cp", &["-a", &format!("{}/.", self.dir.path().display()), other.dir.path().to_str().unwrap()]);
        other
    }

    async fn id(&self) -> String {
        self.pools.status(&tested()).await.unwrap().id
    }

    async fn record(&self) -> NodePools {
        let id = self.id().await;
        [(
            tested(),
            PoolRecord {
                kind: self.settings.kind,
                id,
                capacity: Default::default(),
                chains_snapshots: false,
                is_unproven: false,
            },
        )]
        .into()
    }

    /// Returns the command that the refusal ends with.
    async fn is_refused(&self, words: &str) -> String {
        let why = self.pools.status(&tested()).await.unwrap_err().to_string();
        assert!(why.contains(words), "{why}");
        why.rsplit(": ").next().unwrap().to_owned()
    }

    /// Leaves a directory as version 0.3 did.
    fn forget_marks(&self) {
        let data = self.dir.path().display();
        let pool = &self.settings.place;
        run("sh", &["-c", &format!("rm -f {data}/volumes.made/*.claim {data}/volumes/pool-owner {pool}/pool-owner")]);
    }
}

#[tokio::test]
async fn any_pool_stays_with_its_machine_until_it_is_handed_over() {
    let mut first = Node::new();
    if first.settings.kind.is_shareable() {
        // All nodes use it.
        return assert_eq!(first.id().await, first.beside(claimant(2, "second"), &NodePools::new()).id().await);
    }
    let vm = first.vm().await;
    first.write(&vm, 1, 1).await;
    let mut second = first.beside(claimant(2, "second"), &NodePools::new());
    let command = second.is_refused("belongs to node n1").await;
    assert_eq!(second.pools.inventory().await.unwrap(), []);
    second.pools.remove_replica(vm.id).await.unwrap_err();
    second.pools.remove(vm.id).await.unwrap();

    first.start_as(claimant(3, "first"), &NodePools::new());
    assert_eq!(first.read(&vm).await, [IMAGE, 1, 0, 0], "after it has joined again");
    run("sh", &["-c", &command]);
    second.start_as(claimant(2, "second"), &NodePools::new());
    assert_eq!(second.pools.list().await.unwrap(), [vm.id]);
    first.start_as(claimant(3, "first"), &NodePools::new());
    first.is_refused("belongs to node n2").await;
}

#[tokio::test]
async fn any_pool_goes_to_a_restored_machine_but_not_to_a_drill() {
    let mut lost = Node::new();
    let vm = lost.vm().await;
    let record = lost.record().await;
    for spare in [lost.beside(drill("spare"), &record), lost.cloned(drill("first"))] {
        spare.is_refused("recovery drill").await;
        spare.pools.remove(vm.id).await.unwrap();
    }
    lost.restart();
    assert_eq!(lost.pools.list().await.unwrap(), [vm.id]);

    assert_eq!(lost.beside(claimant(1, "new"), &record).pools.list().await.unwrap(), [vm.id]);
    lost.restart();
    run("sh", &["-c", &lost.is_refused("another machine that is or was node n1").await]);
    lost.restart();
    assert_eq!(lost.pools.list().await.unwrap(), [vm.id]);
}

#[tokio::test]
async fn copies_of_a_node_leave_its_running_guest_alone() {
    for is_marked in [true, false] {
        let real = Node::below(None);
        let vm = real.vm().await;
        let record = real.record().await;
        let guest = open_as_guest(&real.volumes(&vm).await[0].path);
        let clone = real.cloned(claimant(1, "first"));
        assert!(matches!(clone.pools.remove(vm.id).await, Err(VolumeError::InUse { .. })));
        assert!(matches!(clone.pools.set_aside(vm.id, None).await, Err(VolumeError::InUse { .. })));
        if !is_marked {
            real.forget_marks();
        }
        real.beside(drill("spare"), &record).is_refused("recovery drill").await;
        let restored = real.beside(claimant(1, "new"), &record);
        restored.is_refused("off for good").await;
        drop(guest);
        restored.is_refused("off for good").await;
        assert_eq!(real.pools.list().await.unwrap(), [vm.id]);
    }
}

#[tokio::test]
async fn clone_that_becomes_another_node_does_not_drive_its_original_out() {
    let mut real = Node::below(None);
    let vm = real.vm().await;
    let id = real.id().await;
    real.cloned(member(claimant(2, "first"), &id, &[1], &[])).is_refused("belongs to node n1").await;

    // In a new cluster, it cannot know of the original.
    let founder = real.cloned(claimant(3, "first"));
    founder.id().await;
    real.start_as(member(claimant(1, "first"), &id, &[1], &[&vm]), &NodePools::new());
    assert_eq!(real.pools.list().await.unwrap(), [vm.id]);
    let command = founder.is_refused("belongs to node n1").await;
    real.vm().await;
    run("sh", &["-c", &command]);
    real.is_refused("belongs to node n3").await;
}

#[tokio::test]
async fn nodes_that_shared_a_directory_keep_to_their_own_files() {
    let mut one = Node::below(None);
    let [own, other, deleted] = [one.vm().await, one.vm().await, one.vm().await];
    let deleted = Vm { node: NodeId::from_random(1), ..deleted };
    one.pools.set_aside(deleted.id, Some(&deleted)).await.unwrap();
    one.write(&other, 1, 2).await;
    one.snapshot(&other, 1).await.unwrap();
    let id = one.id().await;
    one.forget_marks();
    one.beside(member(claimant(3, "third"), &id, &[1, 2], &[]), &NodePools::new()).is_refused("n1 and node n2").await;
    let two = one.cloned(member(claimant(2, "second"), &id, &[1, 2], &[&other]));
    fs::write(format!("{}/.new-of-the-other", one.settings.place), "").unwrap();
    let before = BTreeSet::from_iter(one.stored());

    // The second time, the other VM has just moved here, and its old node still has its files.
    for vms in [&[&own][..], &[&own, &other]] {
        one.start_as(member(claimant(1, "first"), &id, &[1, 2], vms), &NodePools::new());
        assert_eq!(one.pools.list().await.unwrap(), [own.id]);
        assert_eq!(one.pools.places(other.id).await.unwrap(), [].into());
        assert_eq!(one.pools.snapshots(other.id).await.unwrap(), []);
        one.pools.remove_replica(other.id).await.unwrap();
        one.pools.abandon(other.id, &[tested()].into()).await.unwrap();
        assert!(matches!(one.ensure(&planned()).await, Err(VolumeError::Shared(_))));
    }
    assert_eq!(two.pools.deleted_disks().await.unwrap(), []);
    two.pools.purge(deleted.id).await.unwrap();
    assert_eq!(BTreeSet::from_iter(one.stored()), before);
    assert_eq!(two.read(&other).await, [IMAGE, 2, 0, 0]);

    one.pools.take_back(deleted.id).await.unwrap();
    one.pools.leave_others(deleted.id, &[]).await.unwrap();
    assert_eq!(one.pools.inventory().await.unwrap().iter().filter(|disk| disk.is_kept).count(), 1);
    one.move_root(&own, &PoolName::default()).await.unwrap();
    assert!(matches!(one.pools.begin_move(own.id, &Which::Root(1), &tested()).await, Err(VolumeError::Shared(_))));
    let warning = two.pools.status(&tested()).await.unwrap().problem.unwrap();
    run("sh", &["-c", warning.rsplit(": ").next().unwrap()]);
    two.vm().await;
    one.is_refused("belongs to node n2").await;
    one.settings.place += "-own";
    fs::create_dir(&one.settings.place).unwrap();
    one.restart();
    run("sh", &["-c", &one.is_refused("its id is missing").await]);
    one.vm().await;
}

#[tokio::test]
async fn records_in_the_default_pool_of_another_node_are_left_alone() {
    let owner = Node::below(None);
    let vm = owner.vm().await;
    owner.pools.set_aside(vm.id, Some(&vm)).await.unwrap();
    let mut other = Node::below(None);
    fs::remove_dir(other.dir.path().join("volumes")).unwrap();
    symlink(owner.dir.path().join("volumes"), other.dir.path().join("volumes")).unwrap();
    other.start_as(claimant(2, "second"), &NodePools::new());
    other.pools.status(&PoolName::default()).await.unwrap_err();
    assert_eq!(other.pools.deleted().list().unwrap(), []);
    other.pools.deleted().add_run_time(Duration::from_hours(48)).unwrap();
    assert_eq!(owner.pools.deleted().run_time(), 0);
}

#[tokio::test]
async fn link_makes_no_second_pool_but_a_pool_can_be_renamed() {
    let node = Node::below(None);
    node.vm().await;
    let link = node.dir.path().join("link");
    symlink(&node.settings.place, &link).unwrap();
    let alias =
        PoolSettings { name: "alias".parse().unwrap(), place: link.display().to_string(), ..node.settings.clone() };
    let open = |named| super::open(node.dir.path()).with(named, claimant(1, "first"), &NodePools::new()).unwrap();
    let both = [alias.clone(), node.settings.clone()];
    let why = open(&both).status(&alias.name).await.unwrap_err().to_string();
    assert!(why.contains("belongs to this node's pool tested"), "{why}");
    assert_eq!(open(&both).inventory().await.unwrap().len(), 1);
    assert!(!open(&both[..1]).status(&alias.name).await.unwrap().is_shared);
}

#[tokio::test]
async fn mark_that_is_lost_returns_and_a_damaged_one_is_named() {
    let node = Node::below(None);
    node.id().await;
    let mark = format!("{}/pool-owner", node.settings.place);
    let written = fs::read_to_string(&mark).unwrap();
    for edited in [String::new(), format!("\u{feff}{}\r\n", written.trim())] {
        fs::write(&mark, edited).unwrap();
        node.id().await;
        assert_eq!(fs::read_to_string(&mark).unwrap(), written);
    }
    fs::write(&mark, "n1").unwrap();
    run("sh", &["-c", &node.is_refused("damaged").await]);
    node.vm().await;
}
