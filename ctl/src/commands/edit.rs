//! `edit`: edits one VM's cloud-init data, in an editor or from files.

use crate::{
    complete, confirm,
    context::Context,
    documents::{DatasourceArg, ImdsArg, Sources, filled, is_stdin, ssh_keys},
    edit::{self, Target},
    exit::Failure,
    wait,
};
use std::path::{Path, PathBuf};
use waifud_api::{
    client::IdempotencyKey,
    cloud_init::{CloudInit, CloudInitQuery, CloudInitSaved},
    problem::ProblemCode,
    user_data::UserDataIn,
};
use waifud_model::{ids::Generation, name::VmName, vm::Desired};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl edit web-1
  waifuctl edit web-1 --file cloud-config.yaml --rerun
  waifuctl edit web-1 --ssh-key ~/.ssh/id_ed25519.pub --imds v2 --rerun
  waifuctl edit web-1 --file cloud-config.yaml --dry-run")]
pub(crate) struct Args {
    /// VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// File with the new user-data, passed on unchanged; - is stdin. An empty file removes the user-data. Without this and
    /// without any other document below, the current user-data opens in $VISUAL or $EDITOR
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Set a new instance-id: at the next boot cloud-init runs everything again, as on the first
    #[arg(long, conflicts_with = "keep")]
    rerun: bool,
    /// Keep the instance-id: only what cloud-init reads on every boot takes effect
    #[arg(long)]
    keep: bool,
    /// File with the new network-config; an empty one removes it
    #[arg(long, value_name = "FILE")]
    network_config: Option<PathBuf>,
    /// Store user-data and network-config even if they fail the checks
    #[arg(long)]
    pub(crate) unchecked: bool,
    /// File with OpenSSH public keys that replace the current ones; may be given several times
    #[arg(long, value_name = "FILE")]
    ssh_key: Vec<PathBuf>,
    /// Cloud platform to present to the guest
    #[arg(long, value_enum)]
    datasource: Option<DatasourceArg>,
    /// Which EC2 metadata requests to accept
    #[arg(long, value_enum)]
    imds: Option<ImdsArg>,
    /// Only check the changes
    #[arg(long)]
    dry_run: bool,
}

/// Whether cloud-init repeats the steps that it has completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloudInitRun {
    Keep,
    Rerun,
}

/// The editor's target: the user-data of a VM.
#[derive(Debug)]
struct VmUserData {
    name: VmName,
    cloud_init_run: Option<CloudInitRun>,
    dry_run: bool,
}

/// The changes given as options, which need no editor.
#[derive(Debug, Default)]
struct Changes {
    user_data: Option<Option<UserDataIn>>,
    network_config: Option<Option<UserDataIn>>,
    ssh_keys: Option<Vec<String>>,
    datasource: Option<DatasourceArg>,
    imds: Option<ImdsArg>,
}

impl Changes {
    fn read(args: &Args) -> Result<(Self, Sources), Failure> {
        let mut sources = Sources::default();
        let mut document =
            |field, path: &Option<PathBuf>| path.as_ref().map(|path| sources.read(field, path).map(filled)).transpose();
        let changes = Self {
            user_data: document("user_data", &args.file)?,
            network_config: document("network_config", &args.network_config)?,
            ssh_keys: if args.ssh_key.is_empty() { None } else { Some(ssh_keys(&args.ssh_key)?) },
            datasource: args.datasource,
            imds: args.imds,
        };
        Ok((changes, sources))
    }

    fn make(&self, documents: &mut CloudInit) {
        if let Some(user_data) = &self.user_data {
            documents.user_data.clone_from(user_data);
        }
        if let Some(network_config) = &self.network_config {
            documents.network_config.clone_from(network_config);
        }
        if let Some(keys) = &self.ssh_keys {
            documents.ssh_keys.clone_from(keys);
        }
        if let Some(datasource) = self.datasource {
            documents.datasource = datasource.into();
        }
        if let Some(imds) = self.imds {
            documents.imds = imds.into();
        }
    }
}

impl Args {
    /// Whether the options contain changes, so that no editor is needed.
    fn has_changes(&self) -> bool {
        self.file.is_some()
            || self.network_config.is_some()
            || !self.ssh_key.is_empty()
            || self.datasource.is_some()
            || self.imds.is_some()
    }

    const fn cloud_init_run(&self) -> Option<CloudInitRun> {
        match (self.keep, self.rerun) {
            (_, true) => Some(CloudInitRun::Rerun),
            (true, false) => Some(CloudInitRun::Keep),
            (false, false) => None,
        }
    }
}

impl Target for VmUserData {
    type Documents = CloudInit;

    fn what(&self) -> String {
        format!("user-data of {}", self.name)
    }

    fn stem(&self) -> String {
        self.name.to_string()
    }

    fn text<'a>(&self, documents: &'a CloudInit) -> Option<&'a UserDataIn> {
        documents.user_data.as_ref()
    }

    fn set_text(&self, documents: &mut CloudInit, text: Option<UserDataIn>) {
        documents.user_data = text;
    }

    async fn decide(&mut self, context: &Context, documents: &CloudInit, expect: Generation) -> Result<(), Failure> {
        if self.cloud_init_run.is_none() && !self.dry_run {
            let trial = CloudInitQuery { rerun: false, dry_run: true };
            let key = IdempotencyKey::random();
            let tried = context.client.set_cloud_init(&self.name, documents, trial, expect, &key).await;
            match tried.map_err(Failure::from) {
                // A concurrent change is handled when the document is saved.
                Err(failure) if !edit::has_code(&failure, ProblemCode::Stale) => return Err(failure),
                _ => self.cloud_init_run = Some(ask_cloud_init_run().await?),
            }
        }
        Ok(())
    }

    async fn read(&self, context: &Context) -> Result<(CloudInit, Generation), Failure> {
        Ok(context.value(context.client.cloud_init(&self.name).await?))
    }

    async fn save(
        &self,
        context: &Context,
        documents: &CloudInit,
        expect: Generation,
    ) -> Result<CloudInitSaved, Failure> {
        let query = CloudInitQuery { rerun: self.cloud_init_run == Some(CloudInitRun::Rerun), dry_run: self.dry_run };
        let key = IdempotencyKey::random();
        let change = context.client.set_cloud_init(&self.name, documents, query, expect, &key);
        Ok(context.value(wait::accepted(change).await?))
    }

    fn again(&self, path: &Path) -> String {
        let cloud_init_run = match self.cloud_init_run {
            Some(CloudInitRun::Keep) => " --keep",
            Some(CloudInitRun::Rerun) => " --rerun",
            None => "",
        };
        format!("waifuctl edit {} --file {}{cloud_init_run}", self.name, path.display())
    }
}

async fn ask_cloud_init_run() -> Result<CloudInitRun, Failure> {
    let explained = "keep   keep the instance-id: only what cloud-init reads on every boot takes effect
rerun  set a new instance-id: at the next boot cloud-init runs everything again
Keep or rerun? ";
    let mut question = explained;
    loop {
        match confirm::ask(question).await?.as_deref() {
            Some("k" | "keep") => return Ok(CloudInitRun::Keep),
            Some("r" | "rerun") => return Ok(CloudInitRun::Rerun),
            Some(_) => question = "Type keep or rerun: ",
            None => return Err(Failure::Usage("no answer: use --keep or --rerun".to_owned())),
        }
    }
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    let by_hand = !args.has_changes();
    if !context.terminal.can_ask() {
        if by_hand {
            return Err(Failure::Usage("there is no terminal for an editor: use --file".to_owned()));
        }
        if args.cloud_init_run().is_none() && !args.dry_run {
            let message = "choose whether cloud-init repeats completed steps: --keep or --rerun";
            return Err(Failure::Usage(message.to_owned()));
        }
    }
    let mut target =
        VmUserData { name: args.name.clone(), cloud_init_run: args.cloud_init_run(), dry_run: args.dry_run };
    let mut sources = Sources::default();
    let end = if by_hand {
        edit::by_hand(context, &mut target).await
    } else {
        let (changes, read) = Changes::read(args)?;
        sources = read;
        // --rerun is a change even if the documents stay the same.
        let always = args.rerun || args.dry_run;
        let end = edit::at_once(context, &mut target, |documents| changes.make(documents), always).await;
        end.map_err(|failure| piped(&target, args, &changes, sources.name_files(failure)))
    };
    let Some(saved) = end? else {
        context.hint(&format!("the cloud-config of {} is unchanged", args.name));
        return Ok(());
    };
    sources.warn(&context.progress, &saved.warnings);
    report(context, &target, &saved).await;
    if context.out.has_format() { context.out.whole(&saved, |_| String::new()) } else { Ok(()) }
}

/// Saves a document that came from stdin, because there is no other copy of it.
fn piped(target: &VmUserData, args: &Args, changes: &Changes, failure: Failure) -> Failure {
    match (&args.file, &changes.user_data) {
        (Some(path), Some(Some(text))) if is_stdin(path) => edit::keep(target, text, failure),
        _ => failure,
    }
}

/// Reports what was done, and when it takes effect.
async fn report(context: &Context, target: &VmUserData, saved: &CloudInitSaved) {
    let name = &target.name;
    if target.dry_run {
        context.progress.done(&format!("the cloud-config of {name} is valid"), "nothing was changed");
        return;
    }
    context.progress.done(&format!("the cloud-config of {name} is saved"), &format!("generation {}", saved.generation));
    let what = if target.cloud_init_run == Some(CloudInitRun::Rerun) {
        let id = saved.instance_id.as_deref().map(|id| format!(" (instance-id {id})")).unwrap_or_default();
        format!("cloud-init runs everything again at the next boot{id}")
    } else {
        "what cloud-init reads on every boot takes effect at the next boot".to_owned()
    };
    // Without an answer, the VM probably runs.
    let is_off = context.client.vm(name).await.is_ok_and(|answer| answer.value.desired == Desired::Stopped);
    context.hint(&format!("{what}:  waifuctl {} {name}", if is_off { "start" } else { "reboot" }));
    context.hint(&format!("to start from a new root disk, losing all data on it:  waifuctl reinit {name}"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        args: Args,
    }

    fn args(line: &str) -> Args {
        Only::try_parse_from(line.split(' ')).unwrap().args
    }

    #[test]
    fn only_given_documents_change() {
        let before = CloudInit {
            user_data: Some(UserDataIn::new(b"#cloud-config\n".to_vec()).unwrap()),
            ssh_keys: vec!["ssh-ed25519 AAAA me".to_owned()],
            ..CloudInit::default()
        };
        let mut after = before.clone();
        Changes::read(&args("edit web-1 --imds v2 --datasource openstack")).unwrap().0.make(&mut after);
        assert_eq!((after.imds.as_str(), after.datasource.as_str()), ("v2", "open_stack"));
        assert_eq!((&after.user_data, &after.ssh_keys), (&before.user_data, &before.ssh_keys));
        let empty = tempfile::NamedTempFile::new().unwrap();
        let line = format!("edit web-1 --file {}", empty.path().display());
        Changes::read(&args(&line)).unwrap().0.make(&mut after);
        assert_eq!(after.user_data, None);
    }

    #[test]
    fn editor_opens_without_other_changes() {
        assert!(!args("edit web-1").has_changes() && !args("edit web-1 --rerun --dry-run").has_changes());
        assert!(args("edit web-1 --imds v2").has_changes());
        assert!(Only::try_parse_from(["edit", "web-1", "--keep", "--rerun"]).is_err());
    }
}
