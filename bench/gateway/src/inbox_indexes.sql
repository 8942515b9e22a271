CREATE UNIQUE INDEX IF NOT EXISTS heads_key ON heads (inbox);
CREATE UNIQUE INDEX IF NOT EXISTS events_key ON events (inbox, seq);
CREATE INDEX IF NOT EXISTS history ON events (inbox, peer, seq);
CREATE UNIQUE INDEX IF NOT EXISTS retries ON events (sender, client_id) WHERE inbox <> sender;
CREATE UNIQUE INDEX IF NOT EXISTS conversations_key ON conversations (inbox, peer);
