//! `chatctl ranking`: switches the ranking of conversations for an app, and shows its quality.

use std::time::Duration;

use chat_admin::{AppRanking, RankingMode, RankingRequest};
use clap::{Subcommand, ValueEnum};

use super::status::admin;
use crate::{
    failure::Failure,
    options::{Format, Global},
    output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Show each app's model, and its mean reciprocal rank (MRR) beside that of recency.
    Status,
    /// Set an app's mode.
    Set {
        /// What the cluster does with the app's model.
        mode: Mode,
        /// The app.
        #[arg(long, default_value = "default")]
        app: String,
        /// Train on a send if its user has sent nothing for this long, such as 30s or 1h. A new model
        /// has 10m. A change restarts the evaluation.
        #[arg(long, value_name = "DURATION", value_parser = pause_ms)]
        pause: Option<u64>,
    },
    /// Delete an app's model and its evaluation, which also turns ranking off.
    Delete {
        /// The app.
        #[arg(long, default_value = "default")]
        app: String,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Mode {
    /// Keep the model, but neither train nor use it.
    Off,
    /// Train and evaluate the model, and leave every page in the order of recency.
    Shadow,
    /// Also rank the first page for clients that ask for it.
    On,
}

fn pause_ms(text: &str) -> Result<u64, &'static str> {
    let has_unit = text.ends_with(|last: char| last.is_ascii_alphabetic());
    let ms = chat_input::quantity::duration(text, Duration::from_millis(1));
    ms.filter(|_| has_unit)
        .ok_or("write a duration with its unit, such as 30s or 10m")
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let apps = match options {
        Options::Status => admin.ranking().await?.apps,
        Options::Set { mode, app, pause } => {
            let mode = match mode {
                Mode::Off => RankingMode::Off,
                Mode::Shadow => RankingMode::Shadow,
                Mode::On => RankingMode::On,
            };
            let request = RankingRequest {
                app,
                mode,
                pause_ms: pause,
            };
            vec![admin.set_ranking(&request).await?]
        }
        Options::Delete { app } => {
            let deleted = admin.delete_ranking(&app).await?;
            if let Format::Table = global.output {
                output::say(&format!("deleted the model of {}", output::clean(&app)));
                return Ok(());
            }
            vec![deleted]
        }
    };
    match global.output {
        Format::Json => {
            for app in &apps {
                output::json(&output::value(app)?);
            }
        }
        Format::Table if apps.is_empty() => output::say("ranking is off for all apps"),
        Format::Table => {
            let titles = [
                "app",
                "mode",
                "pause",
                "sends",
                "model mrr",
                "recency mrr",
                "gain (95%)",
                "verdict",
            ];
            output::table(&titles, apps.iter().map(row).collect());
        }
    }
    Ok(())
}

fn row(app: &AppRanking) -> Vec<String> {
    let mrr = |mrr: Option<f64>| mrr.map_or_else(|| "-".to_owned(), |mrr| format!("{mrr:.3}"));
    let interval = app.gain_low.zip(app.gain_high);
    let verdict = match interval {
        None => "too little data",
        Some((low, _)) if low > 0.0 => "better than recency",
        Some((_, high)) if high < 0.0 => "worse than recency",
        Some(_) => "no clear difference",
    };
    vec![
        output::clean(&app.app),
        format!("{:?}", app.mode).to_lowercase(),
        output::duration(app.pause_ms),
        app.sends.to_string(),
        mrr(app.model_mrr),
        mrr(app.recency_mrr),
        interval.map_or_else(
            || "-".to_owned(),
            |(low, high)| format!("{low:+.3} to {high:+.3}"),
        ),
        verdict.to_owned(),
    ]
}
