//! Imports a file of `chatctl export` into an app of the same name.

use std::path::Path;

use clap::Args;
use futures_util::future::{try_join, try_join_all};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::erased::{self, ErasedHere};
use super::file::{self, Counts, Header, Lines, Totals, has_type};
use super::{parse, request};
use crate::failure::{FAILED, Failure};
use crate::options::{Format, Global};
use crate::output;
use crate::server_api::{Api, encode};

/// The number of parts in an export of this format. They are stored side by side.
const LANES: usize = 4;

/// What an operator accepts.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Consent {
    /// Import a file of `chatctl export` although some of it cannot move. Without this, the command counts that and stops.
    #[arg(long)]
    accept_losses: bool,
    /// Let a file of `chatctl export` replace the users and groups that were written to in this cluster, with what was written.
    #[arg(long)]
    replace: bool,
    /// Let a whole export bring back the users and messages that were erased in this cluster before it was made. It stores the whole app anew.
    #[arg(long)]
    restore_erased: bool,
    /// Import a file of `chatctl export` into a cluster with other apps. A forged file can reach those, so it must come from people whom you trust with them.
    #[arg(long)]
    trust_file: bool,
}

/// The steps of one import. Without an export's cut, they remove an unfinished import.
struct Steps<'a> {
    api: &'a Api,
    cut: Option<&'a str>,
}

#[derive(Deserialize)]
struct Target {
    is_unfinished: bool,
    /// Whether only the last step is missing.
    is_stored: bool,
    stores_files: bool,
    has_other_apps: bool,
}

#[derive(Default, Deserialize)]
struct Written {
    users: u64,
    groups: u64,
    erased: Vec<ErasedHere>,
    next: Option<String>,
}

impl Steps<'_> {
    async fn take(&self, mut step: Value) -> Result<String, Failure> {
        step["cut"] = self.cut.into();
        request(self.api, "POST", "/import", &step.to_string()).await
    }

    /// Lets the app run again. The cluster refuses this if the import has changed anything.
    async fn abort(&self) -> Result<String, Failure> {
        self.take(json!({"step": "finish"})).await
    }

    /// Counts the users and groups that were written to in this cluster, and discards them if the import `replaces` them.
    async fn review(&self, replaces: bool) -> Result<Written, Failure> {
        let survey: Value = parse(&self.take(json!({"step": "survey"})).await?)?;
        let review_part = async |first: &Value| {
            let (mut all, mut cursor) = (Written::default(), first.as_str().map(String::from));
            while cursor.is_some() {
                let step = json!({"step": "review", "survey": survey["survey"], "cursor": cursor, "replaces": replaces});
                let page: Written = parse(&self.take(step).await?)?;
                all.erased.extend(page.erased);
                (all.users, all.groups, cursor) =
                    (all.users + page.users, all.groups + page.groups, page.next);
            }
            Ok::<_, Failure>(all)
        };
        let parts = try_join_all(
            survey["parts"]
                .as_array()
                .into_iter()
                .flatten()
                .map(review_part),
        )
        .await;
        let ended = self
            .take(json!({"step": "end_survey", "survey": survey["survey"]}))
            .await;
        let parts = parts?;
        ended.map(|_| Written {
            users: parts.iter().map(|it| it.users).sum(),
            groups: parts.iter().map(|it| it.groups).sum(),
            erased: parts.into_iter().flat_map(|it| it.erased).collect(),
            next: None,
        })
    }
}

impl Written {
    const fn is_empty(&self) -> bool {
        self.users + self.groups == 0
    }

    fn check(&self, consent: Consent) -> Result<(), Failure> {
        if self.is_empty() || consent.replace {
            return Ok(());
        }
        let Self { users, groups, .. } = self;
        Err(Failure::new(FAILED, format!("the app has data in this cluster that no export has brought (users: {users}, groups: {groups})"))
            .hint("add --replace to delete what they have written here, for example after a rehearsal"))
    }
}

/// Stops at losses that the operator has not accepted.
fn check_losses(losses: &Counts, consent: Consent, dry_run: bool) -> Result<(), Failure> {
    for (what, count) in losses {
        output::remark(&format!("cannot move {what}: {count}"));
    }
    if losses.is_empty() || consent.accept_losses || dry_run {
        return Ok(());
    }
    Err(Failure::new(
        FAILED,
        "nothing was imported, because some of the export cannot move",
    )
    .hint("add --accept-losses to import the rest"))
}

/// Stops at a file that could reach other apps, because the shards cannot check what its rows name.
fn check_trust(target: &Target, consent: Consent, dry_run: bool) -> Result<(), Failure> {
    if !target.has_other_apps || consent.trust_file {
        return Ok(());
    }
    let cause = "this cluster has other apps, which a forged export could read, change or stop";
    if dry_run {
        output::remark(&format!("the import needs --trust-file, because {cause}"));
        return Ok(());
    }
    Err(Failure::new(FAILED, cause).hint(
        "add --trust-file if you trust the old cluster's operators and everybody who has had the file; otherwise remove its lines of the types export, rows, file and end, and import its records, which lack the ids, join times, sanctions, blocks, account data, files and encrypted conversations",
    ))
}

/// Checks an export for an app of another name, which can only take its records, because all ids follow from that name.
pub(crate) fn check_records(
    path: &Path,
    header: &Header,
    consent: Consent,
    dry_run: bool,
) -> Result<(), Failure> {
    let totals = file::verify(path)?;
    output::remark(&format!(
        "the export is of the app {:?}, and moves whole only to an app of that name",
        header.app
    ));
    let mut losses = totals.left_out;
    losses.extend(totals.only_in_rows);
    losses.insert(
        "ids of messages".into(),
        totals.counts.get("messages").copied().unwrap_or(0),
    );
    check_losses(&losses, consent, dry_run)
}

/// Whether an export can move whole to this app.
pub(crate) fn is_of(header: &Header, app: &str) -> bool {
    header.app == app
}

/// Refuses an import that needs more consent. Otherwise it returns the export's counts, and what the import replaces.
async fn check(
    steps: &Steps<'_>,
    (path, header): (&Path, &Header),
    target: &Target,
    consent: Consent,
    dry_run: bool,
) -> Result<(Totals, Written), Failure> {
    check_trust(target, consent, dry_run)?;
    let mut totals = file::verify(path)?;
    if !target.stores_files
        && let Some(files) = totals.counts.remove("files")
    {
        totals
            .left_out
            .insert("files, because this cluster has no media.url".into(), files);
    }
    let written = match target.is_stored {
        true => Written::default(),
        false => steps.review(false).await?,
    };
    erased::check(path, &header.app, &written.erased, consent.restore_erased)?;
    check_losses(&totals.left_out, consent, dry_run)?;
    written.check(consent)?;
    Ok((totals, written))
}

pub(crate) async fn run(
    global: &Global,
    api: &Api,
    (path, header): (&Path, &Header),
    consent: Consent,
    dry_run: bool,
) -> Result<(), Failure> {
    let steps = Steps {
        api,
        cut: Some(&header.cut),
    };
    let target: Target = parse(&steps.take(json!({"step": "check"})).await?)?;
    let checked = check(&steps, (path, header), &target, consent, dry_run).await;
    // The interrupted command may have been a mistake, and its lock must not keep intact data closed.
    if checked.is_err() && target.is_unfinished && !dry_run {
        output::remark(match steps.abort().await {
            Ok(_) => "the interrupted import had changed nothing, and is cancelled",
            Err(_) => "the app stays unavailable here until an import has finished",
        });
    }
    let (totals, written) = checked?;
    if !dry_run {
        let stored = async {
            if !target.is_stored {
                store(global, &steps, (path, header), &target, consent).await?;
            }
            finish(&steps, header).await
        };
        stored.await.map_err(|it| it.or_hint("run the same command again: the app stays unavailable here until an import has finished"))?;
    }
    if global.output == Format::Json {
        let replaced = json!({"users": written.users, "groups": written.groups});
        let mut value = json!({"left_out": totals.left_out, "not_moved": header.not_moved, "replaced": replaced});
        for (what, count) in totals.shown() {
            value[what] = count.into();
        }
        output::json(&value);
        return Ok(());
    }
    let [imported, replaced] = if dry_run {
        ["would import", "would replace"]
    } else {
        ["imported", "replaced"]
    };
    let counts = totals
        .shown()
        .map(|(what, count)| format!("{what}: {count}"));
    output::say(&format!(
        "{imported} the app as of {} ({})",
        output::time(header.time),
        counts.join(", ")
    ));
    if !written.is_empty() {
        output::say(&format!(
            "{replaced} users: {}, groups: {}",
            written.users, written.groups
        ));
    }
    for setting in &header.not_moved {
        output::say(&format!(
            "create again in this cluster: {}",
            output::clean(setting)
        ));
    }
    Ok(())
}

async fn store(
    global: &Global,
    steps: &Steps<'_>,
    (path, header): (&Path, &Header),
    target: &Target,
    consent: Consent,
) -> Result<(), Failure> {
    let lock = json!({"step": "lock", "restores_erased": consent.restore_erased});
    let export: String = parse(&steps.take(lock).await?)?;
    // The app may have been written to between the first review and the lock.
    let review = async {
        let written = steps.review(false).await?;
        erased::check(path, &header.app, &written.erased, consent.restore_erased)?;
        written.check(consent)?;
        if !written.is_empty() {
            steps.review(true).await?;
        }
        Ok::<_, Failure>(())
    };
    let reviewed = review.await;
    if reviewed.is_err() {
        drop(steps.abort().await);
    }
    reviewed?;
    steps.take(json!({"step": "delete_reports"})).await?;
    let (senders, lanes): (Vec<_>, Vec<_>) = (0..LANES).map(|_| mpsc::channel(2)).unzip();
    let uploads = try_join_all(lanes.into_iter().map(|it| upload(steps.api, &export, it)));
    try_join(
        distribute(global, path, target.stores_files, senders),
        uploads,
    )
    .await
    .map(drop)
}

async fn finish(steps: &Steps<'_>, header: &Header) -> Result<(), Failure> {
    let state: Value = parse(
        &steps
            .take(json!({"step": "finish", "rights": header.rights}))
            .await?,
    )?;
    if state["is_suspended"] == true {
        output::remark(
            "the app is suspended in this cluster, as it was before: `chatctl app resume` lets its users in",
        );
    }
    Ok(())
}

#[derive(Deserialize)]
struct Place {
    part: usize,
    /// Only the piece of a file has one.
    offset: Option<u64>,
}

/// Passes each line with rows or a file to the lane of its part.
async fn distribute(
    global: &Global,
    path: &Path,
    with_files: bool,
    lanes: Vec<mpsc::Sender<(Place, String)>>,
) -> Result<(), Failure> {
    let (mut lines, bar) = (Lines::open(path)?, output::byte_bar(global.output));
    bar.set_length(path.metadata()?.len());
    bar.set_message("importing");
    while let Some(line) = lines.next()? {
        bar.inc(line.len() as u64 + 1);
        if has_type(line, "rows") || with_files && has_type(line, "file") {
            let line = String::from_utf8_lossy(line).into_owned();
            let place: Place = parse(&line)?;
            // A lane ends early only with an error, which the caller returns.
            drop(lanes[place.part % LANES].send((place, line)).await);
        }
    }
    bar.finish_and_clear();
    Ok(())
}

/// Stores the lines of a part in their order.
async fn upload(
    api: &Api,
    export: &str,
    mut lines: mpsc::Receiver<(Place, String)>,
) -> Result<(), Failure> {
    let mut unfinished: Option<String> = None;
    while let Some((place, line)) = lines.recv().await {
        let upload = match (place.offset, unfinished.take()) {
            (None, _) => {
                request(api, "POST", &format!("/import/{export}/rows"), &line).await?;
                continue;
            }
            (Some(0), _) => String::new(),
            (Some(_), Some(upload)) => upload,
            // The storage has the whole file already.
            (Some(_), None) => continue,
        };
        let path = format!("/import/files?upload={}", encode(&upload));
        unfinished = parse(&request(api, "POST", &path, &line).await?)?;
    }
    Ok(())
}

/// Whether the node, or the one that has made the key, is below feature level 7.
fn cannot_move(failure: &Failure) -> bool {
    failure.is_unsupported
        || failure.is_missing
        || failure.message().contains("scope cluster:import")
}

/// Removes what an unfinished import has stored, if there is one. Its app takes no other deletion.
pub(crate) async fn cancel(api: &Api) -> Result<(), Failure> {
    let steps = Steps { api, cut: None };
    let target: Target = match steps.take(json!({"step": "check"})).await {
        Err(failure) if cannot_move(&failure) => return Ok(()),
        answer => parse(&answer?)?,
    };
    if target.is_unfinished {
        steps.review(true).await?;
        steps.take(json!({"step": "delete_reports"})).await?;
        steps.take(json!({"step": "finish"})).await?;
    }
    Ok(())
}

/// Deletes the account of `@server`, which cannot be erased. Returns false if the cluster is below feature level 7.
pub(crate) async fn delete_server(api: &Api) -> Result<bool, Failure> {
    let steps = Steps { api, cut: None };
    match steps.take(json!({"step": "delete_server"})).await {
        Err(failure) if cannot_move(&failure) => Ok(false),
        answer => answer.map(|_| true),
    }
}
