//! A guest on a converted image from the catalog, while the image behind the URL changes.

use super::support::{ctl, tiny};
use anyhow::Result;
use std::fs;
use waifud_model::digest::Blake3;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{Lab, WebServer, tiny_image},
};

#[tokio::test(flavor = "multi_thread")]
async fn guest_keeps_its_converted_version_until_it_is_recreated() -> Result<()> {
    let image = tiny_image()?;
    let settings = format!("{WITH_GUESTS}[images]\nallow_private_urls = true\ncopy_rate = '20M'\n");
    let cluster = &Cluster::start(Lab::new(2)?, &settings).await?;
    let server = WebServer::start(cluster.host(1))?;
    let release = |format: &str| -> Result<Blake3> {
        server.publish(&format!(
            "qemu-img convert -O {format} '{}' disk; zstd < disk > tiny; sha256sum tiny > SUMS",
            image.display()
        ))?;
        Ok(Blake3::of(&fs::read(server.root.join("tiny"))?))
    };
    let version = async || anyhow::Ok(cluster.client(1).vm(&"web-1".parse()?).await?.value.template.version);

    let first = release("vdi")?;
    ctl(cluster, 1, &["template", "catalog", "add", "tiny", "--url", &server.url("tiny"), "--sums", "SUMS"])?;
    ctl(cluster, 1, &["template", "add", "tiny"])?;
    let guest = tiny(cluster, "web-1", "n2", &[]).await?;

    let second = release("qcow2 -o cluster_size=32k")?;
    ctl(cluster, 1, &["template", "set", "tiny", "--keep", "1"])?;
    ctl(cluster, 1, &["template", "refresh"])?;
    assert_eq!((version().await?, guest.boots(cluster)), (first, 1));

    ctl(cluster, 1, &["reinit", "web-1", "--yes", "--no-wait"])?;
    wait("the next boot", async || (guest.boots(cluster) == 2).then_some(())).await?;
    assert_eq!(version().await?, second);

    ctl(cluster, 1, &["template", "delete", "--unused", "--yes"])?;
    // One file is the node's mark.
    let files = |node| Some(fs::read_dir(cluster.host(node).path("/var/lib/waifud/images")).ok()?.count() - 1);
    wait("the old image to go where no snapshot needs it", async || (files(1) == Some(2)).then_some(())).await?;
    assert_eq!(files(2), Some(4));
    let before_reinit = ctl(cluster, 1, &["snapshot", "list", "web-1", "-o", "name"])?;
    ctl(cluster, 1, &["snapshot", "delete", "web-1", before_reinit.trim(), "--yes"])?;
    wait("one image with its tree on each node", async || ([1, 2].map(files) == [Some(2); 2]).then_some(())).await?;
    guest.serves(cluster).await
}
