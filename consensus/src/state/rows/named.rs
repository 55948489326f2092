//! Records that are stored whole under a name, because no query looks into them.

use super::{
    super::{stop::Stop, view::View},
    Cells, ReadError,
};
use rusqlite::{Connection, params};
use serde::{Serialize, de::DeserializeOwned};
use waifud_model::{
    alert::Alert,
    backup::Lineage,
    cluster_settings::ClusterSettings,
    firewall::Rule,
    forward::Forward,
    reboot::Reboot,
    sso::Sso,
    storage::{Ahead, Orphans, Retention, Schedule, Series},
    template::{CatalogEntry, Claim, TemplateSettings},
};

pub(in crate::state) trait Named: Serialize + DeserializeOwned {
    const TABLE: &'static str;

    fn name(&self) -> String;
}

impl Named for TemplateSettings {
    const TABLE: &'static str = "template_settings";

    fn name(&self) -> String {
        self.template.to_string()
    }
}

impl Named for Claim {
    const TABLE: &'static str = "claims";

    fn name(&self) -> String {
        self.job.template.to_string()
    }
}

impl Named for CatalogEntry {
    const TABLE: &'static str = "catalog";

    fn name(&self) -> String {
        format!("{} {}", self.name, self.arch)
    }
}

impl Named for Schedule {
    const TABLE: &'static str = "schedules";

    fn name(&self) -> String {
        self.target.to_string()
    }
}

impl Named for Retention {
    const TABLE: &'static str = "retentions";

    fn name(&self) -> String {
        series_name(&self.series)
    }
}

impl Named for Ahead {
    const TABLE: &'static str = "ahead";

    fn name(&self) -> String {
        self.vm.id.to_string()
    }
}

impl Named for Orphans {
    const TABLE: &'static str = "orphans";

    fn name(&self) -> String {
        self.vm.to_string()
    }
}

impl Named for Lineage {
    const TABLE: &'static str = "lineage";

    fn name(&self) -> String {
        String::new()
    }
}

impl Named for Alert {
    const TABLE: &'static str = "alerts";

    fn name(&self) -> String {
        self.key()
    }
}

impl Named for Forward {
    const TABLE: &'static str = "forwards";

    fn name(&self) -> String {
        self.opening()
    }
}

impl Named for Rule {
    const TABLE: &'static str = "net_rules";

    fn name(&self) -> String {
        self.id().to_string()
    }
}

impl Named for Reboot {
    const TABLE: &'static str = "reboot";

    fn name(&self) -> String {
        String::new()
    }
}

impl Named for ClusterSettings {
    const TABLE: &'static str = "settings";

    fn name(&self) -> String {
        String::new()
    }
}

impl Named for Sso {
    const TABLE: &'static str = "sso";

    fn name(&self) -> String {
        String::new()
    }
}

pub(in crate::state) fn series_name(Series { vm, target }: &Series) -> String {
    format!("{} {}", super::backup::key(*vm), target.as_ref().map_or("", |target| target.as_str()))
}

pub(in crate::state) fn all<T: Named>(view: View<'_>) -> Result<Vec<T>, ReadError> {
    view.many(&format!("SELECT record FROM {} ORDER BY name", T::TABLE), [], |row| Cells::of(T::TABLE, row).packed())
}

pub(in crate::state) fn one<T: Named>(view: View<'_>, name: &str) -> Result<Option<T>, ReadError> {
    view.one(&format!("SELECT record FROM {} WHERE name = ?1", T::TABLE), [name], |row| {
        Cells::of(T::TABLE, row).packed()
    })
}

pub(in crate::state) fn put<T: Named>(db: &Connection, record: &T) -> Result<(), Stop> {
    db.prepare_cached(&format!("INSERT OR REPLACE INTO {} (name, record) VALUES (?1, ?2)", T::TABLE))?
        .execute(params![record.name(), rmp_serde::to_vec_named(record)?])?;
    Ok(())
}

pub(in crate::state) fn delete<T: Named>(db: &Connection, record: &T) -> Result<(), Stop> {
    db.prepare_cached(&format!("DELETE FROM {} WHERE name = ?1", T::TABLE))?.execute([record.name()])?;
    Ok(())
}
