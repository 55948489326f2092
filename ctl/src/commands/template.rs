//! `template`: manages the images that VMs are created from.

use crate::{
    checksum, complete, confirm,
    context::Context,
    exit::Failure,
    output::Select,
    views::template::{VersionRow, details},
    wait,
};
use std::path::PathBuf;
use waifud_api::{
    client::ClientError,
    exit::Exit,
    filter::Filter,
    problem::{Problem, ProblemCode},
    template::{Template, TemplateAdd, TemplateSelector, TemplateVersion},
    vm::TemplateRef,
};
use waifud_model::{
    digest::{Blake3, Sha256},
    name::TemplateName,
};

/// See the module.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the templates
    #[command(visible_alias = "ls")]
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
    /// Add a version from a file or a URL; creates the template if needed
    #[command(before_help = "Examples:
  waifuctl template add tiny --file tiny.qcow2
  waifuctl template add debian-12 --url https://…/debian-12-genericcloud-amd64.qcow2 --sha256 …")]
    Add(Add),
    /// Delete a template, or one of its versions (NAME@VERSION)
    #[command(visible_alias = "rm")]
    #[command(before_help = "Examples:
  waifuctl template delete debian-12@9f3c21
  waifuctl template delete debian-12 --dry-run
  waifuctl template delete --yes --if-exists debian-12")]
    Delete {
        /// Template, or one of its versions
        #[arg(value_name = "NAME[@VERSION]", add = complete::templates())]
        template: TemplateSelector,
        /// Succeed if there is no such template or version
        #[arg(long)]
        if_exists: bool,
        /// Only show what would be deleted, or which VMs prevent it
        #[arg(long)]
        dry_run: bool,
    },
}

/// The arguments of `template add`.
#[derive(Debug, clap::Args)]
// The derived group would contain every argument, but only these two exclude each other.
#[group(skip)]
#[command(group = clap::ArgGroup::new("source").required(true).args(["file", "url"]))]
pub(crate) struct Add {
    /// Template
    name: TemplateName,
    /// Image file on this machine, qcow2 or raw
    #[arg(long)]
    file: Option<PathBuf>,
    /// URL of an image, qcow2 or raw; a node downloads it
    #[arg(long, requires = "sha256")]
    url: Option<String>,
    /// SHA-256 checksum of the image, or its line of SHA256SUMS; required with --url
    #[arg(long, value_name = "HEX", value_parser = checksum::sha256)]
    sha256: Option<Sha256>,
    /// Succeed if the template has this version already
    #[arg(long)]
    if_not_exists: bool,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::List(select) => list(context, &select).await,
        Command::Show { name } => {
            let template = context.value(context.client.template(&name).await?);
            let rows: Vec<_> = template.versions.into_iter().map(VersionRow).collect();
            context.out.list(&rows)
        }
        Command::Add(add) => add_version(context, add).await,
        Command::Delete { template, if_exists, dry_run } => match delete(context, &template, dry_run).await {
            Err(failure) if if_exists && failure.exit() == Exit::NotFound => {
                context.hint(&format!("there is no template {template}"));
                Ok(())
            }
            end => end,
        },
    }
}

async fn list(context: &Context, select: &Select) -> Result<(), Failure> {
    let templates: Vec<Template> = context.value(context.client.templates().await?);
    if templates.is_empty() && context.terminal.out {
        context.hint("There are no templates yet. To add one: waifuctl template add NAME --file IMAGE");
    }
    context.out.list(&select.keep(templates)?)
}

/// The version with these bytes, if the template has it already.
async fn existing(context: &Context, add: &Add) -> Result<Option<TemplateVersion>, Failure> {
    let sha256 = match (add.sha256, &add.file) {
        (Some(sha256), _) => sha256,
        (None, Some(file)) => {
            let _phase = context.progress.phase(&format!("reading {}", file.display()));
            checksum::of_file(file)?
        }
        (None, None) => return Ok(None),
    };
    match context.client.template(&add.name).await {
        Ok(answer) => Ok(context.value(answer).versions.into_iter().find(|version| version.sha256 == sha256)),
        Err(error) if wait::is_missing(&error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn add_version(context: &Context, add: Add) -> Result<(), Failure> {
    if add.if_not_exists
        && let Some(version) = existing(context, &add).await?
    {
        context.hint(&format!("template {} has this version already: {}", add.name, version.version.short()));
        return show(context, version);
    }
    let (answer, phase) = match (add.file, add.url, add.sha256) {
        (Some(file), _, sha256) => {
            let phase = context.progress.transfer(&format!("sending {}", file.display()));
            let upload = context.client.upload_template(&add.name, sha256, &file, phase.meter());
            (wait::accepted(upload).await?, phase)
        }
        (None, Some(url), Some(sha256)) => {
            let phase = context.progress.phase(&format!("a node downloads {url}"));
            let request = TemplateAdd { url, sha256 };
            (wait::accepted(context.client.download_template(&add.name, &request)).await?, phase)
        }
        _ => return Err(Failure::Usage("use --file, or --url with --sha256".to_owned())),
    };
    let version: TemplateVersion = context.value(answer);
    phase.done(
        &format!("template {}", version.template),
        &format!("version {}, {}", version.version.short(), version.size),
    );
    for warning in &version.warnings {
        context.hint(&format!("warning: {warning}"));
    }
    show(context, version)
}

/// Prints a version for programs; for people, the progress has already shown it.
fn show(context: &Context, version: TemplateVersion) -> Result<(), Failure> {
    if context.out.is_for_programs() {
        let row = VersionRow(version);
        return context.out.one(&row, |style| details(&row.0, style));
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

/// Whether the selector includes this version.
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
    let drives: Vec<_> =
        vms.iter().filter(|vm| vm.hardware.cd.as_ref().is_some_and(is_this)).map(|vm| vm.name.as_str()).collect();
    if !made.is_empty() {
        context.hint(&format!("{template} is used by {}", made.join(", ")));
    }
    if let Some(first) = drives.first() {
        context.hint(&format!("{template} is in the CD drive of {}", drives.join(", ")));
        problem.remedy = Some(format!("waifuctl cd eject {first}"));
    }
    ClientError::Problem(problem).into()
}
