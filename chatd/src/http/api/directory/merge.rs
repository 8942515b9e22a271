//! Finds the newest entries of a list that is spread over all shards, without reading a whole page from each.

use chat_proto::ids::ShardId;
use chatd_core::schema::rows::directory::Entry;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::http::api::input::BATCH_CONCURRENCY;

/// A shard is asked for twice its share of the page, and this many more.
const EXTRA_ENTRIES: u32 = 2;

/// Returns up to `count` entries, newest first. `ask` reads at most so many of a shard's entries below its cursor.
///
/// A shard is asked again only if the page has all that it has returned, so each round at least halves the shards.
pub(super) async fn newest<E, F: Future<Output = Result<Vec<Entry>, E>>>(
    mut cursors: Vec<(ShardId, Option<Entry>)>,
    count: u32,
    ask: impl Fn(ShardId, Option<Entry>, u32) -> F,
) -> Result<Vec<Entry>, E> {
    let mut page = Vec::new();
    while let Ok(shards @ 1..) = u32::try_from(cursors.len()) {
        let limit = count.min(2 * count / shards + EXTRA_ENTRIES);
        let pending: Vec<_> = cursors.iter().map(|it| ask(it.0, it.1, limit)).collect();
        let parts: Vec<_> = stream::iter(pending)
            .buffered(BATCH_CONCURRENCY)
            .try_collect()
            .await?;
        for ((_, cursor), part) in cursors.iter_mut().zip(parts) {
            *cursor = part.get(limit as usize - 1).copied();
            page.extend(part);
        }
        page.sort_unstable_by(|one, other| other.cmp(one));
        page.truncate(count as usize);
        // `None` is below every entry. It stands for a shard without more, and for a page that is not full.
        let oldest = page.get(count as usize - 1).copied();
        cursors.retain(|(_, cursor)| *cursor > oldest);
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::ready};

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_page_reads_a_few_rows_of_each_shard_however_they_are_spread() {
        for (total, in_a_row) in [
            (0, 1),
            (7, 7),
            (101, 50),
            (200_000, 1),
            (200_000, 9),
            (200_000, 150),
        ] {
            let all = (0..total).rev().map(|id| Entry {
                created_ms: id / 3,
                id,
            });
            let mut shards = vec![Vec::new(); 1_024];
            for entry in all.clone() {
                shards[usize::try_from(entry.id / in_a_row % 1_024).unwrap()].push(entry);
            }
            let rows = Cell::new(0);
            let ask = |shard: ShardId, below: Option<Entry>, limit| {
                let own = shards[usize::from(shard.0)].iter().copied();
                let older = own.filter(|it| below.is_none_or(|below| *it < below));
                let part = older
                    .take(limit as usize)
                    .inspect(|_| rows.update(|it| it + 1));
                ready(Ok::<_, ()>(part.collect()))
            };
            let cursors = (0..1_024).map(|it| (ShardId(it), None)).collect();
            let page = newest(cursors, 101, ask).now_or_never();
            assert_eq!(page, Some(Ok(all.take(101).collect())));
            assert!(rows.get() < 3_500, "{rows:?}");
        }
    }
}
