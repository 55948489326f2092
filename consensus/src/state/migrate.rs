//! Brings the tables of a new file, or a state that waifud 0.1 to 0.3 stored, to [`BASE`].
//!
//! Only this file knows the feature levels below that. The nodes of a cluster stop at different entries, so their migrated
//! copies could differ. A migrated state must therefore begin a new history, as in [`recover`](crate::recover).

use super::{
    rows,
    schema::{layout, set_layout},
    stop::{Halt, Stop},
    view::View,
};
use rusqlite::Connection;
use waifud_model::{ca::CertificateAuthority, level::BASE, vm::Allocation};

/// What each level adds to the tables, from the first one on.
const SCHEMAS: [&str; BASE as usize] = [
    include_str!("schema.sql"),
    include_str!("schema_2.sql"),
    include_str!("schema_3.sql"),
    include_str!("schema_4.sql"),
];

/// The level of a cluster's state that needs [`migrate`].
pub(crate) fn older_level(db: &Connection) -> rusqlite::Result<Option<u32>> {
    let found = layout(db)?;
    let is_older = (1..BASE).contains(&found) && db.prepare("SELECT 1 FROM cluster")?.exists([])?;
    Ok(is_older.then_some(found))
}

/// Creates the tables that the file lacks.
pub(super) fn add_tables(db: &Connection) -> rusqlite::Result<()> {
    for (level, schema) in (1..).zip(SCHEMAS).skip(layout(db)? as usize) {
        db.execute_batch(schema)?;
        set_layout(db, level)?;
    }
    Ok(())
}

/// Works within the caller's transaction, and returns the level that the state had. A newer state stays as it is.
pub(crate) fn migrate(db: &Connection) -> Result<Option<u32>, Halt> {
    let Some(found) = older_level(db).map_err(Halt::Write)? else { return Ok(None) };
    match raise(db, found) {
        Ok(()) => Ok(Some(found)),
        Err(Stop::Halt(halt)) => Err(halt),
        Err(Stop::Reject(reject)) => Err(Halt::Migration(Box::new(reject))),
    }
}

fn raise(db: &Connection, found: u32) -> Result<(), Stop> {
    add_tables(db)?;
    rows::cluster::set_feature_level(db, BASE)?;
    if found > 1 {
        return Ok(());
    }
    let view = View::new(db);
    let now = view.log_time()?;
    // At level 1, the nodes' CA was also the one for HTTPS.
    if let Some(info) = view.cluster()? {
        rows::https_ca::insert(db, &CertificateAuthority { certificate: info.ca_cert, key: info.ca_key }, now)?;
    }
    // Its VMs had no time of their last power command, and their CPUs counted also while they were stopped.
    for mut vm in view.vms()? {
        let counted = Allocation { cpus: vm.spec.cpus, ..vm.allocation() };
        vm.power_at = Some(now);
        rows::vm::update(db, &vm, counted)?;
    }
    Ok(())
}
