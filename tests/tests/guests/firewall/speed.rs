//! Measures a stream with many rules beside one without, and how long a label takes to have its effect.

use super::{CLIENT, ROUTED, becomes, fetches, run};
use crate::{
    shell::Shell,
    support::{print_measurement, three_of, tiny},
};
use anyhow::Result;
use std::{net::Ipv4Addr, time::Instant};
use waifud_api::{client::IdempotencyKey, firewall::NetRulesChange};
use waifud_tests::{
    cluster::{SOON, WITHOUT_GUESTS},
    lab::{Lab, eventually, promptly},
};

const MIB: u32 = 200;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "only measures"]
async fn speed_with_many_rules() -> Result<()> {
    let mut cluster = three_of(Lab::new(CLIENT)?, ROUTED).await?;
    let guest = tiny(&cluster, "web", "n1", &["--label", "app=0"]).await?;
    Shell::open(&cluster, &guest)?
        .run(&format!("(nc -ll -p 9 -e dd if=/dev/zero bs=1M count={MIB} 2> /dev/null &)"))?;
    run(&cluster, "node set n3 --count-memory running --overcommit-disk 100")?;
    cluster.daemon(3).kill9()?;
    cluster.configure(3, WITHOUT_GUESTS)?;
    cluster.start_daemon(3)?;
    eventually("n3 to take VMs", SOON, || run(&cluster, "create -t tiny -N n3 --no-start --dry-run").ok())?;
    let api = cluster.client(1);
    for number in 1..1000_u32 {
        let address = Ipv4Addr::from_bits(0x0a4d_6402 + number / 250 * 256 + number % 250);
        let labels = serde_json::json!({ "app": (number % 200).to_string() });
        let vm = serde_json::json!({ "template": "tiny", "node": "n3", "start": false, "disk": "32M", "address": address, "labels": labels });
        api.create_vm(&serde_json::from_value(vm)?, &IdempotencyKey::random()).await?;
    }
    // It would go on preparing them.
    cluster.daemon(3).kill9()?;
    let client = cluster.host(CLIENT);
    let rule = |n: u32| serde_json::json!({ "to": { "app": n.to_string() }, "ports": "9", "from": { "app": (n + 1).to_string() } });
    let own = serde_json::json!({ "to": { "app": "0" }, "ports": "9", "from_network": "192.0.2.4/32" });
    let add = serde_json::from_value((1..200).map(rule).chain([own]).collect())?;
    let add = NetRulesChange { add, delete: Vec::new() };
    client.exec("ip", ["route", "add", &guest.ip, "via", "192.0.2.1"])?;
    let seconds = |is_open| -> Result<f64> {
        becomes("the page", is_open, || fetches(client, &guest.ip))?;
        let began = Instant::now();
        let bytes = client.exec("bash", ["-c", &format!("wc -c < /dev/tcp/{}/9", guest.ip)])?;
        assert_eq!(bytes.trim(), (MIB << 20).to_string());
        Ok(began.elapsed().as_secs_f64())
    };
    for _ in 0..5 {
        let without = seconds(true)?;
        let added = api.change_net_rules(&add, false, &IdempotencyKey::random()).await?.value.rules;
        let with = seconds(false)?;
        print_measurement(&format!("{:.0} MiB/s with 200 rules: {:.2} of none", f64::from(MIB) / with, without / with));
        for (app, is_open) in [("open", true), ("0", false)] {
            let began = Instant::now();
            run(&cluster, &format!("label web app={app} --yes"))?;
            promptly("the label's effect", SOON, || (fetches(client, &guest.ip) == is_open).then_some(()))?;
            print_measurement(&format!("a label has its effect after {:.2?}", began.elapsed()));
        }
        let delete = NetRulesChange { add: Vec::new(), delete: added.iter().map(|rule| rule.id).collect() };
        api.change_net_rules(&delete, false, &IdempotencyKey::random()).await?;
    }
    Ok(())
}
