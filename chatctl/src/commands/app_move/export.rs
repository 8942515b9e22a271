//! `chatctl export`: writes one cut of an app to a file.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::erased::WithoutAccount;
use super::file::{self, Checksum, FORMAT, Header, Totals};
use super::partial::{Part, Partial, Position, Upload};
use super::{parse, request};
use crate::failure::Failure;
use crate::options::{Format, Global};
use crate::output;
use crate::server_api::{self, Api};

const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// The cluster keeps a cut for an hour after each renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The JSON Lines file to create. An interrupted export to it is resumed.
    path: PathBuf,
    /// Export only the history that is newer than this earlier export, with the app's present state.
    #[arg(long, value_name = "FILE")]
    since: Option<PathBuf>,
    #[command(flatten)]
    api: server_api::Options,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let app = options.api.app().to_owned();
    let since = match &options.since {
        Some(path) => {
            let earlier = file::read_header(path)?.filter(|it| it.app == app);
            let other = || {
                Failure::usage(format!(
                    "{} is no export of the app {app:?}",
                    path.display()
                ))
            };
            Some(earlier.ok_or_else(other)?.cut)
        }
        None => None,
    };
    let address = options.api.address().to_owned();
    let api = Api::new(global, options.api, "");
    let (mut file, saved) = Partial::open(&options.path)?;
    let mut position = match start(&api, (app, address), since, &mut file, saved).await {
        Ok(position) => position,
        Err(failure) => {
            file.remove_if_empty();
            return Err(failure);
        }
    };
    let exported = export(&api, &mut file, &mut position).await;
    exported.map_err(|it| it.hint("run the same command again to resume"))?;
    file.finish(&mut position)?;
    // The cluster also releases the cut by itself.
    drop(
        api.send("DELETE", &format!("/move/exports/{}", position.id), "")
            .await,
    );
    summarize(global, &position);
    Ok(())
}

/// The answer that begins an export.
#[derive(Deserialize)]
struct Begun {
    id: String,
    time: u64,
    cut: String,
    rights: Value,
    not_moved: Vec<String>,
    parts: Vec<String>,
}

/// Resumes from the saved position if the cluster still has its cut, and otherwise takes a new cut.
async fn start(
    api: &Api,
    (app, address): (String, String),
    since: Option<String>,
    file: &mut Partial,
    saved: Option<Position>,
) -> Result<Position, Failure> {
    if let Some(saved) = saved {
        if saved.header.app != app || saved.since != since {
            let other = format!(
                "this file is an unfinished export of the app {:?}",
                saved.header.app
            );
            return Err(
                Failure::usage(other).hint("use the same --app and --since, or name a new file")
            );
        }
        match request(api, "PUT", &format!("/exports/{}", saved.id), "").await {
            Ok(_) => {
                output::remark(&format!("resuming after {}", output::bytes(saved.bytes)));
                return file.truncate(saved.bytes).map(|()| saved);
            }
            Err(failure) if failure.is_missing && saved.address != address => {
                return Err(failure.or_hint(&format!(
                    "the export began at {}: check --api, or name a new file",
                    saved.address
                )));
            }
            Err(failure) if failure.is_missing => output::remark(
                "the cut of the unfinished export is gone, so the export begins again",
            ),
            Err(failure) => return Err(failure),
        }
    }
    let begun: Begun = parse(
        &request(
            api,
            "POST",
            "/exports",
            &json!({"since": since}).to_string(),
        )
        .await?,
    )?;
    let header = Header {
        format: FORMAT,
        app,
        time: begun.time,
        cut: begun.cut,
        rights: begun.rights,
        not_moved: begun.not_moved,
    };
    let part = |cursor| Part {
        cursor: Some(cursor),
        files: VecDeque::new(),
    };
    let mut position = Position {
        id: begun.id,
        address,
        header: header.clone(),
        since,
        parts: begun.parts.into_iter().map(part).collect(),
        totals: Totals::default(),
        checksum: Checksum::default(),
        bytes: 0,
    };
    file.truncate(0)?;
    file.write_json(&mut position, &header)?;
    file.save(&position)?;
    Ok(position)
}

/// Reads the parts side by side. Each has one request under way: for a piece of a file, or else for a page.
async fn export(api: &Api, file: &mut Partial, position: &mut Position) -> Result<(), Failure> {
    let cut = format!("/exports/{}", position.id);
    let ask = |number: usize, part: &Part| {
        let path = match part.files.front() {
            Some(it) => format!("/files/{}?offset={}", it.address, it.offset),
            None => format!("{cut}?cursor={}", part.cursor.as_ref()?),
        };
        Some(async move { (number, request(api, "GET", &path, "").await) })
    };
    let parts = position.parts.iter().enumerate();
    let mut requests =
        FuturesUnordered::from_iter(parts.filter_map(|(number, part)| ask(number, part)));
    let (mut progress, mut saved, mut renewed) = (
        output::Progress::new("messages"),
        Instant::now(),
        Instant::now(),
    );
    while let Some((number, answer)) = requests.next().await {
        if position.parts[number].files.is_empty() {
            let before = position.totals.count("messages");
            write_page(file, position, number, &answer?)?;
            progress.add(usize::try_from(position.totals.count("messages") - before).unwrap_or(0));
        } else {
            write_piece(file, position, number, &answer?)?;
        }
        requests.extend(ask(number, &position.parts[number]));
        if saved.elapsed() >= SAVE_INTERVAL {
            file.save(position)?;
            saved = Instant::now();
        }
        if renewed.elapsed() >= RENEWAL_INTERVAL {
            request(api, "PUT", &cut, "").await?;
            renewed = Instant::now();
        }
    }
    Ok(())
}

/// The first line of the answer with a page.
#[derive(Deserialize)]
struct Page {
    next: Option<String>,
    rows: Option<String>,
    without_account: Vec<WithoutAccount>,
    files: VecDeque<Upload>,
    #[serde(flatten)]
    totals: Totals,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Line<'a> {
    Rows {
        part: usize,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        without_account: Vec<WithoutAccount>,
        data: String,
    },
    File {
        part: usize,
        #[serde(flatten)]
        file: &'a Upload,
        data: String,
    },
}

fn write_page(
    file: &mut Partial,
    position: &mut Position,
    part: usize,
    answer: &str,
) -> Result<(), Failure> {
    let mut lines = answer.lines();
    let page: Page = parse(lines.next().unwrap_or_default())?;
    for record in lines {
        file.write(position, record.as_bytes())?;
    }
    if let Some(data) = page.rows {
        let rows = Line::Rows {
            part,
            without_account: page.without_account,
            data,
        };
        file.write_json(position, &rows)?;
    }
    position.totals.add(page.totals);
    position.parts[part] = Part {
        cursor: page.next,
        files: page.files,
    };
    Ok(())
}

/// The answer to the request for a piece of a file.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Contents {
    Piece {
        bytes: u64,
        data: String,
    },
    Lost,
    /// The file was deleted after the cut, so nobody wants it any more.
    Deleted,
}

fn write_piece(
    file: &mut Partial,
    position: &mut Position,
    part: usize,
    answer: &str,
) -> Result<(), Failure> {
    let (mut upload, bytes, data) = match (parse(answer)?, position.parts[part].files.pop_front()) {
        (Contents::Piece { bytes, data }, Some(upload)) => (upload, bytes, data),
        (Contents::Lost, _) => {
            let lost = "files whose contents the source has lost";
            *position.totals.left_out.entry(lost.into()).or_default() += 1;
            return Ok(());
        }
        _ => return Ok(()),
    };
    file.write_json(
        position,
        &Line::File {
            part,
            file: &upload,
            data,
        },
    )?;
    upload.offset += bytes;
    if upload.offset < upload.size_bytes {
        position.parts[part].files.push_front(upload);
    } else {
        *position.totals.counts.entry("files".into()).or_default() += 1;
    }
    Ok(())
}

fn summarize(global: &Global, Position { header, totals, .. }: &Position) {
    if totals.counts.is_empty() {
        output::remark("the app is empty: `chatctl app list` shows the names for --app");
    }
    if global.output == Format::Json {
        let mut value = json!({"left_out": totals.left_out, "not_moved": header.not_moved});
        for (what, count) in totals.shown() {
            value[what] = count.into();
        }
        return output::json(&value);
    }
    let counts = totals
        .shown()
        .map(|(what, count)| format!("{what}: {count}"));
    output::say(&format!("exported {}", counts.join(", ")));
    for (what, count) in &totals.left_out {
        output::say(&format!("left out {what}: {count}"));
    }
    for setting in &header.not_moved {
        output::say(&format!(
            "create again in the other cluster: {}",
            output::clean(setting)
        ));
    }
}
