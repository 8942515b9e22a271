//! Bans and mutes: those of `chatctl group` as a moderator, and those of `chatctl user` through the server API.

use std::time::Duration;

use bytes::Bytes;
use chat_client::{Client, SanctionKind, SanctionTerms, Target};
use clap::Args;
use serde_json::json;

use crate::{
    failure::Failure,
    names,
    options::{Format, Global, seconds},
    output,
    server_api::{Api, encode},
};

#[derive(Args, Debug)]
pub(crate) struct Terms {
    /// The reason, which the user is shown.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// How long it lasts, such as 90s or 24h [default: until it is lifted].
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| seconds(text, 1..=u32::MAX.into()))]
    duration: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct InGroup {
    /// The group's name or id.
    group: String,
    /// The user's name. The user need not be a member.
    name: String,
}

fn word(kind: SanctionKind) -> &'static str {
    if kind == SanctionKind::Ban {
        "ban"
    } else {
        "mute"
    }
}

/// Imposes a sanction in a group, or lifts it if there are no terms.
pub(super) async fn in_group(
    global: &Global,
    client: &Client,
    InGroup { group, name }: InGroup,
    kind: SanctionKind,
    terms: Option<Terms>,
) -> Result<(), Failure> {
    let (group, user) = (names::group(client, &group).await?, Target::name(&name));
    let holds = terms.is_some();
    if let Some(Terms { reason, duration }) = terms {
        let mut terms = SanctionTerms::default();
        terms.reason = reason.unwrap_or_default();
        terms.duration = duration.map(Duration::from_secs);
        client.group_sanction(group, user, kind, terms).await?;
    } else {
        client.group_lift(group, user, kind).await?;
    }
    changed(global, &name, kind, holds);
    Ok(())
}

/// Imposes a sanction in the whole app, or lifts it if there are no terms.
pub(super) async fn in_app(
    global: &Global,
    api: &Api,
    name: &str,
    kind: SanctionKind,
    terms: Option<Terms>,
) -> Result<(), Failure> {
    let path = format!("/users/{}/sanctions/{}", encode(name), word(kind));
    let body = terms.map(|it| json!({"reason": it.reason, "duration_seconds": it.duration}));
    let holds = body.is_some();
    // The sanction creates the user. A key that may not read users learns nothing.
    let user = format!("/users/{}", encode(name));
    if holds
        && api
            .call("GET", &user, None)
            .await
            .is_err_and(|it| it.is_missing)
    {
        output::remark(&format!(
            "nobody has the name {} yet, and names are case-sensitive: the {} applies to whoever signs in with it",
            output::clean(name),
            word(kind)
        ));
    }
    api.call(if holds { "PUT" } else { "DELETE" }, &path, body)
        .await?;
    changed(global, name, kind, holds);
    Ok(())
}

fn changed(global: &Global, name: &str, kind: SanctionKind, holds: bool) {
    let (kind, state) = (word(kind), if holds { "holds" } else { "is lifted" });
    let line = format!("the {kind} of {} {state}", output::clean(name));
    output::result(
        global.output,
        &line,
        &json!({"name": name, "kind": kind, "holds": holds}),
    );
}

/// Prints the bans and mutes of a group.
pub(super) async fn list(global: &Global, client: &Client, group: &str) -> Result<(), Failure> {
    let group = names::group(client, group).await?;
    let (mut all, mut cursor) = (Vec::new(), Some(Bytes::new()));
    while let Some(after) = cursor {
        let page = client.group_sanctions(group, after, 200).await?;
        cursor = page.next;
        all.extend(page.sanctions);
    }
    if global.output == Format::Table {
        let rows = all.into_iter().map(|it| {
            let end = it.until_ms.map_or_else(|| "never".into(), output::time);
            vec![it.name, word(it.kind).into(), end, it.reason]
        });
        output::table(&["name", "kind", "ends", "reason"], rows.collect());
        return Ok(());
    }
    for it in all {
        output::json(&json!({
            "user": it.user.to_string(),
            "name": it.name,
            "kind": word(it.kind),
            "reason": it.reason,
            "sinceMs": it.since_ms.to_string(),
            "untilMs": it.until_ms.map(|ms| ms.to_string()),
        }));
    }
    Ok(())
}
