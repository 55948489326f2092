-- What feature level 3 adds to the tables.

-- The last retention rules, by VM and target.
CREATE TABLE retentions (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- What nodes have of VMs that the state has forgotten, by VM.
CREATE TABLE ahead (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- At most one row: the histories of this cluster.
CREATE TABLE lineage (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The detached disks of deleted VMs, by VM.
CREATE TABLE orphans (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The problems that people have been notified of, by key.
CREATE TABLE alerts (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;
