-- What feature level 5 changes.

-- The role `user`. SQLite cannot change a constraint in place.
ALTER TABLE api_tokens RENAME TO api_tokens_4;

CREATE TABLE api_tokens (
    id          INTEGER NOT NULL PRIMARY KEY CHECK (id > 0),
    description TEXT    NOT NULL,
    hash        BLOB    NOT NULL UNIQUE CHECK (length(hash) = 32),
    role        TEXT    NOT NULL CHECK (role IN ('user', 'viewer', 'operator', 'admin')),
    expires_at  INTEGER CHECK (expires_at >= 0),
    created_at  INTEGER NOT NULL CHECK (created_at >= 0),
    -- The labels of the VMs that it is for; none: for all.
    scope       BLOB
) STRICT;

INSERT INTO api_tokens SELECT * FROM api_tokens_4;
DROP TABLE api_tokens_4;
