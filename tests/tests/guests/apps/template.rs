//! The cluster builds the template at the first `compose up`, from a copy of Debian's archive in the LAN.

use super::Site;
use anyhow::Result;
use waifud_tests::lab::{debian_13_image, debian_mirror};

/// The vendor-data gives up on the agent after a minute, which an emulated guest needs for the lists alone.
const DEFAULTS: &str = "#cloud-config
apt: {preserve_sources_list: true}
bootcmd: ['echo deb [by-hash=no target=Packages] http://192.0.2.3:8000 trixie main > /etc/apt/sources.list']
packages: [qemu-guest-agent]
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh apps_build runs it"]
async fn first_app_has_its_template_built() -> Result<()> {
    let (debian, mirror) = (debian_13_image()?, debian_mirror()?);
    let site = Site::without_template(2, 3, &["web"]).await?;
    let _mirror = site.spawn(&format!("exec python3 -m http.server --directory {}", mirror.display()))?;
    site.write("defaults", DEFAULTS)?;
    site.write(
        "compose.yaml",
        r#"{services: {web: {image: "REGISTRY/web", ports: ["80:80"], volumes: ["./site:/srv"]}}}"#,
    )?;
    site.write("site/index.html", "page")?;
    // The node that is asked then has to pass the work on.
    site.run(&format!(
        "waifuctl template add debian-13 --file {}; waifuctl cluster cloud-init edit --user-data defaults; waifuctl node cordon n1",
        debian.display()
    ))?;
    site.run("waifuctl compose up -n web --insecure-registry REGISTRY --timeout 1h")?;
    let tasks = site.run("waifuctl task list --all -o json")?;
    assert!(tasks.contains("Packing the image"), "{tasks}");
    assert_eq!(site.page("http://192.0.2.1/")?, "page");
    assert_eq!(site.run("waifuctl list -o name")?, "web");
    let template = site.run("waifuctl template list -o json")?;
    assert!(template.contains("catalog:apps"), "{template}");
    site.run("waifuctl template add apps; waifuctl template refresh apps")?;
    assert_eq!(site.run("waifuctl template show apps -o json | jq length")?, "1");
    site.run("waifuctl delete web --now --yes").map(drop)
}
