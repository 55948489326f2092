//! The server behaves exactly as its OpenAPI document describes. Schemathesis, which knows only the document, tests this over HTTPS with
//! a token.

use super::support::{disk_image, https_ca, key, small, text};
use anyhow::{Context, Result};
use std::process::Command;
use waifud_api::token::ApiTokenCreate;
use waifud_model::token::Role;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS},
    lab::Lab,
};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lab/schemathesis.sh");

#[tokio::test(flavor = "multi_thread")]
async fn server_conforms_to_its_openapi_document() -> Result<()> {
    // Install the tool before the lab starts, because its hosts cannot reach a package index.
    let installed = Command::new(SCRIPT).arg("install").status()?;
    assert!(installed.success(), "schemathesis cannot be installed");
    let cluster = Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?;
    let dir = tempfile::tempdir()?;
    let image = disk_image(dir.path())?;
    assert!(cluster.waifuctl(1, &["template", "add", "disk", "--file", text(&image)])?.status.success());
    let client = cluster.client(1);
    // The examples in the document refer to this VM.
    client.create_vm(&small("web-1"), &key("k")).await?;
    let description = "all questions".to_owned();
    let token = ApiTokenCreate { description, ..ApiTokenCreate::new(Role::Admin) };
    let token = client.create_api_token(&token).await?.value.token;
    let (token_file, ca) = (dir.path().join("token"), dir.path().join("ca.pem"));
    std::fs::write(&token_file, token)?;
    std::fs::write(&ca, https_ca(&cluster).await?)?;
    let url = format!("https://{}:7443", cluster.host(1).address());
    let output = cluster.host(1).command(SCRIPT).args(["run", &url, text(&token_file), text(&ca)]).output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}\n{}", String::from_utf8_lossy(&output.stderr));
    // An unreadable document would produce no requests and no errors.
    let operations = tested_operations(&stdout).context("the tool does not report the number of operations")?;
    assert!(operations > 30, "{stdout}");
    Ok(())
}

/// The number of tested operations, from the tool's output.
fn tested_operations(output: &str) -> Option<usize> {
    let line = output.lines().find(|line| line.contains("Selected:"))?;
    line.split(['/', ' ']).find_map(|word| word.trim().parse().ok())
}
