//! Measures the creation of a disk: `tests/lab/pools.sh bench`.

use super::fixture::{Node, planned, run};
use std::{
    fs,
    time::{Duration, Instant},
};

#[tokio::test]
#[ignore = "a benchmark"]
#[expect(clippy::print_stdout, reason = "the result")]
async fn create_beside_the_bare_command() {
    let node = Node::new();
    node.vm().await;
    let place = &node.settings.place;
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..21 {
        let began = Instant::now();
        node.ensure(&planned()).await.unwrap();
        times[0].push(began.elapsed());
        let bare = format!("{place}/bare-{round}");
        let began = Instant::now();
        if place.starts_with('/') {
            run("qemu-img", &["create", "-f", "qcow2", "-F", "raw", "-b", node.image.to_str().unwrap(), &bare]);
        } else {
            run("zfs", &["clone", &format!("{place}/waifud/images/base.raw@base"), &bare]);
            while !fs::exists(format!("/dev/zvol/{bare}")).unwrap() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        times[1].push(began.elapsed());
    }
    let [ours, bare] = times.map(|mut all| *all.select_nth_unstable(10).1);
    println!(
        "create in {place}, median of 21: {ours:.1?}, bare command {bare:.1?}, ratio {:.1}",
        ours.div_duration_f64(bare)
    );
}
