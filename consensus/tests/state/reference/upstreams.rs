//! The reference model of new template versions, downloads, retention and the catalog.

use super::{Reference, Who, bad};
use std::{cmp::Reverse, time::Duration};
use waifud_model::{
    command::Reply,
    digest::Blake3,
    event::{EventKind, Subject},
    ids::{NodeId, TaskId},
    name::TemplateName,
    reject::Reject,
    storage::ScheduleTarget,
    template::{
        Claim, Followed, ImageFormat, Publication, TemplateCommand, TemplateSettings, TemplateVersion, VersionChange,
    },
    token::Role,
    vm::Vm,
};

/// The role that people need, and the node that may issue the command.
pub(super) fn permission(who: &Who, command: &TemplateCommand) -> (Option<Role>, Option<NodeId>) {
    match (command, who) {
        (TemplateCommand::Claim { claim, .. }, _) => (None, Some(claim.node)),
        (TemplateCommand::Expire(_), _) | (TemplateCommand::Release(_), Who::Node(_)) => (None, None),
        (TemplateCommand::Publish(publication), _) => (Some(Role::Operator), Some(publication.version.origin)),
        _ => (Some(Role::Operator), None),
    }
}

fn images(vm: &Vm) -> impl Iterator<Item = (TemplateName, Blake3)> {
    vm.spec.hardware.cd.iter().chain([&vm.spec.image]).map(|image| (image.template.clone(), image.version))
}

impl Reference {
    pub(super) fn add_version(&mut self, version: &TemplateVersion) -> Result<Reply, Reject> {
        if !self.state.nodes.contains_key(&version.origin) {
            return Err(Reject::NoSuchNode(version.origin));
        }
        let key = (version.template.clone(), version.version);
        if self.state.templates.contains_key(&key) {
            return Err(Reject::VersionExists { template: key.0, version: key.1 });
        }
        let is_iso = |version: &TemplateVersion| version.format == ImageFormat::Iso;
        let newest = self.newest(&key.0).map(|newest| &self.state.templates[&(key.0.clone(), newest)]);
        if newest.is_some_and(|newest| is_iso(newest) != is_iso(version)) {
            return Err(bad("template"));
        }
        let first = self.versions(&version.template).is_empty();
        let mut version = version.clone();
        version.added_at = self.state.log_time;
        self.state.templates.insert(key.clone(), version.clone());
        self.added.insert(key, self.index);
        let kind = if first { EventKind::Created } else { EventKind::Changed };
        self.event(Subject::Template(version.template.clone()), kind);
        Ok(Reply::Template(Box::new(version)))
    }

    pub(super) fn remove_vm(&mut self, vm: &Vm) {
        self.state.vms.remove(&vm.id);
        self.state.schedules.retain(|schedule| schedule.target != ScheduleTarget::Vm(vm.id));
        if !vm.delete_now {
            let end = self.state.log_time.plus(Duration::from_hours(168));
            images(vm)
                .filter(|key| key.0 != TemplateName::none())
                .for_each(|key| self.state.templates.get_mut(&key).unwrap().reserved_until = Some(end));
        }
    }

    pub(super) fn template_command(&mut self, who: &Who, command: &TemplateCommand) -> Result<Reply, Reject> {
        match command.clone() {
            TemplateCommand::Claim { claim, replaces } => {
                let claim = Claim { since: self.state.log_time, ..*claim };
                if self.state.claims.insert(claim.job.template.clone(), claim).map(|old| old.id) != replaces {
                    return Err(Reject::ClaimChanged);
                }
            }
            TemplateCommand::Release(id) => {
                self.end_claim(id)?;
                if let Who::Person(..) = who {
                    self.event(Subject::Cluster, EventKind::Changed);
                }
            }
            TemplateCommand::Publish(publication) => return self.publish(*publication),
            TemplateCommand::Configure { template, .. } | TemplateCommand::Expire(template)
                if self.versions(&template).is_empty() =>
            {
                return Err(Reject::NoSuchTemplate(template));
            }
            TemplateCommand::Configure { template, keep, auto_refresh } => {
                self.change_settings(&template, |settings| {
                    (settings.keep, settings.auto_refresh) = (keep, auto_refresh)
                });
            }
            TemplateCommand::Expire(template) => self.change_settings(&template, |_| ()),
            TemplateCommand::SetCatalogEntry(entry) => {
                self.state.catalog.retain(|old| (&old.name, old.arch) != (&entry.name, entry.arch));
                self.state.catalog.push(*entry);
                self.state.catalog.sort_by_key(|entry| (entry.name.clone(), entry.arch.to_string()));
                self.event(Subject::Cluster, EventKind::Changed);
            }
            TemplateCommand::DeleteCatalogEntry(name) => {
                if self.state.catalog.extract_if(.., |entry| entry.name == name).count() == 0 {
                    return Err(Reject::NoSuchEntry(name));
                }
                self.event(Subject::Cluster, EventKind::Changed);
            }
        }
        Ok(Reply::Done)
    }

    fn end_claim(&mut self, id: TaskId) -> Result<(), Reject> {
        let claim = self.state.claims.values().find(|claim| claim.id == id).cloned().ok_or(Reject::ClaimChanged)?;
        self.state.claims.remove(&claim.job.template);
        Ok(())
    }

    fn publish(&mut self, Publication { job, claim, version, keep }: Publication) -> Result<Reply, Reject> {
        let name = job.template;
        if job.is_refresh && self.state.template_settings.get(&name).is_none_or(|settings| settings.follows.is_none()) {
            return Err(Reject::NoUpstream(name));
        }
        claim.map(|id| self.end_claim(id)).transpose()?;
        let before = self.versions(&name);
        let reply = if before.contains(&version.version) {
            self.change_version(&VersionChange {
                shared: false,
                template: name.clone(),
                version: version.version,
                system: job.system,
                newest: true,
            })?
        } else {
            self.add_version(&version)?
        };
        let TemplateVersion { sha256, sha512, .. } = version;
        self.change_settings(&name, |settings| {
            settings.keep = if before.is_empty() { keep } else { settings.keep };
            let (url, validator) = (job.file.url, job.file.validator);
            settings.follows = job.upstream.map(|upstream| Followed { upstream, sha256, sha512, url, validator });
        });
        Ok(reply)
    }

    pub(super) fn change_settings(&mut self, name: &TemplateName, change: impl FnOnce(&mut TemplateSettings)) {
        let old = self.state.template_settings.get(name).cloned().unwrap_or(TemplateSettings::default_of(name.clone()));
        let mut new = old.clone();
        change(&mut new);
        if old.follows.is_some() && new.follows.is_none() {
            new.keep = None;
        }
        let shown =
            |of: &TemplateSettings| (of.keep, of.auto_refresh, of.follows.clone().map(|follows| follows.upstream));
        if shown(&old) != shown(&new) {
            self.event(Subject::Template(name.clone()), EventKind::Changed);
        }
        let mut keys: Vec<_> = self.versions(name).into_iter().map(|version| (name.clone(), version)).collect();
        keys.sort_by_key(|key| Reverse(self.added[key]));
        let count = self.state.templates.len();
        for key in keys.into_iter().skip(new.keep.map_or(usize::MAX, |keep| keep.get() as usize)) {
            let is_used = self.state.vms.values().flat_map(images).any(|used| used == key);
            if !is_used && self.state.templates[&key].reserved_until <= Some(self.state.log_time) {
                self.state.templates.remove(&key);
            }
        }
        if self.state.templates.len() < count {
            self.event(Subject::Template(name.clone()), EventKind::Changed);
        }
        if old != new {
            self.state.template_settings.insert(name.clone(), new);
        }
    }
}
