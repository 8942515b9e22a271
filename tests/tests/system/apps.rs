//! The features that an app builds on, tested with real nodes. Each module covers one feature.

#![expect(clippy::too_many_lines, reason = "a scenario reads best in one piece")]

mod accounts;
mod across_features;
mod api_access;
mod app_move;
mod backend;
mod backup;
mod channels;
mod directory;
mod disk_search;
mod encryption;
mod erasure;
mod import;
mod json_client;
mod lifecycle;
mod load;
mod lost_cursors;
mod manual;
mod media;
mod moderation;
mod native_push;
mod objects;
mod operations;
mod permissions;
mod push;
mod ranking;
mod repetitions;
mod search;
mod search_api;
mod server_api;
mod signals;
mod signed_in;
mod signing_key;
mod split;
mod support;
mod tenants;
mod threads;
mod unread;
mod voice;
mod webhooks;
