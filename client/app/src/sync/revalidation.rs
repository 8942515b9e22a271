//! Compares all stored messages with the server's from time to time, so that expired and erased ones also leave the
//! conversations that the user does not open.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use chat_client::HistoryFrom;

use crate::{
    error::Result,
    link::Link,
    runtime::now_ms,
    shared::{Retries, Shared},
    store::records::Row,
};

const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a page is this multiple of its time, which leaves most of the link to the user.
const PAUSE_FACTOR: u32 = 3;

pub(super) async fn run(shared: &Shared) -> Result<Infallible> {
    let (mut retries, mut pause) = (Retries::default(), IDLE_INTERVAL);
    loop {
        tokio::time::sleep(pause).await;
        let (link, began) = (shared.online().await, Instant::now());
        let due = shared
            .store
            .read(|db| db.unchecked(shared.options.revalidate_after_ms()))?;
        pause = IDLE_INTERVAL;
        if let Some(row) = due.filter(|_| !link.client.is_behind()) {
            retries
                .check(check_next_page(shared, &link, &row).await)
                .await?;
            pause = began.elapsed() * PAUSE_FACTOR;
        }
    }
}

async fn check_next_page(shared: &Shared, link: &Link, row: &Row) -> Result<()> {
    let ids = shared.store.read(|db| {
        db.oldest_ids(
            row,
            0,
            row.revalidated_to + 1..=i64::MAX,
            link.page_entries(),
        )
    })?;
    let mut reached = i64::MAX;
    if let Some(first) = ids
        .first()
        .or((row.revalidated_to < row.decrypted_to).then_some(&row.decrypted_to))
    {
        // An encrypted history is whole, and a plain one can have gaps that are not worth reading.
        let from = HistoryFrom::After(if row.is_encrypted {
            row.revalidated_to
        } else {
            first - 1
        });
        match link.load(row.id, 0, from, u32::MAX).await {
            Ok(Some(loaded)) => reached = loaded.high,
            Err(error) if error.is_final() => {}
            unfinished => return unfinished.map(drop),
        }
    }
    shared.store.write(|db| {
        db.change(row.id, |row| {
            row.revalidated_to = reached;
            if reached == i64::MAX {
                (row.revalidated_to, row.revalidated_ms) = (0, now_ms());
            }
            Ok(())
        })
    })
}
