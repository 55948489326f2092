//! Measures a stream through a forward beside a routed one, and a change among many forwards.

use super::{CLIENT, fetch, net_forward, reaches};
use crate::{
    shell::Shell,
    support::{print_measurement, three_of, tiny},
};
use anyhow::Result;
use std::time::Instant;
use waifud_tests::{
    cluster::SOON,
    lab::{Lab, promptly},
};

const MIB: u32 = 200;
const FORWARDS: u16 = 500;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "only measures"]
async fn speed_of_forwards() -> Result<()> {
    let cluster = three_of(Lab::new(CLIENT)?, "[network]\nno_masquerade = [\"192.0.2.0/24\"]\n").await?;
    let guest = tiny(&cluster, "web", "n1", &["--forward", "9"]).await?;
    let client = cluster.host(CLIENT);
    Shell::open(&cluster, &guest)?
        .run(&format!("(nc -ll -p 9 -e dd if=/dev/zero bs=1M count={MIB} 2> /dev/null &)"))?;
    client.exec("ip", ["route", "add", &guest.ip, "via", "192.0.2.1"])?;
    for ports in (1..FORWARDS).map(|number| 10_000 + number) {
        net_forward(&cluster, &format!("add web {ports}:80"))?;
    }
    for _ in 0..5 {
        let seconds = |address: &str| -> Result<f64> {
            let began = Instant::now();
            let bytes = client.exec("bash", ["-c", &format!("wc -c < /dev/tcp/{address}/9")])?;
            assert_eq!(bytes.trim(), (MIB << 20).to_string());
            Ok(began.elapsed().as_secs_f64())
        };
        let (routed, forwarded) = (seconds(&guest.ip)?, seconds("192.0.2.1")?);
        let rate = f64::from(MIB) / forwarded;
        print_measurement(&format!("{rate:.0} MiB/s through the forward: {:.2} of routed", routed / forwarded));
    }
    for port in 20_000..20_005 {
        let began = Instant::now();
        net_forward(&cluster, &format!("add web {port}:80"))?;
        for host in 1..=3 {
            promptly("the new forward", SOON, || fetch(client, &format!("192.0.2.{host}:{port}")))?;
        }
        print_measurement(&format!("one more of {FORWARDS} works on all hosts after {:.2?}", began.elapsed()));
    }
    reaches(client, "192.0.2.2:10001", "web")
}
