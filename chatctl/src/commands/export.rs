//! `chatctl export`: writes an app's users, groups and history in the format of `chatctl import`.

mod file;
mod records;

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use self::{file::File, records::Exporter};
use crate::server_api::{self, Api, text};
use crate::{
    failure::Failure,
    options::{Format, Global},
    output,
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The JSON Lines file to create. An interrupted export to it is resumed.
    path: PathBuf,
    #[command(flatten)]
    api: server_api::Options,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let source = format!("{} at {}", options.api.app(), options.api.address());
    let api = Api::new(global, options.api, "");
    // A wrong address or key leaves no file behind.
    let sanctions = api.all("/sanctions").await?.len();
    let mut exporter = Exporter::new(&api, File::open(&options.path, &source)?);
    export(&api, &mut exporter)
        .await
        .map_err(|it| it.hint("run the same command again to resume"))?;
    let mut counts = exporter.file.finish()?;
    let mut take = |key| counts.remove(key).unwrap_or(0);
    let written = ["users", "groups", "messages"].map(|it| (it, take(it)));
    if written.iter().all(|it| it.1 == 0) {
        output::remark("the app is empty: `chatctl app list` shows the names for --app");
    }
    let only_sent = take(records::SENT).saturating_sub(take(records::RECEIVED));
    counts.extend([
        (
            "direct messages that their recipient does not have".into(),
            only_sent,
        ),
        ("bans and mutes in the app".into(), sanctions as u64),
    ]);
    counts.retain(|_, count| *count > 0);
    if global.output == Format::Json {
        let mut value = json!({"left_out": counts});
        written
            .iter()
            .for_each(|(what, count)| value[what] = (*count).into());
        output::json(&value);
    } else {
        output::say(&format!(
            "exported {}",
            written
                .map(|(what, count)| format!("{what}: {count}"))
                .join(", ")
        ));
        counts
            .iter()
            .for_each(|(what, count)| output::say(&format!("left out {what}: {count}")));
    }
    Ok(())
}

/// Exports each user and then each group. The position is saved after every one.
async fn export(api: &Api, exporter: &mut Exporter<'_>) -> Result<(), Failure> {
    while let Some(list) = ["/users", "/groups"].get(exporter.file.position.list) {
        let mut cursor = Some(exporter.file.position.cursor.clone());
        for item in api.page(list, &mut cursor).await?.unwrap_or_default() {
            if exporter.file.position.done.insert(text(&item["id"])) {
                let exported = match *list {
                    "/users" => exporter.user(&item).await,
                    _ => exporter.group(&item).await,
                };
                match exported {
                    Err(failure) if failure.is_missing => {
                        exporter.file.roll_back()?;
                        exporter.file.position.done.insert(text(&item["id"]));
                        exporter
                            .file
                            .count("users and groups that were deleted meanwhile", 1);
                    }
                    other => other?,
                }
                exporter.file.save()?;
            }
        }
        let position = &mut exporter.file.position;
        position.list += usize::from(cursor.is_none());
        position.cursor = cursor.unwrap_or_default();
        position.done.clear();
        exporter.file.save()?;
    }
    Ok(())
}
