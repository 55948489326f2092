//! The manual's way from a Compose file to `https://docs.example.org`, with its commands and files. The user's machine is also the
//! CA, and the NAS with the media and the backups.

use super::{SLOWLY, Site};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use waifud_tests::lab::{BackupTargets, Process, app_servers, eventually};

const MANUAL: &str = include_str!("../../../../node/docs/apps.md");
const NAS: &str = "192.0.2.2";
const FLOATING: &str = "192.0.2.50";
/// What differs between the manual and the lab.
const IN_THE_LAB: [(&str, &str); 5] = [
    ("192.168.1.50", FLOATING),
    ("192.168.1.5", NAS),
    ("image: caddy:2", "image: REGISTRY/caddy"),
    ("image: busybox", "image: REGISTRY/web"),
    ("compose up", "compose up --insecure-registry REGISTRY --timeout 10m"),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh apps_https runs it"]
async fn manual_leads_to_https_with_media_from_the_nas() -> Result<()> {
    let targets = BackupTargets::new()?;
    let site = Site::start(1, 2, &["web", "caddy"]).await?;
    let _servers = [start_nas(&site, &targets)?, start_ca(&site)?];

    let section = MANUAL.split("\n## ").find(|section| section.starts_with("HTTPS")).context("no such section")?;
    let section = IN_THE_LAB.iter().fold(section.to_owned(), |text, (there, here)| text.replace(there, here));
    let mut commands = String::new();
    for block in section.split("```").skip(1).step_by(2) {
        let text = block.split_once('\n').context("an empty block")?.1;
        match text.strip_prefix("# ").and_then(|text| text.split_once('\n')) {
            Some((name, text)) if name.ends_with("Caddyfile") => {
                let ca = format!("acme_ca https://{NAS}:14000/dir\nacme_ca_root /etc/caddy/pebble.pem");
                site.write(name, &format!("{{\n{ca}\n}}\n{text}"))?;
                fs::copy(site.path("pebble.pem"), site.path(name).with_file_name("pebble.pem"))?;
            }
            Some((name, text)) => site.write(name, text)?,
            None => commands += text,
        }
    }
    site.run(&commands)?;

    site.run(&format!("curl --silent --fail --cacert pebble.pem https://{NAS}:15000/roots/0 > root.pem"))?;
    site.prints(
        "curl --silent --show-error --max-time 30 --cacert root.pem https://docs.example.org/",
        "from the NAS",
    )?;
    let plain = site.run("curl --silent --write-out '%{redirect_url}' http://docs.example.org/")?;
    assert_eq!(plain, "https://docs.example.org/");

    let connect =
        format!("curl --silent --max-time 5 --write-out '%{{num_connects}}' http://{NAS}:2049/ -o /dev/null; true");
    let connections = |vm: &str| site.run(&format!("waifuctl exec {vm} -- sh -c \"{connect}\""));
    assert_eq!(connections("docs")?, "1");
    assert_eq!(connections("proxy")?, "0", "only VMs with the label reach the NAS");
    site.run("waifuctl backup create docs --timeout 15m; waifuctl delete docs proxy --now --yes").map(drop)
}

/// The kernel of a lab may lack NFS, so only the node's `/etc/fstab` says that the backups are on this server.
fn start_nas(site: &Site, targets: &BackupTargets) -> Result<Process> {
    site.write("media/index.html", "from the NAS")?;
    let (servers, home) = (app_servers()?.display().to_string(), site.home.path().display());
    let libraries = format!("{servers}/usr/lib/x86_64-linux-gnu");
    let settings = format!(
        "NFS_CORE_PARAM {{ Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; Plugins_Dir = {libraries}/ganesha; }}
         NFSv4 {{ Graceless = true; UseGetpwnam = true; Only_Numeric_Owners = true; RecoveryRoot = {home}; }}
         NFS_KRB5 {{ Active_krb5 = false; }}
         EXPORT {{
             Export_Id = 1; Path = {home}/media; Pseudo = /media; SecType = sys; PrivilegedPort = true; FSAL {{ Name = VFS; }}
             CLIENT {{ Clients = 192.0.2.1; Access_Type = RO; }}
         }}"
    );
    site.write("ganesha.conf", &settings)?;
    let ganesha = format!("{servers}/usr/bin/ganesha.nfsd -F -L STDERR -f ganesha.conf -p {home}/ganesha.pid");
    let mut nas = site.spawn(&format!("LD_LIBRARY_PATH={servers}/usr/lib/ganesha:{libraries} exec {ganesha}"))?;
    eventually("the NAS", SLOWLY, || (nas.log().contains("SERVER INITIALIZED") || !nas.is_running()).then_some(()))?;
    ensure!(nas.is_running(), "{}", nas.log());

    let backups = targets.text("nas");
    let fstab = format!(
        "mkdir {backups}; mount --bind {backups} {backups}
         echo '{NAS}:/backups {backups} nfs' > /run/waifud/fstab; mount --bind /run/waifud/fstab /etc/fstab"
    );
    site.cluster.host(1).exec("sh", ["-ec", &fstab])?;
    site.run(&format!("waifuctl backup target add nas {backups} --yes"))?;
    site.prints("waifuctl net storage list", NAS)?;
    Ok(nas)
}

/// It checks its challenges at the real ports of the floating address.
fn start_ca(site: &Site) -> Result<Process> {
    site.run(&format!(
        "echo {FLOATING} docs.example.org >> {}
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout pebble.key -out pebble.pem \
             -subj /CN=pebble -addext subjectAltName=IP:{NAS}",
        site.machine().path("/etc/hosts").display()
    ))?;
    let settings = r#"{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000",
        "certificate": "pebble.pem", "privateKey": "pebble.key", "httpPort": 80, "tlsPort": 443}}"#;
    site.write("pebble.json", settings)?;
    let pebble = app_servers()?.join("usr/bin/pebble");
    site.spawn(&format!("PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 exec {} -config pebble.json", pebble.display()))
}
