//! Which VMs get connections, and which host holds an address.

use super::*;
use waifud_model::{
    command::CreateVm,
    ids::{Generation, VmId},
    labels::Labels,
    observed::VmObservation,
    size::ByteSize,
    time::Timestamp,
    vm::{ImageRef, VmSpec},
};

const AT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 50));

fn node(n: u8) -> NodeId {
    NodeId::from_random(n.into())
}

/// Three hosts in one network, which have started in the reverse order. VM `n` runs on host `n`, and its port 80 answers.
struct World(Forwards, Observed);

impl World {
    fn new(target: ForwardTarget, ports: &str, vms: u8) -> Self {
        let vm = |n: u8| {
            let create = CreateVm {
                id: VmId::from_random([n; 16]),
                name: format!("web-{n}").parse().unwrap(),
                node: node(n),
                spec: VmSpec::new(1, ByteSize::mib(512), ByteSize::gib(10), ImageRef::none()),
                desired: Desired::Running,
                past: None,
                beside_at_most: None,
                address: None,
                forwards: Vec::new(),
                expiry: None,
            };
            Arc::new(create.record(Ipv4Addr::new(10, 77, n, 2), Timestamp(n.into())))
        };
        let seen = |n: u8| NodeSeen {
            alive: true,
            since: Timestamp(9 - u64::from(n)),
            vms: [(vm(n).id, VmObservation::new(VmState::Running, Generation::FIRST, Timestamp(0)))].into(),
            answers: [(vm(n).id, vec![80])].into(),
            networks: Some(HostNetworks {
                addresses: vec![format!("192.168.1.{n}/24").parse().unwrap()],
                api_port: Some(7443),
                ..HostNetworks::default()
            }),
            floating: Some(BTreeMap::new()),
            ..NodeSeen::default()
        };
        let forward = Forward { target, at: Some(AT), ports: ports.parse().ok(), from: BTreeSet::new() };
        let all = vec![Forwarded { forward, vms: (1..=vms).map(vm).collect(), named: None, passes_rules: false }];
        let hosts = (1..=3).map(|n| (node(n), format!("n{n}").parse().unwrap())).collect();
        let nodes = (1..=3).map(|n| (node(n), Arc::new(seen(n)))).collect();
        Self(Forwards { all, hosts }, Observed { nodes, ..Observed::default() })
    }

    fn shared(ports: &str, vms: u8) -> Self {
        Self::new(ForwardTarget::Labels(Labels::default()), ports, vms)
    }

    fn seen(&mut self, n: u8) -> &mut NodeSeen {
        Arc::make_mut(self.1.nodes.get_mut(&node(n)).unwrap())
    }

    fn set_state(&mut self, n: u8, state: VmState) {
        self.seen(n).vms.values_mut().for_each(|report| report.state = state);
    }

    fn holder(&self) -> Option<u64> {
        self.0.holders(&self.1).get(&AT).map(|holder| holder.node.get())
    }

    /// Lets the live hosts take and give up the address, and returns its holder.
    fn settle(&mut self) -> u64 {
        let holder = self.0.holders(&self.1).remove(&AT).unwrap();
        for n in 1..=3 {
            let seen = self.seen(n);
            if seen.alive {
                seen.floating = Some((holder.node == node(n)).then_some((AT, holder.is_shared)).into_iter().collect());
            }
        }
        assert_eq!(self.holder(), Some(holder.node.get()), "it must come to rest");
        holder.node.get()
    }

    fn migrate(&mut self, vm: usize, to: u8) {
        let vm = Arc::make_mut(&mut self.0.all[0].vms[vm - 1]);
        vm.node = node(to);
    }

    fn receivers(&self) -> String {
        let names: Vec<_> = self.0.all[0].receivers(&self.1).iter().map(|vm| vm.name.to_string()).collect();
        names.join(" ")
    }
}

#[test]
fn tcp_goes_to_answering_vms_and_udp_to_running_ones() {
    for (ports, expected) in [("8080:80", "web-3"), ("53/udp", "web-2 web-3")] {
        let mut world = World::shared(ports, 3);
        world.set_state(1, VmState::Stopped);
        world.seen(2).answers.clear();
        assert_eq!(world.receivers(), expected);
        world.seen(3).alive = false;
        assert_eq!(world.receivers(), "web-2", "it may have answered since");
    }
}

#[test]
fn only_shared_tcp_ports_are_checked() {
    let checks = |ports, vms| World::shared(ports, vms).0.checks(node(1)).len();
    assert_eq!([checks("8080:80", 2), checks("8080:80", 1), checks("53/udp", 2)], [1, 0, 0]);
}

#[test]
fn address_without_a_holder_goes_to_the_oldest_vm() {
    let mut world = World::shared("80", 2);
    assert_eq!(world.holder(), Some(1));
    world.set_state(1, VmState::Paused);
    assert_eq!(world.holder(), Some(1), "a move pauses it");
    world.seen(1).alive = false;
    assert_eq!(world.holder(), Some(2));
    world.set_state(2, VmState::Stopped);
    assert_eq!(world.holder(), Some(3));
    world.seen(3).halted = Some("its disk is full".to_owned());
    assert_eq!(world.holder(), Some(2));
    world.seen(2).networks = Some(HostNetworks::default());
    assert_eq!(world.holder(), Some(3));
    world.seen(3).alive = false;
    assert_eq!(world.holder(), None);
}

#[test]
fn address_stays_while_its_vms_start_stop_and_move() {
    let mut world = World::shared("80", 2);
    world.set_state(1, VmState::Stopped);
    assert_eq!(world.settle(), 2);
    world.set_state(1, VmState::Running);
    assert_eq!(world.settle(), 2, "an older VM has started");
    world.set_state(2, VmState::Stopped);
    assert_eq!(world.settle(), 2, "the other VM has connections through it");
    world.set_state(2, VmState::Running);
    world.migrate(2, 3);
    assert_eq!(world.settle(), 2);
    world.seen(2).alive = false;
    assert_eq!(world.settle(), 1);
    world.seen(2).alive = true;
    world.seen(2).since = Timestamp(99);
    assert_eq!(world.settle(), 1, "a holder that returns gives way");
}

#[test]
fn address_follows_a_vm_that_has_it_alone() {
    let mut world = World::shared("80", 2);
    assert_eq!(world.settle(), 1);
    world.set_state(2, VmState::Stopped);
    assert_eq!(world.settle(), 1);
    world.migrate(1, 3);
    assert_eq!(world.settle(), 3);
}

#[test]
fn hosts_choose_like_0_4_while_one_runs_it() {
    let mut world = World::shared("80", 2);
    world.seen(2).floating = Some([(AT, true)].into());
    assert_eq!(world.holder(), Some(2));
    world.seen(1).floating = None;
    assert_eq!(world.holder(), Some(1));
}

#[test]
fn address_is_left_with_a_silent_holder_of_its_vm() {
    let mut world = World::shared("80", 2);
    let left_with = |world: &World| Vec::from_iter(world.0.holders(&world.1)[&AT].left_with.iter().map(|id| id.get()));
    assert_eq!(world.settle(), 1);
    world.seen(2).alive = false;
    assert!(left_with(&world).is_empty(), "it was no holder");
    world.seen(1).alive = false;
    assert_eq!(left_with(&world), [1]);
    world.migrate(1, 3);
    assert!(left_with(&world).is_empty(), "the VM has failed over");
}

#[test]
fn clusters_address_needs_an_api_on_all_addresses() {
    let mut world = World::new(ForwardTarget::Cluster, "7443", 0);
    assert_eq!(world.holder(), Some(3));
    world.seen(3).networks.as_mut().unwrap().api_port = None;
    world.seen(2).networks.as_mut().unwrap().api_port = Some(443);
    assert_eq!(world.holder(), Some(1));
}

#[test]
fn host_gives_up_the_address_of_a_guest_that_is_cut_off() {
    let mut world = World::shared("80", 1);
    [2, 3].into_iter().for_each(|other| world.seen(other).alive = false);
    assert_eq!(world.holder(), Some(1));
    world.seen(1).silenced = [VmId::from_random([1; 16])].into();
    assert_eq!(world.holder(), None);
}
