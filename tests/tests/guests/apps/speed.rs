//! What an app costs its host, beside Debian 13 with `docker.io`. QEMU's CPU seconds are measured, because a busy machine distorts
//! them less than the clock.

use super::{SLOWLY, Site, fetch};
use crate::{guest::Guest, support::print_measurement};
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use std::time::Duration;
use waifud_tests::lab::{debian_13_image, docker_packages, eventually};

const COMPOSE: &str = r#"{services: {web: {image: "REGISTRY/web", command: [sh, -c, "echo page > /srv/index.html; exec httpd -f -h /srv"], ports: ["80:80"]}}}"#;
const WITH_MIRROR: &str = "#cloud-config
apt: {preserve_sources_list: true}
bootcmd: ['echo deb [trusted=yes] http://192.0.2.2:8000 ./ > /etc/apt/sources.list; echo APT::Install-Recommends false\\; > /etc/apt/apt.conf']
";
const INSTALL: &str = "packages: [docker.io, docker-cli, docker-compose]\n";
/// Without headroom, like an app.
const SIZE: &str = "-m 1G --memory-max 1G";
/// How long a stack is idle before its memory is measured.
const REST: Duration = Duration::from_mins(1);

struct Cost {
    seconds: f64,
    mebibytes: f64,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "only measures; tests/lab/test.sh apps_speed runs it"]
async fn speed_beside_debian_with_docker() -> Result<()> {
    let (debian, packages) = (debian_13_image()?, docker_packages()?);
    let site = Site::start(1, 2, &["web"]).await?;
    let _mirror = site.spawn(&format!("exec python3 -m http.server --directory {}", packages.display()))?;
    site.run(&format!("waifuctl template add debian-13 --file {}", debian.display()))?;
    let stack = format!(
        r#"write_files:
- {{path: /etc/docker/daemon.json, content: '{{"insecure-registries": ["REGISTRY"]}}'}}
- {{path: /srv/compose.yaml, content: '{COMPOSE}'}}
runcmd: [docker compose -f /srv/compose.yaml up -d]
"#
    );
    site.write("compose.yaml", COMPOSE)?;
    site.write("plain", WITH_MIRROR)?;
    site.write("stock", &format!("{WITH_MIRROR}{INSTALL}{stack}"))?;
    site.write("prepared", &format!("{WITH_MIRROR}{stack}"))?;

    let app = first_page(&site, "compose up --insecure-registry REGISTRY --timeout 15m").await?;
    site.run("waifuctl delete web --now --yes")?;
    let create =
        |template, file| format!("create -t {template} -u {file} {SIZE} --forward 80 --wait cloud-init --timeout 15m");
    let stock = first_page(&site, &create("debian-13", "stock")).await?;
    site.run(
        "waifuctl exec web -- docker compose -f /srv/compose.yaml down --rmi all
         waifuctl stop web; waifuctl template add docker --from-vm web; waifuctl delete web --now --yes",
    )?;
    let prepared = first_page(&site, &create("docker", "prepared")).await?;
    site.run("waifuctl delete web --now --yes")?;
    for (what, other) in [("Debian that installs docker.io", stock), ("a template that has it", prepared)] {
        compare(&format!("CPU seconds to the first page, beside {what}"), app.seconds, other.seconds);
        compare(&format!("MiB of the idle stack, beside {what}"), app.mebibytes, other.mebibytes);
    }

    let image = first_line(&site, "--image REGISTRY/web --insecure-registry REGISTRY")?;
    let debian = first_line(&site, "-t debian-13 -u plain -m 1G")?;
    compare("CPU seconds of run --image, beside run -t debian-13", image, debian);
    Ok(())
}

fn compare(what: &str, ours: f64, theirs: f64) {
    print_measurement(&format!("{what}: {ours:.0} / {theirs:.0} = {:.2}", ours / theirs));
}

/// Runs an awk program on a file in `/proc` of the only guest's QEMU.
fn of_qemu(site: &Site, file: &str, program: &str) -> Result<f64> {
    let guest = Guest::named(&site.cluster, &site.quietly("waifuctl list -o name")?)?;
    let pid = guest.process(&site.cluster).context("the guest does not run")?;
    Ok(guest.host(&site.cluster).exec("awk", [program, &format!("/proc/{pid}/{file}")])?.trim().parse()?)
}

fn cpu_seconds(site: &Site) -> Result<f64> {
    of_qemu(site, "stat", "{ print ($14 + $15) / 100 }")
}

async fn first_page(site: &Site, command: &str) -> Result<Cost> {
    let mut create = site.spawn(&format!("exec waifuctl {command} -n web"))?;
    site.prints(&fetch("http://192.0.2.1/"), "page").with_context(|| create.log())?;
    let seconds = cpu_seconds(site)?;
    ensure!(create.wait(SLOWLY)?.success(), "{}", create.log());
    tokio::time::sleep(REST).await;
    // The emulator's translated code is left out, because with KVM there is none.
    let sum = "/^[0-9a-f]+-/ { code = $2 ~ /^rwx/ } /^Rss:/ && !code { sum += $2 } END { print sum / 1024 }";
    Ok(Cost { seconds, mebibytes: of_qemu(site, "smaps", sum)? })
}

/// The CPU seconds until the command of `run` has begun.
fn first_line(site: &Site, options: &str) -> Result<f64> {
    let mut run =
        site.spawn(&format!("exec waifuctl run {options} --boot-timeout 15m -- sh -c 'echo begun; sleep 900'"))?;
    let has_begun = |log: String| log.lines().any(|line| line == "begun");
    eventually("the command", SLOWLY, || (has_begun(run.log()) || !run.is_running()).then_some(()))?;
    let seconds = cpu_seconds(site).with_context(|| run.log())?;
    run.signal(Signal::SIGINT)?;
    run.wait(SLOWLY)?;
    Ok(seconds)
}
