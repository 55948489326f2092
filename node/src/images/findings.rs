//! The doctor's findings about the base images of this node's disks. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};
use waifud_api::doctor::{Check, Finding};
use waifud_model::{digest::Blake3, ids::VmId, name::TemplateName, vm::Vm};
use waifud_storage::images::OtherUser;

/// Longer lists are not more useful.
const NAMED: usize = 5;

/// The base images of the disks on this node.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    pub(super) nodes: usize,
    pub(super) images: Vec<Image>,
    /// Files that no template and no disk needs, and that no recorded request deletes.
    pub(super) strays: Vec<PathBuf>,
    /// Disks whose base image is unknown, and why.
    pub(super) unread: BTreeMap<PathBuf, String>,
    /// The other nodes that use the directory.
    pub(super) others: Vec<OtherUser>,
}

#[derive(Debug)]
pub(super) struct Image {
    pub(super) version: Blake3,
    /// Its template, unless that was deleted.
    pub(super) template: Option<TemplateName>,
    /// The VMs and other disks that need it.
    pub(super) disks: BTreeSet<String>,
    pub(super) is_here: bool,
    /// Number of other nodes that have it, or had it when they fell silent.
    pub(super) elsewhere: usize,
    /// Why it could not be fetched again.
    pub(super) failure: Option<String>,
}

impl Image {
    fn name(&self) -> String {
        let version = self.version.short();
        self.template.as_ref().map_or_else(|| format!("image {version}"), |template| format!("{template}@{version}"))
    }
}

/// The names of the VMs that the disks belong to, and the paths of disks without a VM.
pub(super) fn owners(disks: &BTreeSet<PathBuf>, vms: &[Vm]) -> BTreeSet<String> {
    let owner = |disk: &PathBuf| {
        let id: VmId = disk.file_name()?.to_str()?.split('.').next()?.parse().ok()?;
        vms.iter().find(|vm| vm.id == id).map(|vm| vm.name.to_string())
    };
    disks.iter().map(|disk| owner(disk).unwrap_or_else(|| disk.display().to_string())).collect()
}

/// All findings, or a single good one if there is no problem.
pub(super) fn judge(inventory: &Inventory) -> Vec<Finding> {
    let mut findings: Vec<_> = inventory.images.iter().filter(|image| !image.is_here).map(lost).collect();
    findings.extend(unread(&inventory.unread));
    findings.extend(inventory.others.iter().map(shared));
    findings.extend(single(inventory));
    findings.extend(strays(&inventory.strays));
    if findings.is_empty() {
        let seen = match inventory.images.len() {
            0 => "no disk here needs a base image".to_owned(),
            1 => "the base image of the disks here is intact".to_owned(),
            count => format!("the {count} base images of the disks here are intact"),
        };
        findings.push(Finding::well(Check::Templates, seen));
    }
    findings
}

/// `qemu-img` reads new images with all rights of the daemon.
pub(super) fn unconfined(reason: &str) -> Finding {
    let seen = format!("qemu-img cannot be confined while it reads new images: {reason}");
    let means = "an image that exploits a fault in qemu-img could take over this node";
    let remedy = "use a kernel with Landlock, as Debian's is; until then, add only images that you trust";
    Finding::warning(Check::Templates, seen, means, remedy)
}

fn lost(image: &Image) -> Finding {
    let why = image.failure.as_deref().unwrap_or("it is being fetched again");
    let seen = format!("{} is missing or damaged on this node: {why}", image.name());
    let means = format!("{} cannot start again once stopped", list(&image.disks));
    let template = image.template.as_ref().map_or("NAME", TemplateName::as_str);
    let remedy = format!(
        "do not stop them; start a node that has the image, or add the same file again through this node: \
         waifuctl template add {template} --file IMAGE"
    );
    Finding::wrong(Check::Templates, seen, means, remedy)
}

fn shared(OtherUser { name, removal }: &OtherUser) -> Finding {
    Finding::warning(
        Check::Templates,
        format!("the directory of images is also used by node {name}"),
        "images of deleted templates are kept, in case that node's disks need them",
        format!("give each node a copy of the directory. Only when {name} no longer uses this one: {removal}"),
    )
}

fn unread(unread: &BTreeMap<PathBuf, String>) -> Option<Finding> {
    let (_, reason) = unread.first_key_value()?;
    let more = if unread.len() > 1 { format!(", and {} more", unread.len() - 1) } else { String::new() };
    Some(Finding::warning(
        Check::Templates,
        format!("the base image of a disk could not be determined: {reason}{more}"),
        "images of deleted templates are kept, in case that disk needs them",
        "make its pool or file system available, or delete the disk if it is not needed",
    ))
}

/// Files without a template. The state may have been restored from a backup that is older than their templates.
fn strays(files: &[PathBuf]) -> Option<Finding> {
    let first = files.first()?.display();
    let more = if files.len() > 1 { format!(", and {} more", files.len() - 1) } else { String::new() };
    Some(Finding::warning(
        Check::Templates,
        format!("no template has {first}{more}, and no deleted template had it"),
        "it is kept, and takes space",
        format!("to use it: waifuctl template add NAME --file {first}; to give it up: rm {first}"),
    ))
}

/// Images that VMs here need and that no other node has.
fn single(inventory: &Inventory) -> Option<Finding> {
    let at_risk: Vec<_> = inventory.images.iter().filter(|image| image.is_here && image.elsewhere == 0).collect();
    if inventory.nodes < 2 || at_risk.is_empty() {
        return None;
    }
    let template = at_risk.iter().find_map(|image| image.template.as_ref()).map_or("NAME", TemplateName::as_str);
    let names = at_risk.iter().map(|image| image.name()).collect();
    let disks = at_risk.iter().flat_map(|image| image.disks.iter().cloned()).collect();
    Some(Finding::warning(
        Check::Templates,
        format!("only this node has {}", list(&names)),
        format!("if the file is lost, {} cannot start again", list(&disks)),
        format!(
            "unless a node that is off has it, add the same file through another node, too: \
             waifuctl template add {template} --file IMAGE"
        ),
    ))
}

fn list(names: &BTreeSet<String>) -> String {
    let first: Vec<_> = names.iter().take(NAMED).map(String::as_str).collect();
    match names.len().saturating_sub(NAMED) {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_api::doctor::Verdict;

    fn image(is_here: bool, elsewhere: usize) -> Image {
        Image {
            version: Blake3::of(b"x"),
            template: Some(TemplateName::new("tiny").unwrap()),
            disks: ["web-1".to_owned()].into(),
            is_here,
            elsewhere,
            failure: None,
        }
    }

    fn verdicts(inventory: &Inventory) -> Vec<(Verdict, String)> {
        judge(inventory).into_iter().map(|finding| (finding.verdict, finding.seen)).collect()
    }

    #[test]
    fn lost_and_single_images_are_reported_with_their_vms() {
        let inventory = |nodes, image| Inventory { nodes, images: vec![image], ..Inventory::default() };
        assert_eq!(verdicts(&Inventory::default())[0].0, Verdict::Well);
        assert_eq!(verdicts(&inventory(3, image(true, 1)))[0].0, Verdict::Well);
        assert_eq!(verdicts(&inventory(1, image(true, 0)))[0].0, Verdict::Well, "there is no other node");

        let single = judge(&inventory(3, image(true, 0)));
        assert_eq!((single.len(), single[0].verdict, single[0].name().as_str()), (1, Verdict::Warning, "templates"));
        assert!(single[0].seen.starts_with("only this node has tiny@"), "{}", single[0].seen);

        let lost = judge(&inventory(3, Image { failure: Some("no node has it".to_owned()), ..image(false, 0) }));
        assert_eq!((lost.len(), lost[0].verdict), (1, Verdict::Wrong));
        assert!(lost[0].seen.ends_with("no node has it"), "{}", lost[0].seen);
        assert_eq!(lost[0].means.as_deref(), Some("web-1 cannot start again once stopped"));
    }

    #[test]
    fn images_without_a_template_are_reported() {
        let found =
            judge(&Inventory { strays: vec!["/i/a.qcow2".into(), "/i/b.qcow2".into()], ..Inventory::default() });
        assert_eq!((found.len(), found[0].verdict), (1, Verdict::Warning));
        assert!(found[0].seen.starts_with("no template has /i/a.qcow2, and 1 more"), "{}", found[0].seen);
    }

    #[test]
    fn missing_confinement_is_a_warning_with_its_reason() {
        let finding = unconfined("this kernel has no Landlock");
        assert_eq!((finding.verdict, finding.name().as_str()), (Verdict::Warning, "templates"));
        assert!(finding.seen.ends_with("new images: this kernel has no Landlock"), "{}", finding.seen);
    }

    #[test]
    fn disks_that_cannot_be_read_are_reported() {
        let unread = [("/a", "a: gone"), ("/b", "b: gone")].map(|(path, why)| (PathBuf::from(path), why.to_owned()));
        let found = verdicts(&Inventory { unread: unread.into(), ..Inventory::default() });
        assert_eq!(found.len(), 1);
        assert!(found[0].1.ends_with("a: gone, and 1 more"), "{}", found[0].1);
    }
}
