//! Reaches people by webhook, ntfy and mail, and calls the heartbeat. None of this needs a quorum, except the heartbeat.

mod outbox;

pub use outbox::Outbox;

use serde::{Deserialize, Serialize};
use std::time::Duration;
use waifud_backup::notify::{self, Message, NotifyError};
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
};
use waifud_consensus::{Handle, Proposal, Role};
use waifud_control::ports::Notice;
use waifud_model::{
    alert::{Alert, AlertChange},
    backup::{BackupCommand, Mail, Notify},
    command::{Actor, Command, Origin, RequestKey},
    digest::Blake3,
    ids::NodeId,
};
use waifud_tasks::{Next, Periodic, RoundError};

const HEARTBEAT_EVERY: Duration = Duration::from_mins(1);
/// A node without a quorum must not take long to stop.
const FAREWELL_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Way {
    Webhook,
    Ntfy,
    Mail,
}

const WAYS: [Way; 3] = [Way::Webhook, Way::Ntfy, Way::Mail];

/// Checks the settings without sending anything.
pub fn check(settings: &Notify) -> Result<(), String> {
    let urls = [&settings.webhook, &settings.ntfy, &settings.heartbeat].into_iter().flatten();
    let mail = settings.mail.as_ref().map(|Mail { server, from, to }| notify::check_mail(server, from, to));
    urls.map(|url| notify::check_webhook(url))
        .chain(mail)
        .try_for_each(|checked| checked.map_err(|error| chain(&error)))
}

async fn blocking(call: impl FnOnce() -> Result<(), NotifyError> + Send + 'static) -> Result<(), String> {
    tokio::task::spawn_blocking(call).await.map_err(|error| error.to_string())?.map_err(|error| chain(&error))
}

/// Succeeds at once if this way is not set up.
async fn send(settings: &Notify, way: Way, notice: Notice) -> Result<(), String> {
    let settings = settings.clone();
    let named =
        settings.name.as_ref().zip(notice.subject.strip_prefix("waifud:")).map(|(name, rest)| format!("{name}:{rest}"));
    let message = Message { subject: named.unwrap_or(notice.subject), body: notice.body, fields: notice.fields };
    let send = move || match way {
        Way::Webhook => settings.webhook.map(|url| notify::webhook(&url, &message)),
        Way::Ntfy => settings.ntfy.map(|url| notify::ntfy(&url, &message)),
        Way::Mail => settings.mail.map(|Mail { server, from, to }| notify::mail(&server, &from, &to, &message)),
    };
    blocking(move || send().unwrap_or(Ok(()))).await
}

async fn beat(url: Option<String>) -> Result<(), String> {
    let Some(url) = url else { return Ok(()) };
    blocking(move || notify::heartbeat(&url)).await
}

/// Tries each way once, even if one fails.
pub async fn test(settings: Notify) -> Result<(), String> {
    let subject = "waifud: a test".to_owned();
    let body = "Alerts arrive like this message.".to_owned();
    let notice = Notice { subject, body, fields: serde_json::json!({ "event": "test" }) };
    let mut results = futures::future::join_all(WAYS.map(|way| send(&settings, way, notice.clone()))).await;
    results.push(beat(settings.heartbeat.clone()).await);
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

/// The leader calls the heartbeat, so that its silence shows a cluster that is off or has no quorum. Never returns.
pub async fn maintain_heartbeat(consensus: Handle, periodic: Periodic) {
    let work = periodic.work("heartbeat", HEARTBEAT_EVERY).retry_after(HEARTBEAT_EVERY / 6).run(async move || {
        let status = consensus.status().borrow().clone();
        if status.role == Role::Leader && status.is_led {
            beat(consensus.read(|view| view.notify()).await?.heartbeat).await?;
        }
        Ok(Next::Interval)
    });
    work.await;
}

/// Records that this node is stopped on purpose, so that no alert reports it as down while no VM should run on it.
pub async fn take_leave(consensus: &Handle, me: NodeId) -> Result<(), RoundError> {
    if !consensus.read(|view| view.notify()).await?.reaches_anyone() {
        return Ok(());
    }
    let key = format!("off/{}", rand::random::<u64>());
    let request = RequestKey { body: Blake3::of(key.as_bytes()), key, origin: Origin::Internal };
    let command =
        Command::Backup(BackupCommand::ChangeAlerts(vec![AlertChange::Open(Alert::off(me, SystemClock.now()))]));
    let proposal = Proposal { request, actor: Actor::Node(me), command, request_id: None };
    Ok(tokio::time::timeout(FAREWELL_WITHIN, consensus.propose(proposal)).await?.map(drop)?)
}
