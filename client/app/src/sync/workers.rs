//! Runs work for several conversations at once, so that one that waits holds up no other.

use std::{collections::HashSet, convert::Infallible};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};

use crate::{
    error::Result,
    shared::{Retries, Shared},
    store::Db,
};

/// Calls `work` for each conversation that `due` lists, until it succeeds. A conversation has one call at a time.
pub(super) async fn per_conversation<'a>(
    shared: &'a Shared,
    most_at_once: usize,
    due: fn(&Db<'_>) -> Result<Vec<u64>>,
    work: &'a (dyn Fn(u64) -> BoxFuture<'a, Result<()>> + Sync),
) -> Result<Infallible> {
    let (mut busy, mut running) = (HashSet::new(), FuturesUnordered::new());
    loop {
        let change = shared.store.next_change();
        let mut conversations = shared.store.read(due)?;
        // Those on screen come first.
        let open = shared.open_timelines.borrow().clone();
        conversations.sort_by_key(|it| !open.contains(it));
        for conversation in conversations {
            if (busy.len() < most_at_once || open.contains(&conversation))
                && busy.insert(conversation)
            {
                running.push(async move {
                    let mut retries = Retries::default();
                    while retries.check(work(conversation).await).await?.is_none() {}
                    Result::<u64>::Ok(conversation)
                });
            }
        }
        tokio::select! {
            Some(done) = running.next() => drop(busy.remove(&done?)),
            () = change => {}
        }
        tokio::task::yield_now().await;
    }
}
