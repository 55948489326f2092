//! What the rules mean. `node/net` checks that the kernel agrees.

use super::*;
use crate::{
    command::CreateVm,
    ids::{NodeId, VmId},
    size::ByteSize,
    vm::{Desired, ImageRef, Vm, VmSpec},
};
use expect_test::expect;
use std::net::Ipv4Addr;

fn vm(last: u8, labels: &str, outside: Outside) -> Vm {
    let plain = VmSpec::new(1, ByteSize::gib(1), ByteSize::gib(1), ImageRef::none());
    let id = VmId::from_random([last; 16]);
    let create = CreateVm {
        id,
        name: id.into(),
        node: NodeId::from_random(1),
        spec: VmSpec { labels: selector(labels).unwrap(), outside, ..plain },
        desired: Desired::Running,
        past: None,
        beside_at_most: None,
        address: None,
        forwards: Vec::new(),
        expiry: None,
    };
    create.record(Ipv4Addr::new(10, 77, 0, last), Default::default())
}

fn allow(to: &str, ports: &str, from: &str) -> Vec<Rule> {
    let rule = |from| Rule::Allow(Allow { to: selector(to).unwrap(), ports: ports.parse().unwrap(), from });
    Source::list(from).unwrap().into_iter().map(rule).collect()
}

#[test]
fn packet_needs_an_opening_in_each_barrier() {
    let vms = [
        vm(2, "app=db,team=a", Outside::All),
        vm(3, "app=web,team=a", Outside::All),
        vm(4, "app=web,team=b", Outside::All),
        vm(5, "team=ops", Outside::All),
        vm(6, "app=job", Outside::Internet),
        vm(7, "app=web", Outside::None),
        vm(8, "app=dns", Outside::All),
    ];
    let rules = [
        allow("app=db", "5432", "app=web,10.1.0.0/24"),
        allow("app=db", "22", "team=ops"),
        allow("app=db", "80-90", "0.0.0.0/0"),
        vec![Rule::Isolate("team".to_owned())],
    ];
    let policy = Policy::new(&rules.concat(), &vms, &["9.9.9.7/24".parse().unwrap()]);
    let others = ["10.1.0.9", "100.64.0.1", "9.9.9.9", "1.1.1.1"].map(|ip| ip.parse().unwrap());
    let all: Vec<_> = vms.iter().map(|vm| vm.ip).chain(others).collect();
    let cell = |from, to| Vec::from_iter(policy.services(from, to).iter().map(Service::to_string)).join(",");
    let row = |from: &Ipv4Addr| {
        let cells = all.iter().map(|to| Some(cell(*from, *to)).filter(|text| !text.is_empty()).unwrap_or("-".into()));
        format!("{from}: {}\n", Vec::from_iter(cells).join(" "))
    };
    expect![[r#"
        10.77.0.2: all all - - all all all all all all all
        10.77.0.3: 80-90/tcp,5432/tcp all - - all all all all all all all
        10.77.0.4: - - all - all all all all all all all
        10.77.0.5: 22/tcp - - all all all all all all all all
        10.77.0.6: - - - - all - - - - - all
        10.77.0.7: 5432/tcp - - - - all - - - - -
        10.77.0.8: 80-90/tcp all all all all all all all all all all
        10.1.0.9: 80-90/tcp,5432/tcp all all all all all all all all all all
    "#]]
    .assert_eq(&all[..8].iter().map(row).collect::<String>());
    let decide = |from: usize, knock: &str| match policy.decide(all[from].into(), all[0].into(), knock.parse().unwrap())
    {
        Decision::Passes(rules) => Ok(Vec::from_iter(rules.iter().map(ToString::to_string)).join("; ")),
        Decision::Refused(reason) => Err(reason.clone()),
    };
    assert_eq!(decide(5, "5432"), Ok("allow app=db 5432/tcp from app=web".to_owned()));
    assert_eq!(decide(3, "ping"), Ok("allow app=db 22/tcp from team=ops".to_owned()));
    assert_eq!(decide(1, "5432/udp"), Err(Reason::Closed));
    assert_eq!(decide(2, "5432"), Err(Reason::Isolated("team".to_owned())));
    assert_eq!(decide(4, "80"), Err(Reason::Outside(Outside::Internet)));
    assert!(!policy.guests.contains_key(&vms[6].ip), "no rule concerns it");
}

#[test]
fn passive_vm_is_closed_and_isolated_but_no_source() {
    let mut vms = [(2, "app=db,team=a"), (3, "app=db,team=a"), (4, "app=db,team=b")]
        .map(|(last, labels)| vm(last, labels, Outside::All));
    vms[1].spec.passive = true;
    let policy =
        Policy::new(&[allow("app=db", "5432", "app=db"), vec![Rule::Isolate("team".into())]].concat(), &vms, &[]);
    let decide = |from: usize, to: usize, port: &str| {
        policy.decide(vms[from].ip.into(), vms[to].ip.into(), port.parse().unwrap())
    };
    assert!(matches!(decide(0, 1, "5432"), Decision::Passes(_)));
    assert_eq!(decide(1, 0, "5432"), Decision::Refused(&Reason::Closed));
    assert_eq!(decide(0, 1, "22"), Decision::Refused(&Reason::Closed));
    assert_eq!(decide(2, 1, "5432"), Decision::Refused(&Reason::Isolated("team".into())));
}

#[test]
fn ambiguous_sources_and_ports_are_refused() {
    let read = |text| Source::list(text).map(|all| Vec::from_iter(all.iter().map(Source::to_string)).join(" | "));
    assert_eq!(read("env=prod, 10.1.0.7/24,app=web,10.2.0.1").unwrap(), "app=web,env=prod | 10.1.0.0/24 | 10.2.0.1/32");
    for text in ["", "web-1", "app=web,app=api", "fd00::/129", "app=web,"] {
        assert!(read(text).is_err(), "{text}");
    }
    for text in ["8080:80", "0", "http", "1/sctp"] {
        assert!(text.parse::<Service>().is_err(), "{text}");
    }
    assert!("80-90".parse::<Knock>().is_err() && "all".parse::<Knock>().is_err());
}
