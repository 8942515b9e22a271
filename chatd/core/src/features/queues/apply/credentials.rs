//! Stores the API keys (family 133) and the webhook endpoints (family 134) in shard 0, each by its id.
//!
//! A change of an endpoint also rewrites the subscriptions in the settings, which shard 0 then sends to
//! every shard. A subscription for which the settings have no room is copied into its app's policy by the caller.

use chat_proto::error::Code;
use prost::Message;

use crate::base::level::Feature;
use crate::rpc::service::Reply;
use crate::schema::command::queues::{ApiKey, ApiKeyChange, Endpoint, WebhookChange};
use crate::schema::rows::family::{API_KEY, ENDPOINT};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::queue::{
    MAX_API_KEYS, MAX_CREDENTIALS, MAX_ENDPOINTS, MAX_ENDPOINTS_PER_APP, PUSH_QUEUE,
    all_credentials, decode_rows, source_url_key,
};
use crate::schema::settings::subscription::EventKind;
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::effects::Notice;

fn fits(value: &impl Message) -> Stepped<()> {
    if value.encoded_len() > keys::MAX_VALUE_BYTES {
        return refuse(
            Code::InvalidArgument,
            "the fields are longer than 4 KiB together",
        );
    }
    Ok(())
}

/// The limit on API keys or on endpoints, given the one below feature level 6.
fn most(shard: &View<'_>, earlier: usize) -> usize {
    if has_tenants(shard) {
        MAX_CREDENTIALS
    } else {
        earlier
    }
}

pub(super) fn has_tenants(shard: &View<'_>) -> bool {
    shard
        .settings()
        .is_some_and(|it| it.level().has(Feature::Backend))
}

/// Stores or deletes an API key.
pub(crate) fn api_key(
    shard: &View<'_>,
    change: &ApiKeyChange,
    changes: &mut Changes,
) -> Stepped<()> {
    let key = keys::of_shard(API_KEY, &[change.key.id]);
    if change.delete {
        changes.delete(key);
        changes.reply(Reply::Done);
        return Ok(());
    }
    let most = most(shard, MAX_API_KEYS);
    let stored = match shard.load::<ApiKey>(&key)? {
        Some(stored) if stored.hash == change.key.hash => stored,
        Some(_) => return refuse(Code::Conflict, "another key has this id: try again"),
        None if shard.range(&all_credentials(API_KEY))?.len() >= most => {
            let full = format!("a cluster has at most {most} API keys: revoke one first");
            return refuse(Code::LimitExceeded, full);
        }
        None => ApiKey {
            created_ms: shard.context.ts_ms,
            ..change.key.clone()
        },
    };
    fits(&stored)?;
    changes.put(key, &stored);
    changes.reply(Reply::ApiKeys(vec![stored]));
    Ok(())
}

/// Creates, replaces or deletes an endpoint.
pub(crate) fn webhook(
    shard: &View<'_>,
    change: &WebhookChange,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut new = change.endpoint.clone();
    let mut endpoints: Vec<Endpoint> = decode_rows(&shard.range(&all_credentials(ENDPOINT))?)?;
    let at = endpoints
        .iter()
        .position(|it| it.app == new.app && it.name == new.name);
    let old = at.map(|at| endpoints.remove(at));
    let mut settings = shard.settings().cloned().unwrap_or_default();
    // The clock keeps a change newer than one that shard 0 has lost and other shards kept.
    let revision = (settings.webhooks_revision + 1).max(shard.context.ts_ms);
    new.url_revision = match &old {
        Some(old) if old.url == new.url || !old.is_in_policy() => old.url_revision,
        None if settings.webhooks.len() < MAX_ENDPOINTS => 0,
        _ if has_tenants(shard) => revision,
        _ => 0,
    };
    new.has_source_url = shard.has(&source_url_key(&new.url))?;
    if let Some(old) = &old {
        changes.delete(keys::of_shard(ENDPOINT, &[old.id]));
        new.id = old.id;
        if change.keep_secret {
            new.secret = old.secret.clone();
        }
        if change.keep_fails_closed
            && old.events & EventKind::BeforeSend.bit() != 0
            && shard.context.rules.keeps_failure_mode_of_hooks()
        {
            new.fails_closed = old.fails_closed;
        }
    }
    let mut stored = Vec::new();
    if !change.delete {
        has_room(&endpoints, &new, most(shard, MAX_ENDPOINTS))?;
        fits(&new)?;
        changes.put(keys::of_shard(ENDPOINT, &[new.id]), &new);
        endpoints.push(new.clone());
        stored.push(new);
    }
    endpoints.retain(|it| !it.is_in_policy());
    endpoints.sort_unstable_by_key(|it| it.id);
    let webhooks: Vec<_> = endpoints.iter().map(Endpoint::subscription).collect();
    // From level 6 on, nodes read the endpoints only when the revision has changed.
    if webhooks != settings.webhooks || has_tenants(shard) && old.as_ref() != stored.first() {
        (settings.webhooks, settings.webhooks_revision) = (webhooks, revision);
        fits(&settings)?;
        changes.put(keys::settings(), &settings);
        changes.notice(Notice::Settings(settings.clone()));
    }
    changes.reply(Reply::Endpoints {
        revision: settings.webhooks_revision,
        endpoints: stored,
    });
    Ok(())
}

fn has_room(others: &[Endpoint], new: &Endpoint, most: usize) -> Stepped<()> {
    if new.id <= PUSH_QUEUE || others.iter().any(|it| it.id == new.id) {
        return refuse(Code::Conflict, "another queue has this id: try again");
    }
    let is_hook = |it: &Endpoint| it.app == new.app && it.events & EventKind::BeforeSend.bit() != 0;
    if let Some(other) = others.iter().find(|it| is_hook(new) && is_hook(it)) {
        let taken = format!(
            "the webhook {:?} has message.before_send already, and an app has only one that does",
            other.name
        );
        return refuse(Code::Conflict, taken);
    }
    let of_app = others.iter().filter(|it| it.app == new.app).count();
    if of_app >= MAX_ENDPOINTS_PER_APP || others.len() >= most {
        let full = format!(
            "an app has at most {MAX_ENDPOINTS_PER_APP} webhooks, and a cluster {most}: \
             delete one first"
        );
        return refuse(Code::LimitExceeded, full);
    }
    Ok(())
}
