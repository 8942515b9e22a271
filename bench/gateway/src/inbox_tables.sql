CREATE TABLE IF NOT EXISTS heads (inbox bigint, seq bigint) WITH (fillfactor = 80);
CREATE TABLE IF NOT EXISTS events (
    inbox bigint, seq bigint, peer bigint, sender bigint, ts_ms bigint, client_id bytea, content bytea);
CREATE TABLE IF NOT EXISTS conversations (
    inbox bigint, peer bigint, last_seq bigint, unread int) WITH (fillfactor = 80);
