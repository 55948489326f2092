-- What feature level 2 adds to the tables.

-- The CAs for HTTPS. The first one signs the nodes' certificates; the second one, if there is one, will replace it.
CREATE TABLE https_cas (
    number      INTEGER NOT NULL PRIMARY KEY CHECK (number > 0),
    certificate BLOB    NOT NULL,
    key         BLOB    NOT NULL,
    created_at  INTEGER NOT NULL CHECK (created_at >= 0)
) STRICT;

-- The settings of templates, by template.
CREATE TABLE template_settings (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The claims on downloads, by template.
CREATE TABLE claims (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The cluster's own catalog entries, by name and instruction set.
CREATE TABLE catalog (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The schedules of snapshots, by target.
CREATE TABLE schedules (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The targets of backups, by name.
CREATE TABLE backup_targets (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The schedules of backups, by target and VMs.
CREATE TABLE backup_schedules (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The last attempts that failed, by target and VM.
CREATE TABLE backup_failures (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- Who is notified of failures: at most one row.
CREATE TABLE notify (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The backups in all targets. Those of the cluster's state have an empty guest.
CREATE TABLE backups (
    id     BLOB NOT NULL PRIMARY KEY,
    guest  TEXT NOT NULL,
    record BLOB NOT NULL
) STRICT;
CREATE INDEX backups_by_guest ON backups (guest);

-- What VMs without a template refer to. No template has an empty name.
INSERT INTO template_versions VALUES ('', zeroblob(32), zeroblob(32), 1, 1, 'raw', 1, 0, 0, x'');
