//! Chooses each shard's preferred leader among its nodes.

use std::{cmp::Reverse, collections::VecDeque};

/// Reorders the nodes of each shard, whose first node is its preferred leader, until the leaderships are spread as
/// evenly as the placement allows.
pub(super) fn balance(shards: &mut [Vec<usize>], nodes: usize) {
    let mut led = vec![Vec::new(); nodes];
    for (shard, holders) in shards.iter().enumerate() {
        if let Some(first) = holders.first() {
            led[*first].push(shard);
        }
    }
    while let Some(transfers) = chain(shards, &led) {
        for (shard, at) in transfers {
            led[shards[shard][0]].retain(|other| *other != shard);
            shards[shard].swap(0, at);
            led[shards[shard][0]].push(shard);
        }
    }
}

/// The shortest chain of transfers from a node to one that leads at least two shards fewer. Each
/// transfer is a shard and the position of its new leader.
fn chain(shards: &[Vec<usize>], led: &[Vec<usize>]) -> Option<Vec<(usize, usize)>> {
    let mut busiest: Vec<_> = (0..led.len()).collect();
    busiest.sort_by_key(|node| Reverse(led[*node].len()));
    // A node that the search from a busier one has reached in vain is of no use to a later search either.
    let mut is_reached = vec![false; led.len()];
    for first in busiest {
        if std::mem::replace(&mut is_reached[first], true) {
            continue;
        }
        let mut paths = VecDeque::from([(first, Vec::new())]);
        while let Some((from, path)) = paths.pop_front() {
            for shard in led[from].iter().copied() {
                for (at, to) in shards[shard].iter().copied().enumerate() {
                    if std::mem::replace(&mut is_reached[to], true) {
                        continue;
                    }
                    let longer = [&path[..], &[(shard, at)]].concat();
                    if led[to].len() + 2 <= led[first].len() {
                        return Some(longer);
                    }
                    paths.push_back((to, longer));
                }
            }
        }
    }
    None
}
