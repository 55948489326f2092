//! The everyday commands, with one small web service.

use super::{Site, fetch};
use crate::guest::Guest;
use anyhow::Result;

const SECRET: &str = "correct-horse-battery";
const UP: &str = "cd shop; waifuctl compose up --insecure-registry REGISTRY --timeout 10m";
const PAGE: &str = "http://192.0.2.1:8080/";
const COMPOSE: &str = r#"services:
  web:
    image: REGISTRY/web
    command: [sh, -c, "echo serving; exec httpd -f -h /srv"]
    environment: {PASSWORD: "${PASSWORD}"}
    ports: ["${PORT}:80", "127.0.0.1:8090:80"]
    volumes: ["./site:/srv", /anonymous]
    healthcheck: {test: [CMD, test, "!", -e, /tmp/sick], interval: 15s, timeout: 5m, retries: 1, start_period: 5m, start_interval: 2s}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh apps runs it"]
async fn compose_file_runs_and_keeps_its_data() -> Result<()> {
    let mut site = Site::start(1, 2, &["web"]).await?;
    site.write("shop/compose.yaml", COMPOSE)?;
    site.write("shop/.env", &format!("PORT=8080\nPASSWORD={SECRET}\n"))?;
    site.write("shop/site/index.html", "first")?;
    site.write("shop/site/data", "from the laptop")?;
    let said = site.run(&format!("{UP} 2>&1"))?;
    assert!(said.contains("192.0.2.1:8080") && !said.contains(SECRET), "{said}");
    assert_eq!(site.page(PAGE)?, "first");
    assert!(!site.run("waifuctl net forward list")?.contains("8090"));

    commands_reach_the_service(&site)?;
    second_up_changes_nothing(&site)?;
    down_keeps_an_anonymous_volume(&site)?;
    secret_stays_in_the_guest(&mut site)?;
    unhealthy_service_is_shown(&site)?;
    export_and_apply_agree(&site)?;
    refused_file_leaves_nothing(&site)?;
    site.run("waifuctl delete shop --now --yes")?;
    one_image_needs_no_file(&site)
}

fn in_web(site: &Site, script: &str) -> Result<String> {
    site.run(&format!("cd shop; waifuctl compose exec web -- sh -ec '{script}'"))
}

fn commands_reach_the_service(site: &Site) -> Result<()> {
    let services = site.run("cd shop; waifuctl compose ps")?;
    assert!(services.contains("web") && services.contains("healthy"), "{services}");
    assert_eq!(site.run("waifuctl compose logs -n shop web")?, "web-1  | serving");
    let script = "echo written > /srv/data; echo kept > /anonymous/file; touch /same-container; echo $PASSWORD";
    assert_eq!(in_web(site, script)?, SECRET);
    Ok(())
}

fn second_up_changes_nothing(site: &Site) -> Result<()> {
    let said = site.run(&format!("{UP} 2>&1"))?;
    assert!(said.contains("nothing has changed"), "{said}");
    assert_eq!(in_web(site, "test -e /same-container; cat /srv/data")?, "written");
    Ok(())
}

fn down_keeps_an_anonymous_volume(site: &Site) -> Result<()> {
    site.run("cd shop; waifuctl compose down")?;
    assert!(site.page(PAGE).is_err());
    site.write("shop/site/index.html", "second")?;
    // With another port, the container is a new one.
    site.write("shop/.env", &format!("PORT=8081\nPASSWORD={SECRET}\n"))?;
    site.run(UP)?;
    assert_eq!(in_web(site, "test ! -e /same-container; cat /anonymous/file /srv/data")?, "kept\nwritten");
    assert_eq!(site.page("http://192.0.2.1:8081/")?, "second");
    let forwards = site.run("waifuctl net forward list")?;
    assert!(!forwards.contains("8080"), "{forwards}");
    Ok(())
}

fn secret_stays_in_the_guest(site: &mut Site) -> Result<()> {
    let metadata = "http://169.254.169.254/latest";
    // The guest has its name from that service.
    assert!(site.run("waifuctl exec shop -- hostname")?.starts_with("shop"));
    let script =
        format!("wget -qO- http://REGISTRY/v2/; timeout 10 wget -qO- {metadata}/meta-data/hostname || echo closed");
    assert_eq!(in_web(site, &script)?, "{}closed");

    let token = site.run("waifuctl token create --role viewer")?;
    let viewer = format!("curl --silent --insecure --oauth2-bearer {token} https://192.0.2.1:7443/api/v1");
    for (path, word) in [("vms/shop", "shop"), ("vms/shop/app", "healthy"), ("events", "shop")] {
        let answer = site.quietly(&format!("{viewer}/{path}"))?;
        assert!(answer.contains(word) && !answer.contains(SECRET), "{path}: {answer}");
    }
    let serial = Guest::named(&site.cluster, "shop")?.serial(&site.cluster);
    assert!(!serial.contains(SECRET) && !site.cluster.daemon(1).log().contains(SECRET));
    let stored =
        "find /var/lib/waifud -type f ! -path '*/volumes/*' ! -path '*/images/*' -exec grep -l \"$0\" {} + || true";
    assert!(site.cluster.host(1).exec("sh", ["-c", stored, "shop"])?.contains("state.db"));
    assert_eq!(site.cluster.host(1).exec("sh", ["-c", stored, SECRET])?, "");
    Ok(())
}

fn unhealthy_service_is_shown(site: &Site) -> Result<()> {
    in_web(site, "touch /tmp/sick")?;
    // Only the table for people has it.
    site.prints("script --quiet --command 'waifuctl list' /dev/null", "unhealthy")?;
    site.prints("waifuctl show shop", "web is unhealthy")?;
    in_web(site, "rm /tmp/sick")?;
    site.prints("waifuctl show shop", " healthy").map(drop)
}

fn export_and_apply_agree(site: &Site) -> Result<()> {
    let exported = site.run("waifuctl export shop --with-user-data | tee shop.yaml")?;
    assert!(exported.contains("${PORT}:80"), "{exported}");
    site.run("waifuctl apply -f shop.yaml --check")?;
    site.run("sed -i s/second/third/ shop.yaml; waifuctl apply -f shop.yaml --yes")?;
    assert_eq!(site.page("http://192.0.2.1:8081/")?, "third");
    Ok(())
}

fn refused_file_leaves_nothing(site: &Site) -> Result<()> {
    let objects = "waifuctl list -o name; waifuctl list --deleted -o name; waifuctl net forward list -o name";
    let before = site.run(objects)?;
    for (line, words) in
        [("devices: [/dev/ttyUSB0]", ["/dev/ttyUSB0", "waifuctl "]), ("ports: ['8081:80']", ["8081", "--at"])]
    {
        site.write("other/compose.yaml", &format!("services:\n  web:\n    image: REGISTRY/web\n    {line}\n"))?;
        site.fails("cd other; waifuctl compose up --insecure-registry REGISTRY", &words)?;
        assert_eq!(site.run(objects)?, before);
    }
    Ok(())
}

fn one_image_needs_no_file(site: &Site) -> Result<()> {
    let image = "--image REGISTRY/web --insecure-registry REGISTRY";
    site.run(&format!("waifuctl create -n wiki {image} -e WORD=hello -v data:/srv -p 8082:80"))?;
    site.run("waifuctl compose exec -n wiki web -- sh -c 'echo $WORD > /srv/index.html'")?;
    assert_eq!(site.run(&fetch("http://192.0.2.1:8082/"))?, "hello");
    site.run("waifuctl delete wiki --now --yes")?;
    let run = format!(
        "echo input | waifuctl run {image} --boot-timeout 15m -- sh -c 'cat; echo $VERSION; exit 42' || echo $?"
    );
    assert_eq!(site.run(&run)?, "input\n1\n42");
    assert_eq!(site.run("waifuctl list -o name")?, "");
    Ok(())
}
