//! The real OpenTofu manages stopped VMs, templates, forwards and rules through our provider.

mod settings;

use super::{
    backups::{add_target, older_state::prepare},
    lines::{ctl, shows},
    support::{disk_image, https_ca, run, three_with_template},
};
use anyhow::Result;
use std::{fs, process::Command, time::Instant};
use waifud_api::{filter::Filter, vm::Vm};
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, Tofu, WebServer, program},
};

/// A stopped VM, with more attributes.
fn small(name: &str, more: &str) -> String {
    let sizes = "template = \"disk\"\nmemory = \"64M\"\ndisk = \"16M\"\nrunning = false";
    format!("resource \"waifud_vm\" \"{name}\" {{\nname = \"{name}\"\n{sizes}\n{more}\n}}\n")
}

async fn vm(cluster: &Cluster, name: &str) -> Result<Vm> {
    Ok(serde_json::from_str(&ctl(cluster, &format!("show {name} -o json --consistency linearizable"))?)?)
}

const SHOP: &str = r#"
resource "waifud_template" "base" {
  name = "base"
  file = "disk.qcow2"
}
resource "waifud_vm" "db" {
  name           = "db"
  template       = waifud_template.base.name
  memory         = "65536K"
  disk           = "16M"
  disks          = { data = "8M" }
  running        = false
  restart        = "on-failure"
  description    = "from ${waifud_template.base.version}"
  labels         = { app = "db" }
  ssh_keys       = [file("id.pub")]
  network_config = ""
  user_data      = <<EOT
    #!/bin/sh
    echo first secret
  EOT
}
resource "waifud_forward" "sql" {
  vm    = waifud_vm.db.name
  ports = "5432"
  from  = ["192.0.2.0/24"]
}
resource "waifud_rule" "sql" {
  to    = { app = "db" }
  ports = 5432
  from  = { app = "web" }
}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn resources_are_changed_in_place_and_imported() -> Result<()> {
    let cluster = three_with_template().await?;
    let tofu = Tofu::new(&cluster, &[2])?;
    let image = disk_image(tofu.path())?;
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJYhJYwYv1JX5c8Yd3mYH3zJ3bYp3zX0xkq0YV0kD2bT me@laptop";
    fs::write(tofu.path().join("id.pub"), format!("\u{feff}{key}\r\n"))?;
    tofu.write(SHOP)?;
    assert!(!tofu.apply("4 added")?.contains("secret"));
    let first = vm(&cluster, "db").await?;
    assert_eq!(first.ssh_keys, [key]);
    tofu.run("plan -refresh-only -detailed-exitcode")?;

    for (old, new) in [
        ("\"65536K\"", "\"96M\"\ncpus = 2\nautostart = false\nreplica_every = \"1m\""),
        ("\"16M\"", "\"32M\""),
        ("data = \"8M\"", "data = \"16M\", logs = \"8M\""),
        ("first secret", "second secret"),
        ("name           = \"db\"", "name = \"sql\""),
        ("ports = \"5432\"", "ports = \"5432-5433\""),
        ("app = \"web\"", "app = \"shop\""),
    ] {
        tofu.edit(old, new)?;
    }
    let shown = tofu.apply("0 added, 3 changed, 0 destroyed")?;
    assert!(!shown.contains(&format!("\"{}\" -> (known", first.ip)), "{shown}");
    let now = vm(&cluster, "sql").await?;
    assert_eq!((now.id, now.cpus, now.hardware.disks.len(), now.autostart), (first.id, 2, 2, false));
    assert!(now.user_data != first.user_data && now.status.replica.is_some() && now.disk > first.disk);
    let client = cluster.client(2);
    assert_eq!((client.forwards(None).await?.value.len(), client.net_rules().await?.value.len()), (1, 1));
    tofu.edit("\"1m\"", "\"\"")?;
    tofu.apply("1 changed")?;

    for (old, new, words) in [
        ("\"32M\"", "\"24M\"", "disks cannot shrink"),
        ("waifud_template.base.name", "\"disk\"", "on_template_change = \"reinit\""),
        ("\"96M\"", "\"96\"", "memory:"),
        ("\"96M\"", "\"1K\"", "memory"),
        ("[\"192.0.2.0/24\"]", "[]", "from is empty"),
        ("labels         = { app = \"db\" }", "labels = {}", "confirm_losses = true"),
        ("name = \"base\"", "name = \"other\"", "its name cannot change"),
    ] {
        let before = fs::read_to_string(tofu.path().join("main.tf"))?;
        tofu.edit(old, new)?;
        tofu.refused("plan", words)?;
        tofu.write(&before)?;
    }

    // A saved plan does not delete a disk that it has not shown.
    tofu.edit(", logs = \"8M\"", "")?;
    assert!(tofu.run("plan -out saved")?.contains("deletes the disk logs (8M) of vm sql"));
    ctl(&cluster, "disk add sql late 8M")?;
    tofu.refused("apply saved", "has gained the disk late")?;
    assert_eq!(vm(&cluster, "sql").await?.hardware.disks.len(), 3);

    let rule = tofu.state("sql")?.into_iter().find(|state| state["text"].is_string()).expect("a rule");
    ctl(&cluster, &format!("net rule delete {} --yes", rule["id"].as_str().expect("an id")))?;
    ctl(&cluster, "resize sql --cpus 1")?;
    ctl(&cluster, "rename sql drifted")?;
    tofu.apply("1 added, 2 changed, 0 destroyed")?;
    assert_eq!(vm(&cluster, "sql").await?.cpus, 2);

    fs::remove_file(tofu.path().join("terraform.tfstate"))?;
    tofu.refused("apply -auto-approve", "tofu import 'ADDRESS' base")?;
    // That apply has taken the rule over.
    tofu.run("state rm waifud_rule.sql")?;
    let rule = format!("rule.sql {}", rule["id"].as_str().expect("an id"));
    for import in ["template.base base", "vm.db sql", "forward.sql 5432-5433/tcp", &rule] {
        tofu.run(&format!("import waifud_{import}"))?;
    }
    tofu.has_empty_plan()?;

    // A new version leaves the VM's disk alone.
    run(Command::new("qemu-img").args(["resize", "-q"]).arg(image).arg("+1M"))?;
    tofu.apply("0 added, 2 changed, 0 destroyed")?;
    assert_eq!(vm(&cluster, "sql").await?.template, first.template);
    tofu.edit("waifud_template.base.name", "\"disk\"\non_template_change = \"reinit\"\nprotected = false")?;
    tofu.apply("deletes all data on the root disk of vm sql")?;
    let now = vm(&cluster, "sql").await?;
    assert_eq!((now.id, now.template.name.as_str()), (first.id, "disk"));

    // The undo of a reinit is not undone.
    let snapshot = ctl(&cluster, "snapshot list sql -o name")?;
    ctl(&cluster, &format!("snapshot restore sql {} --yes", snapshot.trim().trim_start_matches("sql@")))?;
    tofu.has_empty_plan()?;

    tofu.edit("protected = false", "protected = true")?;
    tofu.apply("1 changed")?;
    assert_eq!(vm(&cluster, "sql").await?.template, first.template);
    tofu.refused("plan -destroy", "vm sql is protected")?;
    tofu.edit("protected = true", "protected = false")?;
    tofu.apply("1 changed")?;
    assert!(tofu.run("plan -destroy")?.contains("this leaves sql without a rule"));
    assert!(tofu.run("destroy -auto-approve")?.contains("4 destroyed"));
    assert_eq!((client.vms(&Filter::default()).await?.value.len(), client.templates().await?.value.len()), (0, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn expiry_only_grows_and_losses_are_confirmed() -> Result<()> {
    let cluster = three_with_template().await?;
    let tofu = Tofu::new(&cluster, &[2])?;
    ctl(&cluster, "net allow app=db 22")?;
    tofu.write(&small("db", "expires = \"1h\"\nlabels = { app = \"db\" }"))?;
    tofu.apply("1 added")?;
    for (old, new, words) in [("1h", "30d", "1 changed"), ("30d", "2h", "never shortens")] {
        tofu.edit(old, new)?;
        tofu.apply(words)?;
        assert!(ctl(&cluster, "export db --consistency linearizable")?.contains("expires: 30d"));
    }
    tofu.edit("2h", "never")?;
    tofu.edit("{ app = \"db\" }", "{}\nconfirm_losses = true")?;
    tofu.apply("1 changed")?;
    let now = vm(&cluster, "db").await?;
    assert!(now.expires_at.is_none() && now.labels.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn state_follows_the_guest() -> Result<()> {
    let (cluster, targets) = (three_with_template().await?, BackupTargets::new()?);
    let tofu = Tofu::new(&cluster, &[3])?;
    tofu.write(&small("db", "node = \"n2\"\nlabels = { app = \"db\" }"))?;
    tofu.apply("1 added")?;
    let first = vm(&cluster, "db").await?;

    add_target(&cluster, &targets, "nas", &format!("{} --yes", targets.text("nas")))?;
    ctl(&cluster, "backup create db")?;
    ctl(&cluster, "backup restore db --no-start --yes")?;
    let restored = vm(&cluster, "db").await?;
    assert!(restored.id != first.id && restored.guest_id == Some(first.id));
    tofu.has_empty_plan()?;

    ctl(&cluster, "migrate db --to n1")?;
    tofu.has_empty_plan()?;
    tofu.edit("running = false", "running = false\nreplica_every = \"10s\"\nreplica_node = \"n3\"")?;
    tofu.apply("1 changed")?;
    wait("a failover", async || ctl(&cluster, "failover db --force --yes").ok()).await?;
    assert_eq!(vm(&cluster, "db").await?.node.as_str(), "n3");
    tofu.has_empty_plan()?;

    // Neither a VM that takes the name nor the one that was replaced is this resource.
    ctl(&cluster, "rename db aside")?;
    ctl(&cluster, "create -t disk -n db -m 64M -d 16M --no-start")?;
    assert!(tofu.run("destroy -auto-approve")?.contains("1 destroyed"));
    assert_eq!(ctl(&cluster, "list -o name --consistency linearizable")?, "db\ndb-old\n");
    tofu.refused("apply -auto-approve", "tofu import 'ADDRESS' db")?;

    tofu.write(&small("web", ""))?;
    tofu.apply("1 added")?;
    ctl(&cluster, "delete web --yes")?;
    assert!(tofu.run("plan")?.contains("1 to add"));
    ctl(&cluster, "undelete web")?;
    tofu.has_empty_plan()?;
    let before = vm(&cluster, "web").await?.id;
    tofu.run("apply -auto-approve -replace waifud_vm.web")?;
    assert_ne!(vm(&cluster, "web").await?.id, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn interruptions_and_outages_lose_no_vm() -> Result<()> {
    let mut cluster = three_with_template().await?;
    let tofu = Tofu::new(&cluster, &[1, 2, 3])?;
    // No guest boots here, so this wait never ends.
    let waiting = |name: &str| small(name, "wait_for = \"ip\"").replace("running = false", "running = true");
    let with_timeout = |time: &str, vms: &[&str]| {
        let vms: String = vms.iter().map(|name| waiting(name)).collect();
        tofu.write(&format!("provider \"waifud\" {{ timeout = \"{time}\" }}\n{vms}"))
    };
    with_timeout("1s", &["late"])?;
    tofu.apply("waifuctl wait late --for ip")?;

    with_timeout("1h", &["late", "stopped"])?;
    let applying = tofu.start_apply()?;
    wait("the VM", async || vm(&cluster, "stopped").await.ok()).await?;
    let shown = applying.interrupt()?;
    assert!(shown.contains("Warning: stopped waiting for vm stopped"), "{shown}");
    assert_eq!(tofu.state("stopped")?.len(), 1);
    tofu.has_empty_plan()?;

    with_timeout("1h", &["late", "stopped", "killed"])?;
    let applying = tofu.start_apply()?;
    wait("the VM", async || vm(&cluster, "killed").await.ok()).await?;
    drop(applying);
    let has_socket =
        || Ok::<_, std::io::Error>(fs::read_dir(tofu.path())?.flatten().any(|file| file.path().join("s").exists()));
    wait("the end of the provider", async || has_socket().ok().filter(|has| !has)).await?;
    tofu.refused("apply -auto-approve", "tofu import 'ADDRESS' killed")?;
    tofu.run("import waifud_vm.killed killed")?;
    tofu.has_empty_plan()?;

    (1..=2).try_for_each(|node| cluster.daemon(node).kill9())?;
    // The code is `no_quorum` or `no_leader_yet`.
    tofu.refused("apply -refresh-only -auto-approve", "[no_")?;
    assert_eq!([tofu.state("late")?.len(), tofu.state("killed")?.len()], [1, 1]);
    cluster.start_daemon(2)?;
    wait("an empty plan", async || tofu.has_empty_plan().ok()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn refused_user_data_has_a_way_on() -> Result<()> {
    let cluster = three_with_template().await?;
    let tofu = Tofu::new(&cluster, &[1])?;
    tofu.write(&small("db", "user_data = base64gzip(\"#cloud-config\")"))?;
    tofu.refused("plan", "encoded in base64")?;
    let resource = small("db", "user_data = \"hostname=alpha\"");
    tofu.write(&resource)?;
    tofu.refused("plan", "unchecked = true")?;
    tofu.write(&format!("provider \"waifud\" {{ unchecked = true }}\n{resource}"))?;
    tofu.apply("1 added").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn another_cluster_is_left_alone() -> Result<()> {
    let (own, other) = (three_with_template().await?, Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?);
    let tofu = Tofu::new(&own, &[1])?;
    let resources = small("db", "") + "resource \"waifud_rule\" \"teams\" { isolate = \"team\" }\n";
    tofu.write(&resources)?;
    tofu.apply("2 added")?;
    ctl(&other, "net isolate team")?;
    tofu.write(&format!("provider \"waifud\" {{ host = \"{}\" }}\n{resources}", other.endpoint(1)))?;
    for line in ["apply -auto-approve", "destroy -auto-approve", "destroy -auto-approve -refresh=false"] {
        tofu.refused(line, "this resource is in the cluster")?;
    }
    assert!(ctl(&other, "net rule list")?.contains("team"));
    tofu.write(&resources)?;
    tofu.has_empty_plan()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn rules_and_forwards_pass_between_resources() -> Result<()> {
    let cluster = Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?;
    let tofu = Tofu::new(&cluster, &[1])?;
    for (name, ports) in [("a", vec![81, 82, 83]), ("a", vec![82, 83]), ("a", vec![83, 82]), ("b", vec![83, 82])] {
        let resource = |kind, field, more| {
            let port = format!("count = {}\nports = {ports:?}[count.index]", ports.len());
            format!("resource \"waifud_{kind}\" \"{name}\" {{\n{field} = {{ app = \"web\" }}\n{port}\n{more}\n}}\n")
        };
        tofu.write(&(resource("rule", "to", "") + &resource("forward", "labels", "from = [\"192.0.2.0/24\"]")))?;
        tofu.apply("Apply complete")?;
        let client = cluster.client(1);
        assert_eq!([client.forwards(None).await?.value.len(), client.net_rules().await?.value.len()], [ports.len(); 2]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn vm_that_an_older_state_lacks_is_kept() -> Result<()> {
    let (mut cluster, targets) = (Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?, BackupTargets::new()?);
    prepare(&cluster, &targets)?;
    let tofu = Tofu::new(&cluster, &[1])?;
    tofu.write(&small("web", ""))?;
    tofu.apply("1 added")?;
    for line in ["backup create web", "backup create --cluster", "backup restore web --no-start --yes"] {
        ctl(&cluster, line)?;
    }
    tofu.write(&(small("web", "") + &small("db", "")))?;
    tofu.apply("1 added")?;
    cluster.daemon(1).terminate(SOON)?;
    cluster.host(1).exec(program("waifud")?, ["restore", &targets.text("nas.sheet")])?;
    cluster.start_daemon(1)?;
    for name in ["db", "web"] {
        shows(&cluster, "adopt --dry-run", &format!("{name} on n1")).await?;
        tofu.refused("plan", &format!("waifuctl adopt {name}"))?;
    }
    ctl(&cluster, "adopt")?;
    tofu.has_empty_plan()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn vm_outside_the_scope_is_not_taken_for_deleted() -> Result<()> {
    let cluster = three_with_template().await?;
    let tofu = Tofu::new(&cluster, &[1])?;
    let token = cluster.waifuctl(1, &["token", "create", "--role", "operator", "--scope", "team=web"])?.stdout;
    fs::write(tofu.path().join("token"), token)?;
    fs::write(tofu.path().join("ca.pem"), https_ca(&cluster).await?)?;
    let host = cluster.host(1);
    let provider = format!("host = \"https://{}:7443\"\ntoken = file(\"token\")\nca_file = \"ca.pem\"", host.address());
    tofu.write(&format!("provider \"waifud\" {{\n{provider}\n}}\n{}", small("web", "labels = { team = \"web\" }")))?;
    let says = |line, succeeds, words| {
        let (succeeded, shown) = tofu.attempt(Some(host), line)?;
        anyhow::ensure!(succeeded == succeeds && shown.contains(words), "{shown}");
        Ok(())
    };
    says("apply -auto-approve", true, "1 added")?;
    ctl(&cluster, "label web team=db")?;
    says("plan", false, "not in the scope of this token")?;
    ctl(&cluster, "label web team=web")?;
    says("plan", true, "No changes")?;
    ctl(&cluster, "delete web --yes")?;
    says("apply -auto-approve", true, "1 added")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn generated_configuration_changes_nothing() -> Result<()> {
    let cluster = three_with_template().await?;
    let tofu = Tofu::new(&cluster, &[1])?;
    for line in [
        "create -t disk -n db -m 64M -d 16M --add-disk data=8M --label app=db --no-start",
        "net forward add db 5432",
        "net isolate team --yes",
    ] {
        ctl(&cluster, line)?;
    }
    let imports = [("vm", "db"), ("forward", "5432/tcp"), ("rule", "isolate team")];
    tofu.write(&imports.map(|(kind, id)| format!("import {{\nto = waifud_{kind}.it\nid = \"{id}\"\n}}\n")).concat())?;
    tofu.run("plan -generate-config-out generated.tf")?;
    tofu.apply("3 imported, 0 added, 0 changed, 0 destroyed").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn template_name_means_the_configured_image() -> Result<()> {
    let cluster = three_with_template().await?;
    let (tofu, server) = (Tofu::new(&cluster, &[1])?, WebServer::start(cluster.host(1))?);
    disk_image(&server.root)?;
    server.publish("cp disk.qcow2 new.qcow2; qemu-img resize -q new.qcow2 +1M")?;
    let steps = [
        ("disk", "ada", "1 added"),
        ("new", "ada", "1 changed"),
        ("disk", "ada", "1 changed"),
        ("disk", "bob", "1 changed"),
    ];
    for (file, user, words) in steps {
        let sum = server.publish(&format!("sha256sum {file}.qcow2 | head -c 64"))?;
        let image =
            format!("url = \"{}\"\nsha256 = \"{sum}\"\nuser = \"{user}\"", server.url(&format!("{file}.qcow2")));
        tofu.write(&format!("resource \"waifud_template\" \"base\" {{\nname = \"base\"\n{image}\n}}"))?;
        tofu.apply(words)?;
        let newest = cluster.client(1).template(&"base".parse()?).await?.value.versions.remove(0);
        assert_eq!((newest.sha256.to_string(), newest.user), (sum, user.parse().ok()));
    }
    tofu.edit("sha256 =", &format!("sha512 = \"{}\"\nsha256 =", "0".repeat(128)))?;
    tofu.refused("plan", "give either sha256 or sha512")
}

const APP: &str = r#"
resource "waifud_template" "apps" {
  name = "apps"
  file = "disk.qcow2"
}
resource "waifud_vm" "shop" {
  name          = "shop"
  template      = waifud_template.apps.name
  memory        = "64M"
  disks         = { logs = "8M" }
  running       = false
  update_at     = "Sun 04:00"
  update_system = true
}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn app_keeps_its_data_disk_and_follows_its_settings() -> Result<()> {
    let cluster = three_with_template().await?;
    let tofu = Tofu::new(&cluster, &[1])?;
    disk_image(tofu.path())?;
    tofu.write(APP)?;
    tofu.apply("2 added")?;
    let shop = vm(&cluster, "shop").await?;
    assert!(shop.update_at.0.is_some() && shop.update_system && shop.hardware.disks.len() == 2);

    let without_settings = APP.lines().filter(|line| !line.contains("update_"));
    let bare = Vec::from_iter(without_settings).join("\n").replace("logs = \"8M\"", "");
    tofu.write(&bare)?;
    assert!(!tofu.apply("1 changed")?.contains("deletes the disk data"));
    let shop = vm(&cluster, "shop").await?;
    assert!(shop.update_at.0.is_none() && !shop.update_system);
    assert_eq!(Vec::from_iter(shop.hardware.disks.keys().map(ToString::to_string)), ["data"]);

    let stack =
        "resource \"waifud_app\" \"shop\" {\nguest = waifud_vm.shop.id\nfiles = { \"compose.yaml\" = \"hunter2\" }\n}";
    tofu.write(&format!("{bare}\n{stack}"))?;
    assert!(!tofu.run("plan")?.contains("hunter2"));
    tofu.refused("apply -auto-approve", "does not run, so its stack cannot be changed")?;
    tofu.run("import waifud_app.shop shop")?;
    tofu.run("destroy -auto-approve").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: tests/lab/contract.sh tofu_speed"]
#[expect(clippy::print_stdout, reason = "it reports the times")]
async fn time_of_a_plan_of_300_vms() -> Result<()> {
    let cluster = three_with_template().await?;
    let tofu = Tofu::new(&cluster, &[1, 2, 3])?;
    tofu.write(&small("many", "count = 300").replace("name = \"many\"", "name = \"vm-${count.index}\""))?;
    for line in ["apply -auto-approve"].into_iter().chain(["plan -detailed-exitcode"; 5]) {
        let start = Instant::now();
        tofu.run(line)?;
        println!("tofu {line}: {:.1?}", start.elapsed());
    }
    Ok(())
}
