//! Reads templates: their versions, settings and downloads, and the catalog.

use super::View;
use crate::state::{
    BySubject, EventQuery,
    read::ReadError,
    rows::{Cells, named, template, vm},
};
use rusqlite::{Row, params};
use waifud_model::{
    digest::Blake3,
    event::SubjectKind,
    ids::TaskId,
    name::TemplateName,
    template::{CatalogEntry, Claim, TemplateSettings, TemplateVersion},
    time::Timestamp,
    vm::ImageRef,
};

impl View<'_> {
    /// All template versions, sorted by template, newest first.
    pub fn templates(&self) -> Result<Vec<TemplateVersion>, ReadError> {
        let sql = format!(
            "SELECT {} FROM template_versions WHERE template > '' ORDER BY template, added_index DESC",
            template::COLUMNS
        );
        self.many(&sql, [], template::read)
    }

    /// A template's versions, newest first; empty if there is no such template.
    pub fn template_versions(&self, name: &TemplateName) -> Result<Vec<TemplateVersion>, ReadError> {
        let sql = format!(
            "SELECT {} FROM template_versions WHERE template = ?1 ORDER BY added_index DESC",
            template::COLUMNS
        );
        self.many(&sql, [name.as_str()], template::read)
    }

    pub fn template_version(&self, name: &TemplateName, version: Blake3) -> Result<Option<TemplateVersion>, ReadError> {
        let sql = format!("SELECT {} FROM template_versions WHERE template = ?1 AND version = ?2", template::COLUMNS);
        self.one(&sql, params![name.as_str(), version.0], template::read)
    }

    /// The newest version of a template, which its name refers to.
    pub fn newest_version(&self, name: &TemplateName) -> Result<Option<TemplateVersion>, ReadError> {
        let sql = format!(
            "SELECT {} FROM template_versions WHERE template = ?1 ORDER BY added_index DESC LIMIT 1",
            template::COLUMNS
        );
        self.one(&sql, [name.as_str()], template::read)
    }

    /// The number of VMs that use a template, or one version of it.
    pub fn vms_from(&self, name: &TemplateName, version: Option<Blake3>) -> Result<u32, ReadError> {
        let count = |row: &Row<'_>| Cells::of("vms", row).plain();
        let found = match version {
            None => self.one(
                "SELECT count(*) FROM (SELECT id FROM vms WHERE template = ?1 UNION SELECT id FROM vms WHERE cd_template = ?1)",
                [name.as_str()],
                count,
            ),
            Some(version) => self.one(
                "SELECT count(*) FROM (SELECT id FROM vms WHERE template = ?1 AND version = ?2
                 UNION SELECT id FROM vms WHERE cd_template = ?1 AND cd_version = ?2)",
                params![name.as_str(), version.0],
                count,
            ),
        }?;
        // The second CD has no column. Its field is only stored if there is one, so few rows have to be decoded.
        let sql = format!("SELECT {} FROM vms WHERE instr(more, CAST('drivers_cd' AS BLOB))", vm::BRIEF_COLUMNS);
        let is_it =
            |image: &ImageRef| image.template == *name && version.is_none_or(|version| image.version == version);
        let only_there = self.many(&sql, [], vm::read_brief)?.into_iter().filter(|brief| {
            let spec = &brief.vm.spec;
            spec.hardware.drivers_cd.iter().any(is_it) && !is_it(&spec.image) && !spec.hardware.cd.iter().any(is_it)
        });
        Ok(only_there.fold(found.unwrap_or(0), |count, _| count + 1))
    }

    /// The settings of a template; the defaults if none are recorded.
    pub fn template_settings(&self, name: &TemplateName) -> Result<TemplateSettings, ReadError> {
        Ok(named::one(*self, name.as_str())?.unwrap_or_else(|| TemplateSettings::default_of(name.clone())))
    }

    pub fn all_template_settings(&self) -> Result<Vec<TemplateSettings>, ReadError> {
        named::all(*self)
    }

    /// The unused versions that a template does not keep.
    pub fn expired_versions(&self, name: &TemplateName, now: Timestamp) -> Result<Vec<TemplateVersion>, ReadError> {
        let Some(keep) = self.template_settings(name)?.keep else { return Ok(Vec::new()) };
        let mut expired = Vec::new();
        for old in self.template_versions(name)?.into_iter().skip(keep.get() as usize) {
            if old.reserved_until.is_none_or(|end| end <= now) && self.vms_from(name, Some(old.version))? == 0 {
                expired.push(old);
            }
        }
        Ok(expired)
    }

    pub fn claim(&self, name: &TemplateName) -> Result<Option<Claim>, ReadError> {
        named::one(*self, name.as_str())
    }

    pub fn was_cancelled(&self, task: TaskId) -> Result<bool, ReadError> {
        let subject = Some(BySubject::Kind(SubjectKind::Cluster));
        let events = self.events(&EventQuery { subject, ..EventQuery::first(u32::MAX) })?;
        let mut changes = events.iter().flat_map(|event| &event.changes);
        Ok(changes.any(|change| change.field == "task" && change.old == Some(task.to_string())))
    }

    pub fn claims(&self) -> Result<Vec<Claim>, ReadError> {
        named::all(*self)
    }

    /// The cluster's own catalog entries, by name and instruction set.
    pub fn catalog(&self) -> Result<Vec<CatalogEntry>, ReadError> {
        named::all(*self)
    }
}
