//! Runs a download under a claim, so that nodes which are asked for the same file download it once.

use super::{
    holder::{self, POLL},
    locate::without_secrets,
};
use crate::{
    app::App,
    catalog::{location::file_name, public_url::public_url},
    ops::{
        Author, Done, propose,
        template_add::{self, NewImage},
        template_change::version_of,
    },
    ports::{ImportError, draw},
    problem::Failure,
};
use std::{num::NonZeroU32, pin::pin, time::Duration};
use tokio::{sync::watch, time::sleep};
use waifud_model::{
    checksum::Checksum,
    command::Command,
    ids::TaskId,
    reject::Reject,
    template::{Claim, DownloadJob, Progress, Publication, Source, TemplateCommand, TemplateVersion},
};
use waifud_tasks::{Kind, Object, Task};

/// How many versions a new template keeps if it is refreshed: enough to go back from a bad one.
const KEEP: Option<NonZeroU32> = NonZeroU32::new(3);
/// The image of a version that is younger than this may not be announced yet.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(30);

type Recorded = Done<TemplateVersion>;

/// Makes the job's file the newest version. Waits for another node's download for the same template.
pub(super) async fn run(app: &App, author: &Author, job: &DownloadJob) -> Result<Recorded, Failure> {
    loop {
        let present = holder::claim_for(app, &job.template).await?;
        if let Some(Known { version, is_done: true }) = known(app, job).await? {
            return Ok(Done::unchanged(&app.consensus, version));
        }
        if let Some(claim) = &present
            && !holder::is_abandoned(app, claim).await?
        {
            let id = claim.id;
            if claim.job.file == public(job).file && app.consensus.read(move |view| view.was_cancelled(id)).await? {
                return Err(ImportError::Cancelled.into());
            }
            continue;
        }
        if let Some(done) = attempt(app, author, job, present.map(|claim| claim.id)).await? {
            return Ok(done);
        }
        sleep(POLL).await;
    }
}

/// Claims a download, runs it and records it. `None` if another node has the claim, or has taken it over.
pub(super) async fn attempt(
    app: &App,
    author: &Author,
    job: &DownloadJob,
    replaces: Option<TaskId>,
) -> Result<Option<Recorded>, Failure> {
    let id = new_id(app);
    let claim = Claim { id, node: app.node, since: app.clock.now(), job: public(job), by: author.person() };
    let mut guard = ClaimGuard::new(app, id);
    let command = Command::Template(TemplateCommand::Claim { claim: Box::new(claim.clone()), replaces });
    if let Err(reject) = Author::node(app).try_propose(&app.consensus, command).await? {
        guard.has_ended = true;
        return if reject == Reject::ClaimChanged { Ok(None) } else { Err(Failure::rejected(reject)) };
    }
    let task = begin(app, author, job, id);
    let done = work_on(app, author, job, &task, &claim, guard).await;
    if matches!(done, Ok(None)) {
        task.log("another node has taken the download over");
        return done;
    }
    propose::as_task(&task, async { done }).await
}

async fn work_on(
    app: &App,
    author: &Author,
    job: &DownloadJob,
    task: &Task,
    claim: &Claim,
    mut guard: ClaimGuard,
) -> Result<Option<Recorded>, Failure> {
    app.consensus.linearize(crate::LINEARIZE_WITHIN).await.map_err(Failure::Linearize)?;
    let progress = watch::Sender::default();
    let version = tokio::select! {
        version = obtain(app, job, task, &progress) => Some(version?),
        ended = report(app, claim, &progress) => ended.map(|()| None)?,
    };
    let done = match version {
        Some(version) => match publish(app, author, job, Some(claim.id), version).await {
            Err(Failure::Rejected { reject: Reject::ClaimChanged, .. }) => None,
            done => Some(done?),
        },
        None => None,
    };
    guard.has_ended = true;
    if done.is_some() || was_taken_over(app, claim).await? {
        return Ok(done);
    }
    task.cancel();
    app.downloads.discard(&job.file).await;
    Err(ImportError::Cancelled.into())
}

/// Downloads the job's file without a claim, and passes it to `record`.
pub(super) async fn unclaimed<T, F: Future<Output = Result<T, Failure>>>(
    app: &App,
    author: &Author,
    job: &DownloadJob,
    record: impl FnOnce(NewImage) -> F,
) -> Result<T, Failure> {
    let task = begin(app, author, job, new_id(app));
    propose::as_task(&task, async { record(download(app, job, &task, &watch::Sender::default()).await?).await }).await
}

fn new_id(app: &App) -> TaskId {
    TaskId::from_random(u64::from_be_bytes(draw(app.random.as_ref())))
}

fn begin(app: &App, author: &Author, job: &DownloadJob, id: TaskId) -> Task {
    let object = Object::Template(job.template.clone());
    app.tasks.begin_with_id(id, Kind::Download, object, public_url(&job.file.url), author.person())
}

async fn download(
    app: &App,
    job: &DownloadJob,
    task: &Task,
    progress: &watch::Sender<Progress>,
) -> Result<NewImage, Failure> {
    let url = &job.file.url;
    let mut reported = progress.subscribe();
    let mut image = pin!(task.cancellable(app.downloads.image(&job.file, progress)));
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
    Ok(NewImage { image, source: Source::Url(public_url(url)), file_name: file_name(url), system: job.system.clone() })
}

/// Records the result of a job. If that fails, the node deletes the image later.
pub(super) async fn publish(
    app: &App,
    author: &Author,
    job: &DownloadJob,
    claim: Option<TaskId>,
    version: TemplateVersion,
) -> Result<Recorded, Failure> {
    let image = version.image();
    let publication = Publication { job: public(job), claim, version, keep: KEEP.filter(|_| job.upstream.is_some()) };
    let committed =
        author.propose(&app.consensus, Command::Template(TemplateCommand::Publish(Box::new(publication)))).await?;
    app.images.recorded(image).await;
    propose::expect(committed, version_of)
}

/// Ends a claim, unless it has ended.
pub(super) async fn release(app: &App, id: TaskId) -> Result<(), Failure> {
    Author::node(app).try_propose(&app.consensus, Command::Template(TemplateCommand::Release(id))).await.map(drop)
}

/// True if a claim that has ended was neither cancelled nor deleted with its template.
async fn was_taken_over(app: &App, claim: &Claim) -> Result<bool, Failure> {
    let (id, name) = (claim.id, claim.job.template.clone());
    let read = app.consensus.read(move |view| {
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
    app: &App,
    job: &DownloadJob,
    task: &Task,
    progress: &watch::Sender<Progress>,
) -> Result<TemplateVersion, Failure> {
    match known(app, job).await? {
        Some(Known { version, .. }) => Ok(TemplateVersion { origin: app.node, ..version }),
        None => template_add::describe(app, job.template.clone(), download(app, job, task, progress).await?).await,
    }
}

/// Publishes the progress for as long as this node has the claim.
async fn report(app: &App, claim: &Claim, progress: &watch::Sender<Progress>) -> Result<(), Failure> {
    while holder::is_present(app, claim).await? {
        app.downloads.report(claim.id, Some(*progress.borrow()));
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

async fn known(app: &App, job: &DownloadJob) -> Result<Option<Known>, Failure> {
    let name = job.template.clone();
    let (versions, follows) = app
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
        app.observed().has_image(version.image()) || app.clock.now().since(version.added_at) < ANNOUNCED_WITHIN;
    let is_followed =
        follows.map(|last| (last.upstream, last.sha256)) == job.upstream.clone().zip(Some(version.sha256));
    let is_done = place == 0 && is_followed && job.system.clone().without(&version.system).is_unknown();
    Ok(is_available.then_some(Known { version, is_done }))
}

/// Shows other nodes that this one works on a claim. Releases the claim if the download fails.
struct ClaimGuard {
    app: App,
    id: TaskId,
    has_ended: bool,
}

impl ClaimGuard {
    fn new(app: &App, id: TaskId) -> Self {
        app.downloads.report(id, Some(Progress::default()));
        Self { app: app.clone(), id, has_ended: false }
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        self.app.downloads.report(self.id, None);
        if !self.has_ended {
            let (app, id) = (self.app.clone(), self.id);
            waifud_tasks::spawn(async move {
                if let Err(failure) = release(&app, id).await {
                    tracing::info!(%id, %failure, "could not release a download; a node will take it over");
                }
            });
        }
    }
}
