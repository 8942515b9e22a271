//! `chatctl import`: imports history with its original times, through the server API.
//!
//! The whole input is first checked and sorted in a temporary file, so a malformed record changes nothing, and the
//! memory does not grow with the number of messages. The server stores each message once, so a repeated import resumes.

mod existing;
mod export;
mod fit;
mod later;
mod lines;
mod markup;
mod parts;
mod plan;
mod record;
mod requests;
mod sendbird;
mod service;
mod slack;
mod source;
mod spool;
mod stream;
mod time;
mod upload;

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};

use super::app_move::{self, import as moved};
use crate::{
    failure::{FAILED, Failure},
    options::{Format, Global},
    output,
    server_api::{self, Api},
};
use plan::{Counts, Plan};
use requests::Terms;
use slack::Accounts;
use source::Source;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// A JSON Lines file, `-` for standard input, or an export of Slack, Stream Chat or Sendbird as a file, a zip file or a folder.
    path: PathBuf,
    /// Check the input and show what would be imported, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Put this before the id of every group, to keep two sources apart.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    id_prefix: String,
    /// For Stream Chat and Sendbird: whether members could read the messages from before their join. With false, those are left out.
    #[arg(long, value_name = "BOOL")]
    earlier_history: Option<bool>,
    #[command(flatten)]
    consent: moved::Consent,
    #[command(flatten)]
    api: server_api::Options,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let (path, consent, dry_run) = (&options.path, options.consent, options.dry_run);
    let Some(header) = app_move::file::read_header(path)? else {
        return import_records(global, options, false).await;
    };
    if !moved::is_of(&header, options.api.app()) {
        moved::check_records(path, &header, consent, dry_run)?;
        return import_records(global, options, true).await;
    }
    if !options.id_prefix.is_empty() {
        let kept = "an app keeps its ids when it moves: leave out --id-prefix";
        return Err(Failure::usage(kept));
    }
    let api = Api::new(global, options.api, "");
    moved::run(global, &api, (path, &header), consent, dry_run).await
}

/// Imports history. With `is_export`, the input is a file of `chatctl export`, of which only the records count.
async fn import_records(global: &Global, options: Options, is_export: bool) -> Result<(), Failure> {
    let api = Api::new(global, options.api, "");
    let terms: Terms = serde_json::from_value(api.call("GET", "/import", None).await?)
        .map_err(|_| Failure::new(FAILED, "this is not the server API: check --api"))?;
    let file = spool::File::create()?;
    let (mut plan, bar) = (
        Plan::new(file.spool()?, terms, options.id_prefix.clone()),
        output::byte_bar(global.output),
    );
    bar.set_message("checking");
    let source = Source::open(&options.path, &bar)?;
    let is_slack = matches!(source, Source::Slack(_));
    match source {
        Source::Slack(mut export) => {
            let names = slack::list_names(&mut export)?;
            let accounts = Accounts::fetch(&api, terms, &names, &options.id_prefix).await?;
            slack::read(export, accounts, &mut plan, &bar)?;
        }
        Source::Files(export) => {
            source::read_files(export, options.earlier_history, &mut plan, &bar)?
        }
        Source::File(text) if is_export => lines::read(text.input, text.name, true, &mut plan)?,
        Source::File(text) => source::read_file(text, options.earlier_history, &mut plan)?,
    }
    bar.finish_and_clear();
    if terms.is_complete() {
        plan.check_at_server(&api).await?;
    } else {
        output::remark(
            "this server cannot validate the input in advance, remove members, or import roles and pins: upgrade it first to get those",
        );
    }
    let erased = existing::find_erased(&api, terms, &plan.names).await?;
    let (spool, mut counts) = plan.finish()?;
    let print = |lines: &[String], value: &Value| match global.output {
        Format::Json => output::json(value),
        Format::Table => lines.iter().for_each(|it| output::say(it)),
    };
    if options.dry_run {
        let lines = [format!("would import {counts}"), terms.retention()];
        print(&lines, &summarize(&counts, terms)?);
        later::check(&api, terms, &spool, &counts).await?;
        return existing::check_places(&api, terms, &spool, &erased).await;
    }
    later::check(&api, terms, &spool, &counts).await?;
    let bar = output::bar(global.output, counts.messages, "importing");
    let done = upload::run(
        &api,
        terms,
        is_slack,
        counts.as_of_ms(),
        erased,
        spool,
        &bar,
    )
    .await;
    bar.finish_and_clear();
    let done = done.map_err(|it| {
        it.hint("run the same command again to resume: no message is stored twice")
    })?;
    counts.take_back_pins(done.lost_pins);
    counts.leave_out("reactions", done.lost_reactions);
    let mut value = summarize(&counts, terms)?;
    value["result"] = json!(done);
    let read = format!("read {counts}");
    print(&[read, done.to_string(), terms.retention()], &value);
    match done.refused {
        0 => Ok(()),
        refused => Err(Failure::new(
            FAILED,
            format!("the server has refused {refused} of the records"),
        )),
    }
}

fn summarize(counts: &Counts, terms: Terms) -> Result<Value, Failure> {
    let mut value = output::value(counts)?;
    value["retention_age_seconds"] = terms.retention_age_seconds.into();
    value["retention_bytes"] = terms.retention_bytes.into();
    Ok(value)
}

#[cfg(test)]
mod tests;
