//! `backup verify`, `backup screen` and `backup copy`: checks of backups, and their copies in a second target.

use super::{
    super::{
        download,
        selection::{Selection, VmWord},
    },
    choice::Choice,
    end,
};
use crate::{
    complete,
    context::Context,
    exit::Failure,
    time::{clock, parse_span, short_span},
    views::backup::label,
    wait,
};
use futures::stream;
use std::{collections::BTreeSet, path::Path, str::FromStr, time::Duration};
use waifud_api::{
    backup::{Backup, BackupCopyQuery, BackupsQuery, VerifyQuery},
    exit::Exit,
};
use waifud_model::{
    backup::{BOOTS_WITHIN, short_id},
    labels::Label,
    name::{NameError, NodeName, TargetName},
};

/// The arguments that select backups.
#[derive(Debug, clap::Args)]
struct Backups {
    /// The backups: VM, VM@WHEN, or ids; * stands for any characters: 'web-*'
    #[arg(required_unless_present_any = ["label", "all"], value_name = "VM[@WHEN]", add = complete::vms())]
    backups: Vec<Word>,
    /// Only VMs with this label; without a name, all of them
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// The newest backup of each VM
    #[arg(long, conflicts_with_all = ["backups", "label"])]
    all: bool,
    /// Choose only among the backups in this target
    #[arg(long, value_name = "NAME")]
    target: Option<TargetName>,
}

/// A name, a pattern or an id, and what follows it from the `@` on.
#[derive(Debug, Clone)]
struct Word {
    vm: String,
    when: String,
}

impl FromStr for Word {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (vm, when) = text.split_at(text.find('@').unwrap_or(text.len()));
        if text.parse::<Choice>().is_err() {
            vm.parse::<VmWord>()?;
        }
        Ok(Self { vm: vm.to_owned(), when: when.to_owned() })
    }
}

impl Backups {
    /// Does `work` for each backup, even if it fails for some.
    async fn each(
        self,
        context: &Context,
        mut work: impl AsyncFnMut(Backup) -> Result<(), Failure>,
    ) -> Result<Vec<Exit>, Failure> {
        let Self { mut backups, label, target, .. } = self;
        if backups.is_empty() {
            backups.push(Word { vm: "*".to_owned(), when: String::new() });
        }
        let (mut choices, mut ends) = (Vec::new(), Vec::new());
        for Word { vm, when } in backups {
            if label.is_empty() && !vm.contains('*') {
                choices.push(vm + &when);
                continue;
            }
            let word = vm.parse().map_err(Failure::Usage)?;
            let selected = Selection::new(vec![word], label.clone(), false).find(context).await?;
            selected.announce(context);
            choices.extend(selected.names.iter().map(|name| format!("{name}{when}")));
            ends.extend(selected.ends);
        }
        let mut all = context.value(context.client.backups(&BackupsQuery::default()).await?);
        if let Some(target) = target {
            all.retain(|backup| backup.target == target);
            if all.is_empty() {
                return Err(Failure::ended(
                    Exit::NotFound,
                    format!("there is no backup in {target}"),
                    "waifuctl backup target list",
                ));
            }
        }
        let count = choices.len() + ends.len();
        let mut seen = BTreeSet::new();
        for text in choices {
            let choice: Choice = text.parse().map_err(|error: NameError| Failure::Usage(error.to_string()))?;
            let done = match choice.find_in(context, &all) {
                Ok(backup) if !seen.insert(backup.id) => continue,
                Ok(backup) => work(backup).await,
                Err(failure) => Err(failure),
            };
            ends.push(end(context, done, count)?);
        }
        Ok(ends)
    }
}

/// The arguments of `backup verify`.
#[derive(Debug, clap::Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    backups: Backups,
    /// Restore it for a test, and boot it without network until its agent answers or its console asks for a login
    #[arg(long)]
    boot: bool,
    /// Wait for this text on the serial console instead
    #[arg(long, value_name = "TEXT", requires = "boot")]
    expect: Option<String>,
    /// How long the guest may take before the test fails [default: 15m]
    #[arg(long, value_name = "TIME", value_parser = parse_span, requires = "boot")]
    within: Option<Duration>,
    /// The node that does it
    #[arg(short = 'N', long, add = complete::nodes())]
    node: Option<NodeName>,
}

pub(super) async fn verify(
    context: &Context,
    Verify { backups, boot, expect, within, node }: Verify,
) -> Result<(), Failure> {
    let seconds = within.map(|within| u32::try_from(within.as_secs()).unwrap_or(u32::MAX));
    let query = VerifyQuery { boot, expect, within: seconds, node };
    let check = async |backup: Backup| {
        let name = label(&backup);
        let limit = short_span(within.unwrap_or(BOOTS_WITHIN));
        let doing = if boot {
            format!("restoring {name}, and booting it for at most {limit}")
        } else {
            format!("checking {name}")
        };
        let phase = context.progress.transfer(&doing);
        let object = format!("backup/{}", backup.short_id());
        let checked =
            wait::with_progress(context, &phase, &object, context.client.verify_backup(backup.id, &query)).await;
        if boot && checked.as_ref().is_err_and(|failure| failure.exit() == Exit::Failed) {
            hint_at_screen(context, &backup).await;
        }
        checked?;
        phase.done(&format!("{name} is intact"), if boot { "its guest has booted" } else { "all its data was read" });
        Ok(())
    };
    wait::ended(&backups.each(context, check).await?)
}

/// Says how to get the picture, if the backup has a new one.
async fn hint_at_screen(context: &Context, before: &Backup) {
    let Ok(all) = context.client.backups(&BackupsQuery { vm: before.vm.clone() }).await else { return };
    let now = all.value.into_iter().find(|backup| backup.id == before.id && backup.boot_test != before.boot_test);
    if let Some(test) = now.and_then(|backup| backup.boot_test).filter(|test| test.screen_on.is_some()) {
        context.hint(&format!("to see its screen:  {}", test.remedy()));
    }
}

/// `word` is a VM, or the backup of a test, which may have expired.
pub(super) async fn screen(context: &Context, word: &str, local: &Path) -> Result<(), Failure> {
    let all = context.value(context.client.backup_status().await?);
    let shown = all.into_iter().find_map(|status| {
        let is_named = status.vm.is_some_and(|vm| vm.as_str() == word);
        status.boot_test.filter(|test| is_named || short_id(test.backup) == word)
    });
    let (id, test) = match shown {
        Some(test) => (test.backup, Some(test)),
        None => {
            let choice: Choice = word.parse().map_err(|error: NameError| Failure::Usage(error.to_string()))?;
            choice.find(context).await.map(|backup| (backup.id, backup.boot_test))?
        }
    };
    test.iter().for_each(|test| context.hint(&format!("{}: {test}", clock(test.at))));
    let picture = context.value(context.client.backup_screen(id).await?);
    let parts = stream::try_unfold(picture, async |mut picture| Ok(picture.next().await?.map(|part| (part, picture))));
    download::save(context, parts, ("the picture", None), &format!("{}.png", short_id(id)), local).await
}

/// The arguments of `backup copy`.
#[derive(Debug, clap::Args)]
pub(crate) struct Copying {
    #[command(flatten)]
    backups: Backups,
    /// The target that gets the copies
    #[arg(long, value_name = "TARGET")]
    to: TargetName,
    /// The node that does it [default: the one that answers]
    #[arg(short = 'N', long, add = complete::nodes())]
    node: Option<NodeName>,
}

pub(super) async fn copy(context: &Context, Copying { backups, to, node }: Copying) -> Result<(), Failure> {
    let query = BackupCopyQuery { to, node };
    let before = context.value(context.client.backups(&BackupsQuery::default()).await?);
    let before: BTreeSet<_> = before.into_iter().map(|backup| backup.id).collect();
    let mut copies = Vec::new();
    let send = async |backup: Backup| {
        let phase = context.progress.transfer(&format!("copying {}", label(&backup)));
        let object = format!("backup/{}", backup.short_id());
        let copy = wait::with_progress(context, &phase, &object, context.client.copy_backup(backup.id, &query)).await?;
        let id = copy.short_id();
        let detail = match before.contains(&copy.id) {
            true if copy.scheduled => {
                format!("it was there already, and will expire unless: waifuctl backup keep {id}")
            }
            true => "it was there already".to_owned(),
            false => format!("{} sent", copy.added),
        };
        phase.done(&format!("{} is {id} in {}", label(&backup), copy.target), &detail);
        copies.push(copy);
        Ok(())
    };
    let ends = backups.each(context, send).await?;
    if context.out.is_for_programs() {
        context.out.list(&copies)?;
    }
    wait::ended(&ends)
}
