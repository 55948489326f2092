//! Runs a download under a claim, so that nodes which are asked for the same file download it once.

use super::{
    catalog::{location::file_name, public_url::public_url},
    holder::{self, POLL},
    locate::without_secrets,
    versions::{self, NewImage},
};
use crate::{
    Control,
    error::ControlError,
    ports::{ImportError, draw},
    propose::{self, Author, Done, version_of},
};
use std::{pin::pin, time::Duration};
use tokio::{sync::watch, time::sleep};
use waifud_model::{
    checksum::Checksum,
    command::Command,
    ids::TaskId,
    reject::Reject,
    template::{Claim, DownloadJob, Progress, Publication, Source, TemplateCommand, TemplateSettings, TemplateVersion},
};
use waifud_tasks::{Kind, Object, Task};

/// The image of a version that is younger than this may not be announced yet.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(30);

type Recorded = Done<TemplateVersion>;

/// Makes the job's file the newest version. Waits for another node's download for the same template.
pub(super) async fn run(control: &Control, author: &Author, job: &DownloadJob) -> Result<Recorded, ControlError> {
    loop {
        let present = holder::claim_for(control, &job.template).await?;
        if let Some(Known { version, is_done: true }) = known(control, job).await? {
            return Ok(Done::unchanged(&control.consensus, version));
        }
        if let Some(claim) = &present
            && !holder::is_abandoned(control, claim).await?
        {
            let id = claim.id;
            if claim.job.file == public(job).file && control.consensus.read(move |view| view.was_cancelled(id)).await? {
                return Err(ImportError::Cancelled.into());
            }
            continue;
        }
        if let Some(done) = attempt(control, author, job, present.map(|claim| claim.id)).await? {
            return Ok(done);
        }
        sleep(POLL).await;
    }
}

/// Claims a download, runs it and records it. `None` if another node has the claim, or has taken it over.
pub(super) async fn attempt(
    control: &Control,
    author: &Author,
    job: &DownloadJob,
    replaces: Option<TaskId>,
) -> Result<Option<Recorded>, ControlError> {
    let id = new_id(control);
    let claim = Claim { id, node: control.node, since: control.clock.now(), job: public(job), by: author.person() };
    let mut guard = ClaimGuard::new(control, id);
    let command = Command::Template(TemplateCommand::Claim { claim: Box::new(claim.clone()), replaces });
    if let Err(reject) = Author::node(control).try_propose(&control.consensus, command).await? {
        guard.has_ended = true;
        return if reject == Reject::ClaimChanged { Ok(None) } else { Err(ControlError::rejected(reject)) };
    }
    let task = begin(control, author, job, id);
    let done = work_on(control, author, job, &task, &claim, guard).await;
    if matches!(done, Ok(None)) {
        task.log("another node has taken the download over");
        return done;
    }
    task.finish(done)
}

async fn work_on(
    control: &Control,
    author: &Author,
    job: &DownloadJob,
    task: &Task,
    claim: &Claim,
    mut guard: ClaimGuard,
) -> Result<Option<Recorded>, ControlError> {
    control.consensus.linearize(crate::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let progress = watch::Sender::default();
    let version = tokio::select! {
        version = obtain(control, job, task, &progress) => Some(version?),
        ended = report(control, claim, &progress) => ended.map(|()| None)?,
    };
    let done = match version {
        Some(version) => match publish(control, author, job, Some(claim.id), version).await {
            Err(ControlError::Rejected { reject: Reject::ClaimChanged, .. }) => None,
            done => Some(done?),
        },
        None => None,
    };
    guard.has_ended = true;
    if done.is_some() || was_replaced(control, claim).await? {
        return Ok(done);
    }
    task.cancel();
    control.downloads.discard(&job.file).await;
    Err(ImportError::Cancelled.into())
}

/// Downloads the job's file without a claim, and passes it to `record`.
pub(super) async fn unclaimed<T, F: Future<Output = Result<T, ControlError>>>(
    control: &Control,
    author: &Author,
    job: &DownloadJob,
    record: impl FnOnce(NewImage) -> F,
) -> Result<T, ControlError> {
    let task = begin(control, author, job, new_id(control));
    task.finish(async { record(download(control, job, &task, &watch::Sender::default()).await?).await }.await)
}

fn new_id(control: &Control) -> TaskId {
    TaskId::from_random(u64::from_be_bytes(draw(control.random.as_ref())))
}

fn begin(control: &Control, author: &Author, job: &DownloadJob, id: TaskId) -> Task {
    let object = Object::Template(job.template.clone());
    control.tasks.begin_with_id(id, Kind::Download, object, public_url(&job.file.url), author.person())
}

async fn download(
    control: &Control,
    job: &DownloadJob,
    task: &Task,
    progress: &watch::Sender<Progress>,
) -> Result<NewImage, ControlError> {
    let url = &job.file.url;
    let mut reported = progress.subscribe();
    let mut image = pin!(task.cancellable(control.downloads.image(&job.file, progress)));
    let image = loop {
        tokio::select! {
            biased;
            Ok(()) = reported.changed() => {
                let Progress { done, total } = *reported.borrow();
                task.progress(done, total);
            }
            image = &mut image => break image,
        }
    };
    let image = image.map_err(|_| ImportError::Cancelled)?.map_err(without_secrets(url))?;
    Ok(NewImage {
        image,
        source: Source::Url(public_url(url)),
        file_name: file_name(url),
        system: job.system.clone(),
        only_for: None,
    })
}

/// Records the result of a job. If that fails, the node deletes the image later.
pub(super) async fn publish(
    control: &Control,
    author: &Author,
    job: &DownloadJob,
    claim: Option<TaskId>,
    version: TemplateVersion,
) -> Result<Recorded, ControlError> {
    let image = version.image();
    let publication = Publication {
        job: public(job),
        claim,
        version,
        keep: if job.upstream.is_some() { TemplateSettings::KEEP_REFRESHED } else { None },
    };
    let committed =
        author.propose(&control.consensus, Command::Template(TemplateCommand::Publish(Box::new(publication)))).await?;
    control.images.recorded(image).await;
    propose::expect(committed, version_of)
}

/// Ends a claim, unless it has ended.
pub(super) async fn release(control: &Control, id: TaskId) -> Result<(), ControlError> {
    Author::node(control)
        .try_propose(&control.consensus, Command::Template(TemplateCommand::Release(id)))
        .await
        .map(drop)
}

/// True if a claim that has ended was neither cancelled nor deleted with its template.
async fn was_replaced(control: &Control, claim: &Claim) -> Result<bool, ControlError> {
    let id = claim.id;
    let name = claim.job.template.clone();
    let read = control.consensus.read(move |view| {
        Ok(!view.was_cancelled(id)? && (view.claim(&name)?.is_some() || view.newest_version(&name)?.is_some()))
    });
    Ok(read.await?)
}

/// The job as it may be stored.
fn public(job: &DownloadJob) -> DownloadJob {
    let mut public = job.clone();
    public.file.url = public_url(&job.file.url);
    public.lacks_secret = public.file != job.file;
    public
}

async fn obtain(
    control: &Control,
    job: &DownloadJob,
    task: &Task,
    progress: &watch::Sender<Progress>,
) -> Result<TemplateVersion, ControlError> {
    match known(control, job).await? {
        Some(Known { version, .. }) => Ok(TemplateVersion { origin: control.node, ..version }),
        None => versions::describe(control, job.template.clone(), download(control, job, task, progress).await?).await,
    }
}

/// Publishes the progress for as long as this node has the claim.
async fn report(control: &Control, claim: &Claim, progress: &watch::Sender<Progress>) -> Result<(), ControlError> {
    while holder::is_present(control, claim).await? {
        control.downloads.report(claim.id, Some(*progress.borrow()));
        sleep(POLL).await;
    }
    Ok(())
}

/// A version that has the job's file, and whose image a live node has.
struct Known {
    version: TemplateVersion,
    /// True if recording the job would change nothing.
    is_done: bool,
}

async fn known(control: &Control, job: &DownloadJob) -> Result<Option<Known>, ControlError> {
    let name = job.template.clone();
    let (versions, follows) = control
        .consensus
        .read(move |view| Ok((view.template_versions(&name)?, view.template_settings(&name)?.follows)))
        .await?;
    let file = &job.file;
    let same = follows
        .as_ref()
        .filter(|last| last.url == file.url && last.validator.is_some() && last.validator == file.validator);
    let Some(checksum) = file.checksum.or(same.map(|last| Checksum::Sha256(last.sha256))) else { return Ok(None) };
    let Some((place, version)) = versions.into_iter().enumerate().find(|(_, version)| version.has(checksum)) else {
        return Ok(None);
    };
    let is_available =
        control.observed().has_image(version.image()) || control.clock.now().since(version.added_at) < ANNOUNCED_WITHIN;
    let is_followed =
        follows.map(|last| (last.upstream, last.sha256)) == job.upstream.clone().zip(Some(version.sha256));
    let is_done = place == 0 && is_followed && job.system.clone().without(&version.system).is_unknown();
    Ok(is_available.then_some(Known { version, is_done }))
}

/// Shows other nodes that this one works on a claim. Releases the claim if the download fails.
struct ClaimGuard {
    control: Control,
    id: TaskId,
    has_ended: bool,
}

impl ClaimGuard {
    fn new(control: &Control, id: TaskId) -> Self {
        control.downloads.report(id, Some(Progress::default()));
        Self { control: control.clone(), id, has_ended: false }
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        self.control.downloads.report(self.id, None);
        if !self.has_ended {
            let control = self.control.clone();
            let id = self.id;
            tokio::spawn(async move {
                if let Err(failure) = release(&control, id).await {
                    tracing::info!(%id, %failure, "could not release a download; a node will take it over");
                }
            });
        }
    }
}
