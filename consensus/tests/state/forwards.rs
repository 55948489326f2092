//! Tests of forwards: their rules, the limits of tokens, and what becomes of them with their VM.

use crate::fixture::*;
use expect_test::expect;
use waifud_model::{
    change::VmChange,
    command::{Actor, Command, CreateVm, Reply},
    forward::{Forward, ForwardCommand, ForwardTarget},
    labels::LabelPatch,
    level,
    limits::TokenLimits,
    storage::{Lead, StorageCommand},
    token::{ApiToken, Role},
};

/// VM 0 is in the scope of the tokens 21 and 22, and VM 1 is not. Only token 21 lists forwards.
pub(crate) fn bench() -> Bench {
    let mut bench = Bench::cluster(2);
    let mut own = vm(0, 0);
    own.spec.labels = scope().labels().clone();
    let mut other = vm(1, 0);
    other.spec.labels = labels(&[]);
    let forwards = ["8000-8009", "8010", "192.168.1.50"].map(|grant| grant.parse().unwrap()).into();
    let limits = Some(TokenLimits { forwards, ..TokenLimits::default() });
    let token = ApiToken { scope: scope(), limits, ..api_token(21, Role::Operator) };
    for command in
        [Command::CreateVm(own.into()), Command::CreateVm(other.into()), Command::CreateApiToken(token.into())]
    {
        bench.done(command);
    }
    bench.done(scoped_token(22, Role::Operator));
    bench
}

/// `line` is a VM's number, labels or `cluster`, and then ports, an address and networks.
fn forward(line: &str) -> Forward {
    let (target, rest) = line.split_once(' ').unwrap_or((line, ""));
    let target = match target.parse() {
        Ok(n) => ForwardTarget::Vm(vm_id(n)),
        Err(_) if target == "cluster" => ForwardTarget::Cluster,
        Err(_) => {
            ForwardTarget::Labels(labels(&Vec::from_iter(target.split(',').filter_map(|one| one.split_once('=')))))
        }
    };
    let words = || rest.split(' ');
    let from = words().filter_map(|word| word.parse().ok()).collect();
    Forward {
        target,
        at: words().find_map(|word| word.parse().ok()),
        ports: words().find_map(|word| word.parse().ok()),
        from,
    }
}

fn add(line: &str) -> Command {
    Command::Forward(ForwardCommand::Add { forward: forward(line), replace: line.ends_with("replace") })
}

fn delete(line: &str) -> Command {
    Command::Forward(ForwardCommand::Delete(forward(line).id()))
}

pub(crate) fn one_of_each() -> Vec<Command> {
    vec![
        add("0 8080:80 10.0.0.0/8"),
        add("app=dns 53/udp 192.168.1.53"),
        add("cluster 7443 192.168.1.10"),
        delete("0 80"),
    ]
}

/// The result of each command on a line.
pub(crate) fn outcomes(bench: &mut Bench, actor: &Actor, commands: impl IntoIterator<Item = Command>) -> String {
    let outcome = |command| bench.by(actor.clone(), command).map_or_else(|why| why.to_string(), |_| "done".to_owned());
    commands.into_iter().map(outcome).map(|text| text + "\n").collect()
}

#[track_caller]
fn has(bench: &Bench, lines: &[&str]) {
    assert_eq!(bench.view().forwards().unwrap(), Vec::from_iter(lines.iter().map(|line| forward(line))));
}

#[test]
fn ports_and_addresses_are_given_out_once() {
    let mut bench = bench();
    let lines = [
        "0 8080-8081",
        "0 8080-8081",
        "1 8081 replace",
        "1 8080-8081",
        "1 8080-8081 replace",
        "1 8080/udp",
        "1 8080 192.168.1.50",
        "0 192.168.1.50",
        "app=web 192.168.1.51",
        "0",
        "0 80 10.77.0.9",
        "0 80 127.0.0.1",
        "cluster 7443 192.168.1.10",
        "cluster 7443 192.168.1.11",
        "0 80 192.168.1.10",
    ];
    expect![[r#"
        done
        done
        8080-8081/tcp is forwarded already
        8080-8081/tcp is forwarded already
        done
        done
        done
        192.168.1.50:8080/tcp is forwarded already
        ports: only a single VM can have a whole address; give ports
        ports: give ports such as 8080:80, or a floating address to give all of it to a VM
        at: 10.77.0.9 is of the VMs' own range; take a free address of the hosts' LAN
        at: 127.0.0.1 is no address of a LAN
        done
        cluster: the cluster has the address 192.168.1.10 already; first: waifuctl net forward delete --cluster
        192.168.1.10 is forwarded already
    "#]]
    .assert_eq(&outcomes(&mut bench, &local(), lines.map(add)));
    has(&bench, &["1 8080/udp", "1 8080-8081", "cluster 7443 192.168.1.10", "1 8080 192.168.1.50"]);
    let advertise = "192.168.1.50:7443".parse().unwrap();
    let moved = Command::UpdateNode { node: node_id(0), advertise, capacity: capacity(), platform: None };
    assert!(outcomes(&mut bench, &Actor::Node(node_id(0)), [moved]).contains("floating address"));
}

#[test]
fn token_forwards_only_what_it_lists_to_its_vms() {
    let mut bench = bench();
    bench.done(add("app=web 8001"));
    bench.done(add("1 8002"));
    let label = |value: &str| {
        let labels = LabelPatch([("app".to_owned(), Some(value.to_owned()))].into());
        Command::ChangeVm { vm: vm_id(0), change: Box::new(VmChange { labels, ..VmChange::default() }), expect: None }
    };
    let new = |pairs, ports: &[&str]| {
        let mut create = CreateVm { forwards: ports.iter().map(|ports| ports.parse().unwrap()).collect(), ..vm(2, 1) };
        create.spec.labels = labels(pairs);
        Command::CreateVm(create.into())
    };
    let commands = [
        add("0 8009-8010"),
        add("0 8011"),
        add("0 22 192.168.1.50"),
        add("0 8000 192.168.1.51"),
        add("1 8000"),
        add("app=db 8000"),
        add("app=db,env=prod 8000"),
        add("0 8002 replace"),
        add("cluster 7443 192.168.1.50"),
        delete("app=web 8001"),
        delete("1 8002"),
        delete("0 8009-8010"),
        label("web"),
        label("db"),
        new(&[("env", "prod"), ("app", "web")], &[]),
        new(&[("env", "prod")], &["80"]),
        new(&[("env", "prod")], &["8005:80"]),
    ];
    expect![[r#"
        done
        the token cannot forward 8011/tcp; it lists 8000-8009, 8010, 192.168.1.50
        done
        the token cannot forward 192.168.1.51:8000/tcp; it lists 8000-8009, 8010, 192.168.1.50
        there is no VM ec210101-0101-4101-8101-010101010101
        the token manages only forwards whose labels include env=prod
        done
        8002/tcp is forwarded already
        this needs the role admin
        the token manages only forwards whose labels include env=prod
        there is no forward 7d73e8e9ad70deb1
        done
        with app=web, the VM would get the traffic of a forward outside the scope
        done
        with app=web, the VM would get the traffic of a forward outside the scope
        the token cannot forward 80/tcp; it lists 8000-8009, 8010, 192.168.1.50
        done
    "#]]
    .assert_eq(&outcomes(&mut bench, &Actor::Token(token_id(21)), commands));
    expect![[r#"
        the token cannot forward 8006/tcp; it lists no ports and no addresses
    "#]]
    .assert_eq(&outcomes(&mut bench, &Actor::Token(token_id(22)), [add("0 8006")]));
}

#[test]
fn forwards_go_and_come_back_with_their_vm() {
    let mut bench = bench();
    ["0 80", "0 81", "0 192.168.1.50"].into_iter().for_each(|line| drop(bench.done(add(line))));
    let deletion = Command::DeleteVm { vm: vm_id(0), expect: None, now: false };
    bench.done(deletion.clone());
    has(&bench, &[]);
    bench.done(add("1 81"));
    let Reply::Vm(deleted) = bench.done(deletion).reply else { panic!("no VM") };
    bench.by(Actor::Node(node_id(0)), Command::ConfirmVmGone { vm: vm_id(0) }).unwrap();
    let comeback = Command::CreateVm(bench.view().comeback(*deleted).unwrap().into());
    assert_eq!(comeback.level(), level::BASE);
    bench.done(comeback);
    has(&bench, &["0 80", "1 81", "0 192.168.1.50"]);

    let was = bench.view().vm(vm_id(0)).unwrap().unwrap();
    bench.done(Command::Backup(crate::backups::restore(&was, 2, 1, Some(0))));
    has(&bench, &["2 80", "1 81", "2 192.168.1.50"]);
    bench.done(Command::RemoveNode { node: node_id(1), force: true });
    has(&bench, &["1 81"]);
}

#[test]
fn adopted_vm_gets_the_forwards_of_the_one_that_it_has_replaced() {
    let (mut newer, mut older) = (bench(), bench());
    let record = |bench: &Bench, n| bench.view().vm(vm_id(n)).unwrap().unwrap();
    newer.done(Command::Backup(crate::backups::restore(&record(&newer, 0), 2, 0, Some(0))));
    older.done(add("0 80"));
    for n in [0, 2] {
        older.by(Actor::Node(node_id(0)), crate::ahead::report(record(&newer, n), Lead::Disks)).unwrap();
    }
    for n in [0, 2] {
        older.done(Command::Storage(StorageCommand::Adopt(vm_id(n))));
    }
    has(&older, &["2 80"]);
}

#[test]
fn forward_needs_the_clusters_card() {
    let mut bench = bench();
    let mut create = vm(2, 1);
    create.spec.cloud_init = Default::default();
    create.spec.hardware.cluster_card = false;
    assert_eq!(Command::CreateVm(create.clone().into()).level(), level::BASE);
    let mut for_ec2 = create.clone();
    for_ec2.spec.cloud_init.datasource = waifud_model::cloud_init::Datasource::Ec2;
    let change = Box::new(VmChange { cluster_card: Some(false), ..VmChange::default() });
    let without_card = Command::ChangeVm { vm: vm_id(0), change, expect: None };
    let commands =
        [Command::CreateVm(for_ec2.into()), Command::CreateVm(create.into()), add("2 80"), add("0 80"), without_card];
    expect![[r#"
        cluster_card: the datasource ec2 needs the cluster's card; no_cloud does not
        done
        vm: a forward needs the cluster's card; first: waifuctl set vm2 --cluster-card yes
        done
        cluster_card: its forwards need that card; first: waifuctl net forward delete vm0
    "#]]
    .assert_eq(&outcomes(&mut bench, &local(), commands));
}

#[test]
fn narrow_reads_find_what_reading_all_finds() {
    let mut bench = bench();
    let recorded =
        ["0 80", "0 80/udp", "0 100-200", "0 65535", "0 192.168.1.5", "0 80 192.168.1.50", "0 90-99 192.168.1.50"];
    for line in recorded.into_iter().chain(["cluster 7443 192.168.1.51"]) {
        bench.done(add(line));
    }
    let view = bench.view();
    for at in ["", "192.168.1.5", "192.168.1.50", "192.168.1.51", "192.168.1.52"] {
        for ports in ["", "8", "80", "80/udp", "81-99", "99-100", "192", "200", "201-65535", "1-65535"] {
            let tried = forward(&format!("1 {ports} {at}"));
            let mut all = view.forwards().unwrap();
            all.retain(|other| other.overlaps(&tried));
            assert_eq!(view.forwards_overlapping(&tried).unwrap(), all, "{tried}");
        }
    }
}
