//! `template add` and `template set`: add a version, and change what is recorded about it.

use super::retention;
use crate::{
    commands::{copy, shared_args::FirmwareArg},
    complete,
    context::Context,
    edit,
    exit::Failure,
    image::{Image, Source},
    views::template::{VersionRow, details},
    wait,
};
use std::path::PathBuf;
use waifud_api::{
    problem::ProblemCode,
    snapshot::FromVmQuery,
    template::{TemplateSelector, TemplateVersion, VersionUpdate},
};
use waifud_model::{
    checksum::Checksum,
    hardware::{Baseline, GuestOs},
    name::TemplateName,
    node::Arch,
    template::{GuestSystem, UserName},
};

/// The arguments of `template add`.
#[derive(Debug, clap::Args)]
// The derived group would contain every argument, but only some exclude each other.
#[group(skip)]
#[command(group = clap::ArgGroup::new("source").args(["file", "url"]))]
#[command(group = clap::ArgGroup::new("verified").args(["checksum", "sha256", "sums"]).requires("source"))]
pub(crate) struct Add {
    /// Template; without --file and --url, also the name of the catalog entry
    name: TemplateName,
    /// Catalog entry, if the template has another name
    #[arg(long, value_name = "ENTRY", conflicts_with_all = ["source", "verified"])]
    catalog: Option<TemplateName>,
    /// Image file on this machine: qcow2, raw, vmdk, vdi or ISO, also inside gz, xz, zst or bz2
    #[arg(long)]
    file: Option<PathBuf>,
    /// URL of an image; a node downloads it. Without a checksum, it must be https
    #[arg(long)]
    url: Option<String>,
    /// The root disk of a VM, or of one of its snapshots
    #[arg(long, value_name = "VM[@SNAPSHOT]", value_parser = copy::original, add = complete::vms())]
    #[arg(conflicts_with_all = ["source", "verified", "catalog", "if_not_exists"])]
    from_vm: Option<FromVmQuery>,
    /// Let every token use that disk, with all its secrets [default: only tokens that can see the VM]
    #[arg(long, requires = "from_vm", conflicts_with_all = ["source", "verified", "catalog"])]
    shared: bool,
    /// SHA-256 or SHA-512 of the image: the digits, sha512:DIGITS, or its line from a file of checksums
    #[arg(long)]
    checksum: Option<Checksum>,
    /// The same as --checksum
    #[arg(long, value_name = "HEX")]
    sha256: Option<Checksum>,
    /// File with the image's checksum: its URL, or its name beside the image, such as SHA512SUMS
    #[arg(long, value_name = "URL", requires = "url", conflicts_with = "file")]
    sums: Option<String>,
    #[command(flatten)]
    system: System,
    /// Change nothing if the template has this version or source; for the catalog, if the template exists
    #[arg(long)]
    if_not_exists: bool,
}

/// The arguments of `template set`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args(["user", "arch", "least_cpu", "firmware", "os", "newest", "shared", "keep", "auto_refresh"]))]
pub(crate) struct Set {
    /// A version; the template's name alone means the newest
    #[arg(value_name = "NAME[@VERSION]", add = complete::templates())]
    template: TemplateSelector,
    #[command(flatten)]
    system: System,
    /// Make it the newest version, which new VMs get
    #[arg(long)]
    newest: bool,
    /// Let every token use it, although it is the disk of a VM
    #[arg(long)]
    shared: bool,
    #[command(flatten)]
    settings: retention::Settings,
}

/// The options that describe the system in an image.
#[derive(Debug, clap::Args)]
pub(super) struct System {
    /// The image's default user, as whom waifuctl ssh logs in
    #[arg(long)]
    user: Option<UserName>,
    /// The image's instruction set: x86_64 or aarch64
    #[arg(long, value_parser = arch)]
    arch: Option<Arch>,
    /// The least CPU on which the image starts: x86-64-v2, x86-64-v2-AES or x86-64-v3
    #[arg(long, value_name = "MODEL", value_parser = baseline)]
    least_cpu: Option<Baseline>,
    /// uefi if the image does not start with a BIOS; its VMs then get UEFI
    #[arg(long, value_enum)]
    firmware: Option<FirmwareArg>,
    /// windows gives its VMs what Windows needs
    #[arg(long, value_name = "windows|other")]
    os: Option<GuestOs>,
}

impl From<System> for GuestSystem {
    fn from(System { user, arch, least_cpu, firmware, os }: System) -> Self {
        Self { user, arch, least_cpu, firmware: firmware.map(Into::into), os }
    }
}

fn arch(text: &str) -> Result<Arch, &'static str> {
    GuestSystem::cpu_in(text).arch.ok_or("write x86_64 (amd64) or aarch64 (arm64)")
}

fn baseline(text: &str) -> Result<Baseline, String> {
    let found = Baseline::ALL.into_iter().find(|baseline| baseline.name().eq_ignore_ascii_case(text));
    found.ok_or_else(|| format!("write one of {}", Baseline::ALL.map(Baseline::name).join(", ")))
}

pub(super) async fn add(context: &Context, add: Add) -> Result<(), Failure> {
    if let Some(from) = add.from_vm {
        return add_from_vm(context, &add.name, &FromVmQuery { shared: add.shared, ..from }, add.system.into()).await;
    }
    let source = match (add.file, add.url) {
        (Some(path), _) => Source::File(path),
        (None, Some(url)) => Source::Url { url, sums: add.sums },
        (None, None) => Source::Catalog(add.catalog.unwrap_or_else(|| add.name.clone())),
    };
    let image = Image { source, checksum: add.checksum.or(add.sha256), system: add.system.into() };
    if add.if_not_exists
        && let Some(version) = existing(context, &add.name, &image).await?
    {
        context.hint(&format!("template {} has this version already: {}", add.name, version.version.short()));
        return show(context, version);
    }
    match image.add(context, &add.name).await {
        // Only the node could find the checksum.
        Err(failure) if add.if_not_exists && edit::has_code(&failure, ProblemCode::VersionExists) => {
            context.hint(&format!("template {} has this version already", add.name));
            Ok(())
        }
        added => show(context, added?),
    }
}

async fn add_from_vm(
    context: &Context,
    name: &TemplateName,
    from: &FromVmQuery,
    system: GuestSystem,
) -> Result<(), Failure> {
    let clock = context.progress.phase(&format!("copying the root disk of {}", from.vm));
    let mut version = wait::job(context, context.client.add_from_vm(name, from)).await?;
    clock.done(&format!("{name}@{} is added", version.version.short()), &version.size.to_string());
    version.warnings.iter().for_each(|warning| context.hint(&format!("warning: {warning}")));
    if version.only_for.is_some() {
        let vm = &from.vm;
        context.hint(&format!(
            "tokens that cannot see {vm} cannot use it; to let them:  waifuctl template set {name} --shared"
        ));
    }
    if !system.is_unknown() {
        let update = VersionUpdate { version: version.version.to_string().parse().ok(), ..Default::default() }
            .with_system(system);
        version = context.value(wait::accepted(context.client.update_version(name, &update)).await?);
    }
    show(context, version)
}

/// The version with these bytes, if the template has it already. For a source whose content changes, it is the newest
/// version of a template from that source: an operator may have gone back from the present content.
async fn existing(context: &Context, name: &TemplateName, image: &Image) -> Result<Option<TemplateVersion>, Failure> {
    let checksum = image.find_checksum(context)?;
    let template = match context.client.template(name).await {
        Ok(answer) => context.value(answer),
        Err(error) if wait::is_missing(&error) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    Ok(template.versions.into_iter().find(|version| match (checksum, &image.source) {
        (Some(checksum), _) => version.has(checksum),
        (None, Source::Url { url, .. }) => template.upstream.as_ref() == Some(url),
        (None, Source::Catalog(_) | Source::File(_)) => true,
    }))
}

pub(super) async fn set(context: &Context, set: Set) -> Result<(), Failure> {
    let Set { template: TemplateSelector { name, version }, system, newest, shared, settings } = set;
    let update = VersionUpdate { version, newest, shared, ..Default::default() }.with_system(system.into());
    if !newest && !shared && update.system().is_unknown() {
        let template = retention::configure(context, &name, settings).await?;
        return template.versions.into_iter().next().map_or(Ok(()), |newest| show(context, newest));
    }
    // The version comes first, because the newest one is always kept.
    let version = context.value(wait::accepted(context.client.update_version(&name, &update)).await?);
    let result = if newest { "is the newest version" } else { "is changed" };
    context.progress.done(&format!("{name}@{} {result}", version.version.short()), "");
    if settings != retention::Settings::default() {
        retention::configure(context, &name, settings).await?;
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
