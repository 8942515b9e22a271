-- The display names of users. It is only a cache, so it is created in any database that lacks it.
CREATE TABLE IF NOT EXISTS names (
    user INTEGER PRIMARY KEY,
    read_ms INTEGER NOT NULL, -- When the profile was read, or 0 if it is due.
    is_kept INTEGER NOT NULL, -- A stored conversation or message has named the user.
    body BLOB -- It is NULL until the first read.
);
CREATE INDEX IF NOT EXISTS name_ages ON names (read_ms);
