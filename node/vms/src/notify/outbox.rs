//! The messages that this node has yet to send. They are kept in a file too, but a full disk does not hold them up.

use super::{WAYS, Way, send};
use async_trait::async_trait;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::watch;
use waifud_api::time::Time;
use waifud_common::{
    clock::{Clock as _, SystemClock},
    files,
};
use waifud_consensus::Handle;
use waifud_control::ports::{Notice, Notifier};
use waifud_model::{alert::AlertChange, backup::Notify, side_files, time::Timestamp};
use waifud_tasks::{Next, Periodic};

const FIRST_RETRY: Duration = Duration::from_secs(10);
const LAST_RETRY: Duration = Duration::from_mins(2);
const KEPT_FOR: Duration = Duration::from_hours(24);

#[derive(Debug)]
pub struct Outbox {
    file: PathBuf,
    content: Mutex<Content>,
    /// Held while the file is written, so that the newest content is written last.
    saving: tokio::sync::Mutex<()>,
    posted: watch::Sender<()>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Content {
    /// Each message once for each way, oldest first.
    letters: Vec<Letter>,
    unrecorded: Vec<AlertChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Letter {
    way: Way,
    at: Timestamp,
    notice: Notice,
}

impl Outbox {
    pub fn open(file: PathBuf) -> Self {
        let content = side_files::OUTBOX.read_json_or_warn(&file);
        Self {
            file,
            content: Mutex::new(content.unwrap_or_default()),
            saving: Default::default(),
            posted: Default::default(),
        }
    }

    pub async fn add(&self, notice: Notice) {
        self.change(|content| content.add(notice)).await;
        self.posted.send_replace(());
    }

    async fn change(&self, change: impl FnOnce(&mut Content)) {
        change(&mut self.content.lock());
        let _saving = self.saving.lock().await;
        let file = self.file.clone();
        let content = self.content.lock().clone();
        let save = tokio::task::spawn_blocking(move || files::replace(&file, &serde_json::to_vec(&content)?));
        if let Err(error) = save.await.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(%error, "could not save the messages that are not sent yet");
        }
    }

    /// Sends each way's messages in their order, and tries again after a failure. Never returns.
    pub async fn deliver(self: Arc<Self>, consensus: Handle, periodic: Periodic) {
        let work =
            periodic.work("notifications", LAST_RETRY).retry_after(FIRST_RETRY).woken_by(self.posted.subscribe());
        let rounds = work.run(async move || {
            let settings = consensus.read(|view| view.notify()).await?;
            let results = futures::future::join_all(WAYS.map(|way| self.empty(&settings, way))).await;
            results.into_iter().collect::<Result<(), _>>()?;
            Ok(Next::WhenWoken)
        });
        rounds.await;
    }

    async fn empty(&self, settings: &Notify, way: Way) -> Result<(), String> {
        let first = || self.content.lock().letters.iter().find(|letter| letter.way == way).cloned();
        while let Some(letter) = first() {
            let mut notice = letter.notice.clone();
            if SystemClock.now().since(letter.at) > FIRST_RETRY {
                notice.body +=
                    &format!("\n\nThis message is late, and may be outdated. It is from {}.", Time(letter.at));
            }
            if let Err(error) = send(settings, way, notice).await {
                if SystemClock.now().since(letter.at) < KEPT_FOR {
                    return Err(error);
                }
                tracing::warn!(error, subject = letter.notice.subject, "gave up a message after a day");
            }
            self.change(|content| content.letters.retain(|other| *other != letter)).await;
        }
        Ok(())
    }
}

impl Content {
    fn add(&mut self, notice: Notice) {
        self.letters.extend(WAYS.map(|way| Letter { way, at: SystemClock.now(), notice: notice.clone() }));
    }
}

#[async_trait]
impl Notifier for Outbox {
    fn unrecorded(&self) -> Vec<AlertChange> {
        self.content.lock().unrecorded.clone()
    }

    async fn post(&self, notices: Vec<Notice>, unrecorded: Vec<AlertChange>) {
        let change = |content: &mut Content| {
            notices.into_iter().for_each(|notice| content.add(notice));
            content.unrecorded = unrecorded;
        };
        self.change(change).await;
        self.posted.send_replace(());
    }
}
