-- Each `body` is a protobuf message followed by its CRC-32. The other columns are derived from it, or are keys.
CREATE TABLE settings (name TEXT PRIMARY KEY, body BLOB NOT NULL) WITHOUT ROWID;

CREATE TABLE conversations (
    id INTEGER PRIMARY KEY,
    is_pinned INTEGER NOT NULL,
    place INTEGER, -- It orders the list, and is NULL for a conversation that the list omits.
    is_stale INTEGER NOT NULL,
    has_unconfirmed_mark INTEGER NOT NULL,
    revalidated_ms INTEGER NOT NULL,
    body BLOB NOT NULL
);
CREATE INDEX list ON conversations (is_pinned, place) WHERE place IS NOT NULL;
CREATE INDEX stale ON conversations (id) WHERE is_stale;
CREATE INDEX unconfirmed ON conversations (id) WHERE has_unconfirmed_mark;
CREATE INDEX checked ON conversations (revalidated_ms);

CREATE TABLE messages (
    conversation INTEGER NOT NULL,
    id INTEGER NOT NULL,
    thread INTEGER NOT NULL,
    is_shown INTEGER NOT NULL,
    is_deleted INTEGER NOT NULL,
    is_incoming INTEGER NOT NULL, -- It counts as unread until it is seen.
    is_mention INTEGER NOT NULL,
    seq INTEGER NOT NULL, -- Its place in the inbox, or in a channel's log.
    chunk INTEGER NOT NULL, -- Its chunk of the recovery archive, or 0.
    body BLOB NOT NULL,
    PRIMARY KEY (conversation, id)
) WITHOUT ROWID;
CREATE INDEX threads ON messages (conversation, thread, id) WHERE thread != 0;
CREATE INDEX archived ON messages (chunk) WHERE chunk != 0;

-- `changes` counts those that are not uploaded.
CREATE TABLE chunks (number INTEGER PRIMARY KEY, bytes INTEGER NOT NULL, changes INTEGER NOT NULL);
CREATE TRIGGER chunk_written AFTER INSERT ON messages WHEN new.chunk != 0
BEGIN UPDATE chunks SET changes = changes + 1 WHERE number = new.chunk; END;
CREATE TRIGGER chunk_shortened AFTER DELETE ON messages WHEN old.chunk != 0
BEGIN UPDATE chunks SET changes = changes + 1 WHERE number = old.chunk; END;

CREATE TABLE outbox (
    number INTEGER PRIMARY KEY AUTOINCREMENT,
    conversation INTEGER NOT NULL,
    state TEXT NOT NULL, -- queued, sent or failed
    client_id BLOB,
    target INTEGER NOT NULL, -- The message that an operation changes, or 0.
    body BLOB NOT NULL
);
CREATE INDEX outbox_conversations ON outbox (conversation, target);
CREATE INDEX outbox_states ON outbox (state, conversation, client_id IS NULL);
CREATE INDEX outbox_ids ON outbox (client_id);

-- Requests that no user waits for. A newer one replaces the one with its name.
CREATE TABLE jobs (number INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE, body BLOB NOT NULL);

-- The acknowledged events of encrypted groups, until they are decrypted.
CREATE TABLE ciphertexts (number INTEGER PRIMARY KEY AUTOINCREMENT, conversation INTEGER NOT NULL, body BLOB NOT NULL);
CREATE INDEX ciphertext_conversations ON ciphertexts (conversation);

-- The MLS state of each group, and the device's keys under 0.
CREATE TABLE mls (conversation INTEGER PRIMARY KEY, body BLOB NOT NULL);

CREATE TABLE drafts (
    conversation INTEGER NOT NULL,
    thread INTEGER NOT NULL,
    body BLOB NOT NULL,
    PRIMARY KEY (conversation, thread)
) WITHOUT ROWID;

CREATE TABLE blocked (user INTEGER PRIMARY KEY);

PRAGMA user_version = 1;
