//! `chatctl app`: lists, limits, suspends and deletes apps.

mod delete;

use chat_admin::{App, AppLimits};
use clap::Subcommand;

use super::status::admin;
use crate::{
    failure::Failure,
    options::{Format, Global},
    output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// List the apps that have data, a key, a webhook or a limit.
    List,
    /// Set an app's rate limit, which its clients and its backend share.
    Limit {
        /// The app.
        app: String,
        /// The messages per second in the whole cluster, or 0 for limits.app_sends_per_second.
        #[arg(long, value_name = "COUNT")]
        sends_per_second: u32,
    },
    /// Close an app's connections and refuse new ones. Its backend can only read and remove.
    Suspend {
        /// The app.
        app: String,
    },
    /// End a suspension, or allow the name of a deleted app again.
    Resume {
        /// The app.
        app: String,
    },
    /// Suspend an app, and delete its groups, users, reports, webhooks and keys. Repeat it to resume.
    Delete(delete::Options),
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let mut limits = AppLimits::default();
    match options {
        Options::List => return list(global.output, admin.apps().await?.apps),
        Options::Delete(options) => return delete::run(global, &admin, options).await,
        Options::Limit {
            app,
            sends_per_second,
        } => (limits.app, limits.sends_per_second) = (app, Some(sends_per_second)),
        Options::Suspend { app } => (limits.app, limits.suspended) = (app, Some(true)),
        Options::Resume { app } => (limits.app, limits.suspended) = (app, Some(false)),
    }
    let apps = admin.apps().await.map(|it| it.apps);
    if apps.is_ok_and(|all| all.iter().all(|it| it.name != limits.app)) {
        output::remark(&format!(
            "the app {:?} has no data, key or webhook: check its name",
            limits.app
        ));
    }
    let limits = admin.set_app_limits(&limits).await?;
    let state = state(limits.suspended == Some(true));
    let line = format!(
        "the app {:?} is {state}, and its rate limit is {}",
        limits.app,
        rate(limits.sends_per_second.unwrap_or(0))
    );
    output::result(global.output, &line, &output::value(&limits)?);
    Ok(())
}

const fn state(is_suspended: bool) -> &'static str {
    if is_suspended { "suspended" } else { "active" }
}

fn rate(sends_per_second: u32) -> String {
    match sends_per_second {
        0 => "the default".into(),
        sends => format!("{sends}/s"),
    }
}

fn list(format: Format, apps: Vec<App>) -> Result<(), Failure> {
    if format == Format::Json {
        return apps
            .iter()
            .try_for_each(|it| output::value(it).map(|it| output::json(&it)));
    }
    let row = |it: App| {
        let data = if it.has_data { "yes" } else { "no" };
        vec![
            it.name,
            state(it.suspended).into(),
            rate(it.sends_per_second),
            data.into(),
            it.api_keys.to_string(),
            it.webhooks.to_string(),
        ]
    };
    output::table(
        &["app", "state", "limit", "data", "keys", "webhooks"],
        apps.into_iter().map(row).collect(),
    );
    Ok(())
}
