//! Reads a certificate or a key again and again, so that its replacement needs no restart.

use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// Calls `reload` forever, which returns whether the files have changed. It logs each change, and each error once.
pub(crate) async fn follow(what: &str, reload: impl Fn() -> anyhow::Result<bool>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    let mut last_error = None;
    loop {
        ticks.tick().await;
        let result = reload().map_err(|error| format!("{error:#}"));
        match &result {
            Ok(true) => tracing::info!("a new {what} is in use"),
            Err(error) if Some(error) != last_error.as_ref() => {
                tracing::warn!(error, "the old {what} stays in use");
            }
            _ => {}
        }
        last_error = result.err();
    }
}
