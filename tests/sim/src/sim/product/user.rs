//! The user of a cluster: how commands are sent, and what their answers mean.

use super::{
    cluster::Cluster,
    faults::{Fault, SavedState},
    ledger::{Ledger, Promised},
};
use crate::sim::SimRng;
use anyhow::{Context as _, Result, bail};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use waifud_model::{
    command::Command,
    digest::{Blake3, Sha256},
    ids::VmId,
    size::ByteSize,
    template::{ImageFormat, Source, TemplateVersion},
    time::Timestamp,
};

pub(super) const TEMPLATES: [&str; 2] = ["t0", "t1"];

#[derive(Debug)]
pub(super) struct User {
    pub(super) cluster: Cluster,
    pub(super) rng: SimRng,
    pub(super) ledger: Ledger,
    /// Whether a fault has not been repaired. Commands may then be refused or take any time.
    pub(super) is_broken: bool,
    /// The fault that strikes when an alarm goes off.
    pub(super) armed: Option<Fault>,
    /// The VM of which the running command may delete something.
    pub(super) at_risk: Option<VmId>,
    pub(super) saved: Option<SavedState>,
    /// The last refusal, for the message if it was a wrong one.
    pub(super) refusal: Value,
}

/// What to do about a command that may or may not have been carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InDoubt {
    /// Send it again with the same key, after all faults are repaired.
    Repeat,
    /// The same. If its object is gone then, it was carried out.
    RepeatDeletion,
    /// Nothing: the next list shows what it has made.
    Leave,
}

impl User {
    pub(super) fn new(mut cluster: Cluster) -> Result<Self> {
        let (rng, (ledger, armed, at_risk, saved, refusal)) = (cluster.rng.fork(), Default::default());
        let mut user = Self { cluster, rng, ledger, is_broken: false, armed, at_risk, saved, refusal };
        TEMPLATES.into_iter().try_for_each(|name| user.add_template(name))?;
        let target = json!({ "access": { "location": "rest:http://nas.invalid/", "password": "correct horse" } });
        user.insist("PUT backup-targets/nas", &target)?;
        Ok(user)
    }

    pub(super) fn add_template(&mut self, name: &str) -> Result<()> {
        let version = Blake3::of(name.as_bytes());
        self.cluster.network.gossip.add_image(version);
        self.cluster.propose(Command::AddTemplateVersion(Box::new(TemplateVersion {
            template: name.parse()?,
            version,
            sha256: Sha256(version.0),
            size: ByteSize::bytes(512),
            virtual_size: ByteSize::bytes(512),
            format: ImageFormat::Raw,
            source: Source::Upload,
            origin: self.cluster.hosts[0].node.id,
            added_at: Timestamp(0),
            sha512: None,
            converted: None,
            reserved_until: None,
            only_for: None,
            system: Default::default(),
        })))
    }

    pub(super) fn vm(&mut self, id: VmId) -> Result<&mut Promised> {
        self.ledger.vms.get_mut(&id).with_context(|| format!("the ledger lacks VM {id}"))
    }

    /// Sends a request through any node that runs. A fault that is armed may strike meanwhile.
    fn call(&mut self, line: &str, body: &Value, key: u64) -> Result<(u16, Value)> {
        let Some(at) = self.rng.pick(&self.cluster.running()).copied() else { return Ok((0, Value::Null)) };
        let pending = self.cluster.send(at, line, body, key)?;
        self.cluster.wait_for(&pending);
        if self.strike()? {
            self.cluster.wait_for(&pending);
        }
        Ok(self.cluster.answer(pending))
    }

    /// None if the API cannot say it now.
    pub(super) fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<Option<T>> {
        match self.call(&format!("GET {path}"), &Value::Null, 0)? {
            (200, body) => Ok(Some(serde_json::from_value(body)?)),
            (_, problem) => {
                self.refusal = problem;
                Ok(None)
            }
        }
    }

    /// For a cluster without faults.
    pub(super) fn list<T: DeserializeOwned>(&mut self, path: &str) -> Result<T> {
        self.get(path)?.with_context(|| format!("GET {path} fails without a fault: {}", self.refusal))
    }

    /// Gives a command. Returns the answer if it was carried out; otherwise it must have changed nothing.
    pub(super) fn command(&mut self, line: &str, body: &Value, in_doubt: InDoubt) -> Result<Option<Value>> {
        let key = self.rng.number();
        self.cluster.trace.line(format_args!("{line} {}", body.to_string().replace(&self.files(), "")));
        for attempt in 0..4 {
            let (status, answer) = self.call(line, body, key)?;
            let said = answer.get("detail").or(answer.pointer("/vm/id")).or(answer.get("id")).or(answer.get("name"));
            self.cluster.trace.line(format_args!(
                "  {status} {}",
                said.and_then(Value::as_str).unwrap_or_default().replace(&self.files(), "")
            ));
            let is_refused = matches!(status, 400..429 | 507) || answer["code"] == "no_quorum";
            if (200..300).contains(&status) || (status == 404 && attempt > 0 && in_doubt == InDoubt::RepeatDeletion) {
                self.cluster.tally.writes += 1;
                return Ok(Some(answer));
            }
            self.refusal = answer;
            if is_refused || in_doubt == InDoubt::Leave {
                self.cluster.tally.refused += 1;
                return Ok(None);
            }
            self.cluster.tally.unanswered += 1;
            self.end_faults()?;
        }
        bail!("{line} fails again and again without a fault: {}", self.refusal)
    }

    /// Gives a command that must be carried out.
    pub(super) fn insist(&mut self, line: &str, body: &Value) -> Result<Value> {
        self.command(line, body, InDoubt::Repeat)?.with_context(|| format!("{line} is refused: {}", self.refusal))
    }

    /// The directory of all machines. Its name is another in each run, so it must not be in the trace.
    fn files(&self) -> String {
        self.cluster.hosts[0].dir.with_file_name("").display().to_string()
    }
}
