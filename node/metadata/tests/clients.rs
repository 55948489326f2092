//! Clients that others wrote for EC2 find a VM's documents: botocore, which derives the region from the zone, and the
//! package ec2-metadata. They come from PyPI and ask this service on the loopback interface.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, helpers included")]

use async_trait::async_trait;
use axum::Extension;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
    process::Command,
    sync::Arc,
};
use tokio::net::TcpListener;
use waifud_cloudinit::{Documents, Instance};
use waifud_metadata::{
    serve::{GUEST_RATE, Guests, GuestsError, Service, Tokens, router},
    stack::Peer,
};
use waifud_model::{
    cloud_init::{CloudDefaults, CloudInit, UserData},
    ids::VmId,
    labels::Labels,
    name::{NodeName, TemplateName, VmName},
    node::Arch,
    size::ByteSize,
    time::Timestamp,
    vm::Mac,
};

const GUEST: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
const PACKAGES: [&str; 2] = ["botocore==1.45.7", "ec2-metadata==3.0.0"];

struct One(Arc<Documents>);

#[async_trait]
impl Guests for One {
    async fn by_address(&self, address: Ipv4Addr) -> Result<Option<Arc<Documents>>, GuestsError> {
        Ok((address == GUEST).then(|| self.0.clone()))
    }

    fn asked(&self, _: Ipv4Addr) {}

    async fn cloud_init_done(&self, _: &Documents) -> Result<(), GuestsError> {
        Ok(())
    }
}

fn documents() -> Documents {
    let labels = [("app", "web"), ("example.com/role", "front end")];
    Documents::render(&Instance {
        guest_id: None,
        cards: Default::default(),
        id: VmId::from_random([2; 16]),
        instance: 1,
        name: VmName::new("web-1").unwrap(),
        ip: GUEST,
        subnet: "10.77.0.0/24".parse().unwrap(),
        gateway: Ipv4Addr::new(10, 77, 0, 1),
        mac: Mac::of(GUEST),
        dns: Vec::new(),
        mtu: 1420,
        arch: Arch::X86_64,
        cpus: 1,
        memory: ByteSize::gib(1),
        cloud_init: CloudInit {
            user_data: Some(UserData::new(b"#!/bin/sh\n".to_vec()).unwrap()),
            ssh_keys: vec!["ssh-ed25519 AAAA alice".to_owned()],
            ..CloudInit::default()
        },
        defaults: CloudDefaults::default(),
        node: NodeName::new("n1").unwrap(),
        template: TemplateName::new("debian-12").unwrap(),
        created_at: Timestamp(0),
        labels: Labels::try_from(BTreeMap::from(labels.map(|(key, value)| (key.to_owned(), value.to_owned()))))
            .unwrap(),
    })
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// A Python with the clients, which is installed once.
fn python() -> PathBuf {
    let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(PACKAGES.join("+"));
    let installed = directory.join("installed");
    if !installed.exists() {
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&directory));
        let mut pip = Command::new(directory.join("bin/pip"));
        run(pip.args(["install", "--quiet", "--disable-pip-version-check"]).args(PACKAGES));
        std::fs::write(installed, "").unwrap();
    }
    directory.join("bin/python")
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_for_ec2_find_everything() {
    let service = Service::new(Arc::new(One(Arc::new(documents()))), Tokens::new(b"secret"), GUEST_RATE);
    let router = router(service).layer(Extension(Peer(SocketAddrV4::new(GUEST, 4000))));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = tokio::spawn(async move { axum::serve(listener, router).await });

    let clients = tokio::task::spawn_blocking(move || {
        let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients.py");
        // Without the environment, which may name a proxy or another region.
        run(Command::new(python()).env_clear().args([program, &url]))
    });
    let found: Value = serde_json::from_str(&clients.await.unwrap()).unwrap();
    server.abort();
    let expected = json!({
        "botocore's region": "waifu",
        "region": "waifu",
        "zone": "waifua",
        "domain": "waifu.internal",
        "partition": "aws",
        "tags": {"app": "web", "example.com/role": "front end"},
        "user-data": "#!/bin/sh\n",
        "keys": ["ssh-ed25519 AAAA alice"],
        "addresses": ["10.77.0.2"],
        "groups": ["sg-00000000000000001"],
    });
    assert_eq!(found, expected);
}
