//! The SQL of the layout that does chatd's job for direct messages: an event in both inboxes, gapless
//! sequences, a history index, a conversation list with unread counts, and deduplication.

/// The tables and their indexes.
pub const SCHEMA: &str = concat!(
    include_str!("inbox_tables.sql"),
    include_str!("inbox_indexes.sql")
);

/// Stores a sender's batch, and returns the receiver's and the sender's number of each message. Heads are
/// locked in key order, which avoids deadlocks. A retry violates an index and rolls back, so no number is lost.
pub const INSERT: &str = "WITH copies AS (
        SELECT inbox, peer, n, client_id, content,
            row_number() OVER (PARTITION BY inbox ORDER BY n DESC) - 1 AS later
        FROM unnest($1::bigint[], $4::bytea[], $5::bytea[])
                WITH ORDINALITY AS sent (receiver, client_id, content, n),
            LATERAL (VALUES (receiver, $2::bigint), ($2, receiver)) AS sides (inbox, peer)
    ), raised AS (
        INSERT INTO heads SELECT inbox, count(*) FROM copies GROUP BY 1 ORDER BY 1
        ON CONFLICT (inbox) DO UPDATE SET seq = heads.seq + excluded.seq RETURNING inbox, seq
    ), numbered AS (
        SELECT copies.*, seq - later AS seq FROM copies JOIN raised USING (inbox)
    ), stored AS (
        INSERT INTO events SELECT inbox, seq, peer, $2, $3, client_id, content FROM numbered
    ), listed AS (
        INSERT INTO conversations
        SELECT inbox, peer, max(seq), count(*) FILTER (WHERE inbox <> $2) FROM numbered GROUP BY 1, 2
        ON CONFLICT (inbox, peer) DO UPDATE
        SET last_seq = excluded.last_seq, unread = conversations.unread + excluded.unread
    )
    SELECT seq FROM numbered ORDER BY n, inbox = $2";

/// The receiver's number of a message that is stored already.
pub const FIND: &str =
    "SELECT seq FROM events WHERE sender = $1 AND client_id = $2 AND inbox <> sender";

pub const PENDING: &str = "SELECT seq, sender, ts_ms, client_id, content, peer FROM events
    WHERE inbox = $1 AND seq > $2 ORDER BY seq LIMIT $3";

pub const PAGE: &str = "SELECT seq, sender, ts_ms, client_id, content, peer FROM events
    WHERE inbox = $1 AND peer = $2 ORDER BY seq DESC LIMIT $3";
