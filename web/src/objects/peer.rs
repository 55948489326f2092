//! Peers: machines that are not nodes but may reach the guests.

use super::{Found, Job, Result, Served, needed};
use crate::{app::App, auth::roles::Access};
use waifud_api::object::PeerSpec;
use waifud_model::{command::Command, mesh::NetPeer, scope::Scope};

impl Served for PeerSpec {
    const READS: Access = Access::ANYONE;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let found = |NetPeer { name, key, ip, .. }| Found::new(Self { name, key: Some(key) }).with("ip", Some(ip));
        Ok(app.consensus.read(|view| view.net_peers()).await?.into_iter().map(found).collect())
    }

    async fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> Result<()> {
        let (name, key) = (&self.name, needed("key", self.key.as_ref())?);
        job.notes.push(format!("its machine needs a new file: waifuctl net peer config {name}"));
        if let Some(old) = old {
            // The old one must stay if the key is refused.
            let tried = move |view: &waifud_consensus::state::View<'_>| view.try_peer_key(key);
            waifud_control::propose::dry_run(&job.app.consensus, &job.caller.scope, tried).await?;
            job.losses.push(format!("the present key of the peer {name} stops working, and it gets another address"));
            old.delete(job).await?;
            if job.dry_run {
                return Ok(());
            }
        }
        job.propose(Command::AddNetPeer { name: name.clone(), key }).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        job.propose(Command::RemoveNetPeer(self.name.clone())).await
    }
}
