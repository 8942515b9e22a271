//! Repeats a call of a restore until a leader answers it.

use std::time::Duration;

use chat_proto::error::Refusal;
use tokio::time::sleep;

pub(super) const POLL: Duration = Duration::from_millis(500);

pub(super) async fn until_answered<T, F: Future<Output = Result<T, Refusal>>>(
    call: impl Fn() -> F,
) -> T {
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(refusal) => tracing::info!(%refusal, "the restore waits for a leader"),
        }
        sleep(POLL).await;
    }
}
