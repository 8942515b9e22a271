//! Tests changes of a cluster's members on real processes: replacement, scaling, growth and removal.

mod addresses;
mod advice;
mod api;
mod clients;
mod crashes;
mod disks;
mod growth;
mod recovery;
mod replacement;
mod retention;
mod runbooks;
mod scaling;
mod sizes;

use anyhow::{Result, bail, ensure};
use chat_client::admin::AdminError;
use chat_tests::{node::Node, wait::TIMEOUT};

/// Fails unless the admin API has refused a request with this status and these words.
fn is_refused<T: std::fmt::Debug>(
    result: Result<T, AdminError>,
    expected: u16,
    words: &str,
) -> Result<()> {
    match result {
        Err(AdminError::Refused { status, text, .. })
            if status == expected && text.contains(words) =>
        {
            Ok(())
        }
        other => bail!("expected {expected} with {words:?}, got {other:?}"),
    }
}

/// Waits until a node says that it was removed, and checks that it takes no clients.
async fn refuses_clients(node: &Node) -> Result<()> {
    chat_tests::members::reaches(node, chat_admin::Phase::Removed).await?;
    let (status, why) = node.get("/readyz?clients")?;
    ensure!(status == 503 && why.contains("was removed"), "{why}");
    ensure!(node.get("/healthz")?.0 == 200);
    node.wait_until(TIMEOUT, |node| {
        Ok(std::net::TcpStream::connect(node.address()).is_err())
    })
}
