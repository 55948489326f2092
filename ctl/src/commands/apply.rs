//! `apply`: brings VMs, templates and node labels to the state that files describe.

use crate::{
    apply::{execute, plan::Action, read, show, survey},
    confirm,
    context::Context,
    exit::Failure,
    output, wait,
};
use std::path::PathBuf;
use waifud_api::exit::Exit;
use waifud_model::labels::Label;

/// More skipped files than this are only counted.
const LISTED: usize = 10;

#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl apply -f web.yaml --dry-run
  waifuctl apply -f cluster/
  waifuctl apply -f shop/ --prune -l app=shop
  waifuctl export --all | waifuctl apply -f -",
    after_help = "A file describes VMs, templates, node labels, forwards and rules of the firewall:

  kind: vm
  name: web-1
  template: debian-12
  cpus: 2
  memory: 4G
  disks: {data: 20G}
  labels: {app: shop}
  user_data:
    packages: [nginx]

Fields that a document leaves out are not changed; a new VM gets the defaults. All fields: waifuctl apply --schema"
)]
pub(crate) struct Args {
    /// File, directory with .yaml, .yml and .toml files, or - for stdin; may be given several times
    #[arg(short, long, value_name = "FILE", required_unless_present = "schema")]
    file: Vec<PathBuf>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Delete what no file has: other rules and forwards for the targets of the files' own, and VMs with the label given with -l
    #[arg(long)]
    prune: bool,
    /// Label of the VMs that --prune may delete; if given several times, a VM must have all of them
    #[arg(short, long, value_name = "KEY=VALUE", requires = "prune")]
    label: Vec<Label>,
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
    if let Some(path) = wanted.skipped.iter().find(|path| args.prune && read::looks_like_document(path)) {
        let message = format!("{} was skipped, but it seems to describe objects", path.display());
        let hint = "name the file with another -f, or move it away: --prune deletes what is in no file";
        return Err(Failure::ended(Exit::Usage, message, hint));
    }
    let mut plan = survey::survey(context, wanted, args.prune.then_some(args.label.as_slice())).await?;
    if args.refuse_losses {
        plan.refuse_losses();
    }
    let refused = plan.steps.iter().map(|step| match step.action {
        Action::Cannot { exit, .. } => exit,
        Action::Surplus { .. } => Exit::Partly,
        _ => Exit::Done,
    });
    let refused = wait::together(&refused.collect::<Vec<_>>());
    if args.dry_run {
        context.out.whole(&plan.rows(), |style| show::plan(&plan, style.colour))?;
        return if refused == Exit::Done { Ok(()) } else { Err(Failure::Reported(refused)) };
    }
    if !context.quiet {
        output::stderr(&show::plan(&plan, context.terminal.colour_err));
    }
    if let Some(question) = plan.question() {
        confirm::agree(context, &question).await?;
    }
    let (outcomes, ends) = execute::execute_plan(context, plan).await;
    if context.out.is_for_programs() {
        context.out.list(&outcomes)?;
    }
    wait::ended(&ends)
}
