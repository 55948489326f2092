//! `template`: manages the images that VMs are created from.

mod catalog;
mod refresh;
mod retention;
mod version;

use crate::{complete, confirm, context::Context, exit::Failure, output::Select, views::template::VersionRow, wait};
use waifud_api::{
    client::ClientError,
    exit::Exit,
    filter::Filter,
    problem::{Problem, ProblemCode},
    template::{Template, TemplateSelector, TemplateVersion},
    vm::TemplateRef,
};
use waifud_model::{digest::Blake3, name::TemplateName};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the templates
    #[command(before_help = "Examples:
  waifuctl template list
  waifuctl template list -o wide")]
    List(Select),
    /// Show the versions of a template
    #[command(before_help = "Examples:
  waifuctl template show debian-12")]
    Show {
        /// Template
        #[arg(add = complete::templates())]
        name: TemplateName,
    },
    /// Add a version from the catalog, a file, a URL or a VM; creates the template if needed
    #[command(before_help = "Examples:
  waifuctl template add debian-13
  waifuctl template add tiny --file tiny.qcow2
  waifuctl template add shop --from-vm web-1@release-4
  waifuctl template add nightly --url https://…/nightly.raw.xz --sums SHA512SUMS
  waifuctl template add golden --url https://…/golden.qcow2 --checksum sha256:… --user admin")]
    Add(Box<version::Add>),
    /// List the images that can be added by name, and manage your own entries
    #[command(alias = "catalogue")]
    #[command(before_help = "Examples:
  waifuctl template catalog
  waifuctl template catalog --all --check")]
    Catalog(Box<catalog::Args>),
    /// Add a version where the published image has changed; VMs keep theirs
    #[command(before_help = "Examples:
  waifuctl template refresh
  waifuctl template refresh debian-13")]
    Refresh {
        /// Templates; without any, all that came from the catalog or from a URL
        #[arg(value_name = "NAME", add = complete::templates())]
        names: Vec<TemplateName>,
    },
    /// Change a template or one of its versions, or go back to an older version
    #[command(before_help = "Examples:
  waifuctl template set golden --user admin
  waifuctl template set debian-13 --keep 5 --auto-refresh no
  waifuctl template set debian-12@9f3c21 --newest")]
    Set(version::Set),
    /// Delete a template, or one of its versions (NAME@VERSION)
    #[command(before_help = "Examples:
  waifuctl template delete debian-12@9f3c21
  waifuctl template delete debian-12 --dry-run
  waifuctl template delete --unused
  waifuctl template delete --yes --if-exists debian-12")]
    Delete {
        /// Template, or one of its versions
        #[arg(value_name = "NAME[@VERSION]", add = complete::templates(), required_unless_present = "unused")]
        template: Option<TemplateSelector>,
        /// Delete the versions that no VM uses, except the newest; without NAME, of all templates
        #[arg(long)]
        unused: bool,
        /// Succeed if there is no such template or version
        #[arg(long)]
        if_exists: bool,
        /// Only show what would be deleted, or which VMs prevent it
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::List(select) => list(context, &select).await,
        Command::Show { name } => {
            let template = context.value(context.client.template(&name).await?);
            let rows: Vec<_> = template.versions.into_iter().map(VersionRow).collect();
            context.out.list(&rows)
        }
        Command::Add(add) => version::add(context, *add).await,
        Command::Catalog(args) => catalog::run(context, *args).await,
        Command::Refresh { names } => refresh::run(context, names).await,
        Command::Set(set) => version::set(context, set).await,
        Command::Delete { template: None, dry_run, .. } => retention::delete_unused(context, None, dry_run).await,
        Command::Delete { template: Some(template), unused, if_exists, dry_run } => {
            let deleted = if unused {
                retention::delete_unused(context, Some(&template), dry_run).await
            } else {
                delete(context, &template, dry_run).await
            };
            if if_exists && deleted.as_ref().is_err_and(|failure| failure.exit() == Exit::NotFound) {
                context.hint(&format!("there is no template {template}"));
                return Ok(());
            }
            deleted
        }
    }
}

async fn list(context: &Context, select: &Select) -> Result<(), Failure> {
    let templates: Vec<Template> = context.value(context.client.templates().await?);
    if templates.is_empty() && context.terminal.out {
        context.hint("There are no templates yet. To add one: waifuctl template add debian-13");
    }
    let templates = select.keep(templates)?;
    context.out.list(&templates)?;
    if context.out.is_table_on_terminal() {
        retention::remind(context, &templates);
    }
    Ok(())
}

async fn delete(context: &Context, template: &TemplateSelector, dry_run: bool) -> Result<(), Failure> {
    let what = match &template.version {
        Some(_) => format!("version {template}"),
        None => format!("template {template} with all its versions"),
    };
    // Reports a refusal before asking for confirmation.
    let refused = context.client.preview_delete_template(template).await.err();
    if dry_run {
        let found = context.value(context.client.template(&template.name).await?);
        let meant = |version: &TemplateVersion| selects(template, version.version);
        let rows: Vec<_> = found.versions.into_iter().filter(meant).map(VersionRow).collect();
        context.out.list(&rows)?;
    }
    match refused {
        Some(ClientError::Problem(problem)) if problem.code == ProblemCode::InUse => {
            return Err(in_use(context, template, problem).await);
        }
        Some(error) => return Err(error.into()),
        None => {}
    }
    if dry_run {
        context.hint(&format!("would delete {what}"));
        return Ok(());
    }
    confirm::agree(context, &format!("Delete {what}? This cannot be undone.")).await?;
    context.value(wait::accepted(context.client.delete_template(template)).await?);
    context.progress.done(&format!("{template} is deleted"), "");
    Ok(())
}

fn selects(template: &TemplateSelector, version: Blake3) -> bool {
    template.version.as_ref().is_none_or(|prefix| prefix.matches(version))
}

/// Lists the VMs that use a template and therefore prevent its deletion, and returns the error. A template in a CD
/// drive can be ejected, so its VM need not be deleted.
async fn in_use(context: &Context, template: &TemplateSelector, mut problem: Box<Problem>) -> Failure {
    let is_this = |used: &TemplateRef| used.name == template.name && selects(template, used.version);
    // The error is useful without the list too.
    let vms = context.client.vms(&Filter::default()).await.map(|answer| answer.value).unwrap_or_default();
    let made: Vec<_> = vms.iter().filter(|vm| is_this(&vm.template)).map(|vm| vm.name.as_str()).collect();
    let drives: Vec<_> = vms
        .iter()
        .filter(|vm| vm.hardware.cd.iter().chain(&vm.hardware.drivers_cd).any(is_this))
        .map(|vm| vm.name.as_str())
        .collect();
    if !made.is_empty() {
        context.hint(&format!("{template} is used by {}", made.join(", ")));
    }
    if let Some(first) = drives.first() {
        context.hint(&format!("{template} is in the CD drive of {}", drives.join(", ")));
        let is_in_first_drive = vms.iter().any(|vm| vm.name.as_str() == *first && vm.hardware.cd.iter().any(is_this));
        problem.remedy = Some(match is_in_first_drive {
            true => format!("waifuctl cd eject {first}"),
            false => format!("waifuctl set {first} --drivers-cd none"),
        });
    }
    ClientError::Problem(problem).into()
}
