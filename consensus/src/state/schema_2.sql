-- What feature level 2 adds to the tables. Run by the command that raises the level.

-- The CAs for HTTPS. The first one signs the nodes' certificates; the second one, if there is one, will replace it.
CREATE TABLE https_cas (
    number      INTEGER NOT NULL PRIMARY KEY CHECK (number > 0),
    certificate BLOB    NOT NULL,
    key         BLOB    NOT NULL,
    created_at  INTEGER NOT NULL CHECK (created_at >= 0)
) STRICT;
