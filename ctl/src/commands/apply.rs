//! `apply`: brings the cluster to the state that files describe.

use crate::{
    apply::{
        plan::{Action, Effect},
        read, run, show,
        survey::{self, Options},
    },
    confirm,
    context::Context,
    exit::Failure,
    output, wait,
};
use std::path::PathBuf;
use waifud_api::exit::Exit;
use waifud_model::{labels::Label, name::TargetName};

/// More skipped files than this are only counted.
const LISTED: usize = 10;

/// A plan of more documents than this shows that it is at work.
const MANY: usize = 100;

#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl apply -f web.yaml --dry-run
  waifuctl apply -f cluster/
  waifuctl apply -f cluster/ --exact --check
  waifuctl apply -f shop/ --exact -l app=shop
  waifuctl apply -f cluster/ --disks-from nas --take-over
  waifuctl export --all | waifuctl apply -f -",
    after_help = "A file describes VMs, apps, templates, forwards, rules, backups, alerts and all other settings:

  kind: vm
  name: web-1
  template: debian-12
  cpus: 2
  memory: 4G
  disks: {data: 20G}
  labels: {app: shop}
  user_data:
    packages: [nginx]

For an app, write compose: DIRECTORY in place of the template.

Fields that a document leaves out are not changed; a new VM gets the defaults. All kinds and fields: waifuctl apply --schema"
)]
#[command(group = clap::ArgGroup::new("removal").args(["prune", "exact"]))]
pub(crate) struct Args {
    /// File, directory with .yaml, .yml and .toml files, or - for stdin; may be given several times
    #[arg(short, long, value_name = "FILE", required_unless_present = "schema")]
    file: Vec<PathBuf>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// The same, with the exit status 7 if anything differs
    #[arg(long, conflicts_with = "dry_run")]
    check: bool,
    /// Also delete what no file has, of each kind that they mention, and return missing fields to their defaults
    #[arg(long)]
    exact: bool,
    /// Delete what no file has: other rules and forwards for the targets of the files' own, and VMs with the label given with -l
    #[arg(long)]
    prune: bool,
    /// Label of what --exact or --prune may delete; if given several times, it must have all of them
    #[arg(short, long, value_name = "KEY=VALUE", requires = "removal")]
    label: Vec<Label>,
    /// Create new VMs from their newest backups in this target; those without one from their templates
    #[arg(long, value_name = "TARGET")]
    disks_from: Option<TargetName>,
    /// Also take the heartbeat and the floating addresses of the cluster that has exported the files
    #[arg(long)]
    take_over: bool,
    /// For the Ansible module, whose `--yes` does not cover a VM's last rule or backup schedule.
    #[arg(long, hide = true)]
    refuse_losses: bool,
    /// Store user-data and network-config even if they fail the checks
    #[arg(long)]
    pub(crate) unchecked: bool,
    /// Print the JSON Schema of the files, for editors
    #[arg(long, exclusive = true)]
    pub(crate) schema: bool,
}

/// Prints the schema. Needs no cluster.
pub(crate) fn schema() -> Result<(), Failure> {
    let schema = waifud_api::document::json_schema();
    output::stdout(&format!("{schema:#}\n"))
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    let wanted = read::read(&args.file).map_err(|faults| {
        for fault in &faults {
            let mark = output::Tone::Bad.paint("error:", context.terminal.colour_err);
            output::stderr(&format!("{mark} {}\n", output::printable(&fault.to_string())));
        }
        Failure::Reported(Exit::Usage)
    })?;
    if !wanted.skipped.is_empty() {
        let names: Vec<_> = wanted.skipped.iter().take(LISTED).map(|path| path.display().to_string()).collect();
        let more = wanted.skipped.len().saturating_sub(LISTED);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        context
            .hint(&format!("skipped, because only .yaml, .yml and .toml files are read: {}{more}", names.join(", ")));
    }
    if let Some(path) = wanted.skipped.iter().find(|path| (args.prune || args.exact) && read::looks_like_document(path))
    {
        let message = format!("{} was skipped, but it seems to describe objects", path.display());
        let option = if args.exact { "--exact" } else { "--prune" };
        let hint = format!("name the file with another -f, or move it away: {option} deletes what is in no file");
        return Err(Failure::ended(Exit::Usage, message, hint));
    }
    let options = Options {
        prune: args.prune,
        exact: args.exact,
        labels: args.label.clone(),
        scope: if args.exact { context.value(context.client.session().await?).scope } else { Default::default() },
        take_over: args.take_over,
        disks_from: args.disks_from.clone(),
    };
    let unmentioned = Vec::from_iter(waifud_api::document::kinds().filter(|kind| !wanted.mentioned.contains(kind)));
    if let Some(first) = unmentioned.first().filter(|_| args.exact && args.check && args.label.is_empty()) {
        let all = unmentioned.join(", ");
        context
            .hint(&format!("not compared, because no file mentions them: {all}; to require none, write {first}: []"));
    }
    let count = wanted.vms.len() + wanted.forwards.len() + wanted.rules.len() + wanted.objects.len();
    let phase =
        (count > MANY).then(|| context.progress.phase(&format!("comparing {count} documents with the cluster")));
    let mut plan = survey::survey(context, wanted, &options).await?;
    drop(phase);
    if args.refuse_losses {
        plan.refuse_losses();
    }
    let refused = plan.steps.iter().map(|step| match step.action {
        Action::Cannot { exit, .. } => exit,
        Action::Surplus { .. } => Exit::Partly,
        _ => Exit::Done,
    });
    let refused = if plan.lacks_secrets { Exit::Usage } else { wait::together(&refused.collect::<Vec<_>>()) };
    let only_shows = args.dry_run || args.check;
    if only_shows {
        context.out.whole(&plan.rows(), |style| show::plan(&plan, style.colour))?;
    } else if !context.quiet || plan.lacks_secrets {
        output::stderr(&show::plan(&plan, context.terminal.colour_err));
    }
    show::left_over(&plan, args.exact).iter().for_each(|line| context.hint(line));
    if args.check && context.was_stale() {
        let message = "the cluster's present state is unknown, so it cannot be checked";
        return Err(Failure::ended(Exit::NoQuorum, message, "waifuctl cluster status"));
    }
    if args.check && plan.steps.iter().filter(|step| step.action.effect() != Effect::Unchanged).count() > plan.unread {
        return Err(Failure::Reported(Exit::Conflict));
    }
    if only_shows {
        return wait::ended(&[refused]);
    }
    if plan.lacks_secrets {
        let remedy = "set the variables or create the files that the plan names; the password of a backup target is on its recovery sheet";
        return Err(Failure::ended(Exit::Usage, "secrets are missing, so nothing was changed", remedy));
    }
    if let Some(question) = plan.question() {
        confirm::agree(context, &question).await?;
    }
    let (outcomes, ends) = run::execute_plan(context, plan).await;
    if context.out.is_for_programs() {
        context.out.list(&outcomes)?;
    }
    wait::ended(&ends)
}
