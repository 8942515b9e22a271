//! `chatctl app delete`: removes all that an app has, with ordinary requests of the server API.
//!
//! The command makes a key of its own for them. That key is valid in no other app and no other cluster.

use std::{collections::BTreeMap, time::Duration};

use chat_admin::{ApiKeyRequest, AppLimits};
use chat_client::admin::{Admin, AdminError};
use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use crate::commands::app_move::import as moved;
use crate::server_api::{self, Api, encode, text};
use crate::{
    failure::{FAILED, Failure},
    options::Global,
    output,
};

const SERVER: &str = "@server";
const KEY_NAME: &str = "chatctl app delete";
/// The time in which every node learns of a suspension.
const SUSPENSION_SPREADS: Duration = Duration::from_secs(2);
/// The deletions that run at a time.
const AT_ONCE: usize = 8;
/// What is deleted, in this order, with the field that names an item.
const LISTS: [(&str, &str); 4] = [
    ("groups", "id"),
    ("users", "name"),
    ("reports", "id"),
    ("webhooks", "name"),
];

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The app.
    app: String,
    /// Only count what would be deleted, with a temporary key that can only read.
    #[arg(long)]
    dry_run: bool,
    /// Confirm the deletion, which cannot be undone.
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// The server API. TLS is used with https://, and for another machine unless the address has http://.
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = "CHATCTL_API",
        default_value = "127.0.0.1:7446"
    )]
    api: String,
}

pub(super) async fn run(global: &Global, admin: &Admin, options: Options) -> Result<(), Failure> {
    let Options {
        app,
        dry_run,
        yes,
        api,
    } = options;
    if !dry_run && !yes {
        return Err(Failure::usage(
            "deleting an app cannot be undone, not even by importing its export",
        )
        .hint("see what it has with --dry-run, and add --yes to confirm it"));
    }
    if admin.apps().await?.apps.iter().all(|it| it.name != app) {
        return Err(Failure::new(FAILED, format!("there is no app {app:?}"))
            .hint("`chatctl app list` shows the apps"));
    }
    let scopes = if dry_run {
        "users:read,groups:read,messages:read,webhooks:read"
    } else {
        "all,cluster:import"
    };
    let mut request = ApiKeyRequest {
        app: app.clone(),
        name: KEY_NAME.into(),
        scopes: scopes.split(',').map(String::from).collect(),
    };
    let key = match admin.create_api_key(&request).await {
        // The previous release does not know the last scope.
        Err(AdminError::Refused { status: 400, .. }) if !dry_run => {
            request.scopes.pop();
            admin.create_api_key(&request).await?
        }
        created => created?,
    };
    let api = Api::new(
        global,
        server_api::Options::new(api, key.key.unwrap_or_default(), app.clone()),
        "",
    );
    let counts = delete(admin, &api, &app, &key.id, dry_run).await;
    let revoked = revoke(admin, &key.id).await;
    let counts = counts.map_err(|it| {
        if dry_run {
            it
        } else {
            it.hint("check --api, and run the same command again to resume")
        }
    })?;
    revoked?;
    let parts = Vec::from_iter(
        counts
            .iter()
            .map(|(what, count)| format!("{what}: {count}")),
    );
    let verb = if dry_run { "would delete" } else { "deleted" };
    output::result(
        global.output,
        &format!("{verb} the app {app:?} ({})", parts.join(", ")),
        &json!(counts),
    );
    if !dry_run {
        output::remark(
            "the name stays suspended until `chatctl app resume`, and the nodes purge the data as after any erasure",
        );
    }
    Ok(())
}

async fn revoke(admin: &Admin, id: &str) -> Result<(), Failure> {
    let id = u64::from_str_radix(id, 16).unwrap_or_default();
    match admin.revoke_api_key(id).await {
        // A deletion that runs at the same time has revoked it.
        Ok(_) | Err(AdminError::Refused { status: 404, .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn delete(
    admin: &Admin,
    api: &Api,
    app: &str,
    own_key: &str,
    dry_run: bool,
) -> Result<BTreeMap<&'static str, usize>, Failure> {
    // A wrong --api must not leave the app suspended.
    api.all("/webhooks").await?;
    if !dry_run {
        let mut limits = AppLimits::default();
        (limits.app, limits.suspended) = (app.into(), Some(true));
        limits.sends_per_second = Some(0);
        admin.set_app_limits(&limits).await?;
        tokio::time::sleep(SUSPENSION_SPREADS).await;
        moved::cancel(api).await?;
        delete_server_messages(api).await?;
    }
    let mut counts = BTreeMap::new();
    for (list, field) in LISTS {
        let (mut progress, count) = (output::Progress::new(list), counts.entry(list).or_default());
        // The last pass finds nothing, so it also catches what a request in flight has added.
        loop {
            let (before, mut cursor) = (*count, Some(String::new()));
            while let Some(mut page) = api.page(&format!("/{list}"), &mut cursor).await? {
                page.retain(|it| list != "users" || it[field] != SERVER);
                let removals = page
                    .iter()
                    .filter(|_| !dry_run)
                    .map(|it| remove(api, list, &it[field]));
                stream::iter(removals)
                    .buffer_unordered(AT_ONCE)
                    .try_collect::<()>()
                    .await?;
                *count += page.len();
                progress.add(page.len());
            }
            if dry_run || *count == before {
                break;
            }
        }
    }
    if !dry_run {
        let mut rights = api.call("GET", "/permissions", None).await?;
        let all = rights.as_object_mut().into_iter().flatten();
        all.for_each(|(_, it)| *it = true.into());
        api.call("PATCH", "/permissions", Some(rights)).await?;
        if !moved::delete_server(api).await? {
            output::remark(
                "the profile of @server stays: finalize the upgrade, and run the same command again",
            );
        }
    }
    let has_model = admin.ranking().await?.apps.iter().any(|it| it.app == app);
    counts.insert("ranking_models", has_model.into());
    let mut keys = admin.api_keys().await?.keys;
    keys.retain(|it| it.app == app && it.id != own_key);
    counts.insert("api_keys", keys.len());
    if has_model && !dry_run {
        admin.delete_ranking(app).await?;
    }
    for key in keys.iter().filter(|_| !dry_run) {
        revoke(admin, &key.id).await?;
    }
    Ok(counts)
}

/// The backend's own name cannot be erased.
async fn delete_server_messages(api: &Api) -> Result<(), Failure> {
    let path = format!("/users/{}/message-deletions", encode(SERVER));
    let mut cursor = Value::Null;
    loop {
        let request = json!({"since_ms": 0, "cursor": cursor});
        cursor = match api.call("POST", &path, Some(request)).await {
            Err(failure) if failure.is_missing => Value::Null,
            answer => answer?["next_cursor"].take(),
        };
        if cursor.is_null() {
            return Ok(());
        }
    }
}

async fn remove(api: &Api, list: &str, name: &Value) -> Result<(), Failure> {
    let path = format!("/{list}/{}", encode(&text(name)));
    let done = match list {
        "users" => {
            api.call(
                "POST",
                &format!("{path}/erasures"),
                Some(json!({"messages": true})),
            )
            .await
        }
        _ => api.call("DELETE", &path, None).await,
    };
    match done {
        Err(failure) if !failure.is_missing => Err(failure),
        _ => Ok(()),
    }
}
