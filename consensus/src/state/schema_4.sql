-- What feature level 4 adds to the tables. Run by the command that raises the level.

-- The forwards, by the address and ports that they open.
CREATE TABLE forwards (
    name   TEXT NOT NULL PRIMARY KEY,
    record BLOB NOT NULL
) STRICT;
