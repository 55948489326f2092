-- What feature level 4 adds to the tables.

-- The forwards, by the address and ports that they open.
CREATE TABLE forwards (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The last reboot of hosts in turn; at most one row.
CREATE TABLE reboot (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The settings of the cluster; at most one row.
CREATE TABLE settings (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The rules of the firewall, by their ids.
CREATE TABLE net_rules (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;

-- The provider of single sign-on, and the rules for its groups; at most one row.
CREATE TABLE sso (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;
