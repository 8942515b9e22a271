//! Chooses the nodes of each shard's replicas. Nodes are indexes into the list of zones.

use std::cmp::Reverse;

/// Replicas are swapped for their size only if that narrows a difference between two nodes of more
/// than this many bytes and more than a quarter of the fuller node.
const MIN_BYTE_SKEW: u64 = 256 << 20;

/// The placement while it is being improved.
struct Board<'a> {
    /// The zone of each node. A node without a zone has one of its own.
    zones: Vec<usize>,
    sizes: &'a [u64],
    start: Vec<Vec<usize>>,
    /// The nodes of each shard.
    shards: Vec<Vec<usize>>,
    /// The shards of each node.
    held: Vec<Vec<usize>>,
    /// The bytes of each node.
    bytes: Vec<u64>,
}

/// Returns the nodes of each shard, as close to `start` as balance allows. Nodes that stay keep
/// their order.
pub(super) fn balance(
    zones: &[Option<impl PartialEq>],
    start: Vec<Vec<usize>>,
    sizes: &[u64],
    replication: usize,
) -> Vec<Vec<usize>> {
    let zone_of = |(node, zone): (usize, &Option<_>)| {
        let first = zones.iter().position(|it| it == zone && zone.is_some());
        first.unwrap_or(node)
    };
    let mut board = Board {
        zones: zones.iter().enumerate().map(zone_of).collect(),
        sizes,
        shards: vec![Vec::new(); start.len()],
        held: vec![Vec::new(); zones.len()],
        bytes: vec![0; zones.len()],
        start: start.clone(),
    };
    for (shard, nodes) in start.into_iter().enumerate() {
        nodes.into_iter().for_each(|node| board.put(shard, node));
    }
    let mut largest_first: Vec<_> = (0..board.shards.len()).collect();
    largest_first.sort_by_key(|shard| Reverse(board.size(*shard)));
    for shard in largest_first {
        board.resize(shard, replication.min(zones.len()));
        while board.separate_zones(shard) {}
    }
    while board.level_counts() {}
    while board.level_bytes() {}
    board.shards
}

impl Board<'_> {
    fn size(&self, shard: usize) -> u64 {
        self.sizes.get(shard).copied().unwrap_or(0)
    }

    fn load(&self, node: usize) -> (usize, u64) {
        (self.held[node].len(), self.bytes[node])
    }

    fn put(&mut self, shard: usize, node: usize) {
        self.shards[shard].push(node);
        self.held[node].push(shard);
        self.bytes[node] += self.size(shard);
    }

    fn take(&mut self, shard: usize, node: usize) {
        self.shards[shard].retain(|other| *other != node);
        self.held[node].retain(|other| *other != shard);
        self.bytes[node] -= self.size(shard);
    }

    fn shift(&mut self, shard: usize, from: usize, to: usize) {
        self.take(shard, from);
        self.put(shard, to);
    }

    /// The number of the shard's replicas in the zone of `node`, apart from the one on `except`.
    fn in_zone(&self, shard: usize, node: usize, except: usize) -> usize {
        let shares = |other: &&usize| **other != except && self.zones[**other] == self.zones[node];
        self.shards[shard].iter().filter(shares).count()
    }

    /// Whether a replica can move without crowding a zone further.
    fn can_shift(&self, shard: usize, from: usize, to: usize) -> bool {
        !self.shards[shard].contains(&to)
            && self.in_zone(shard, to, from) <= self.in_zone(shard, from, from)
    }

    /// The change in the number of moves if a replica shifts: -1, 0 or 1.
    fn cost(&self, shard: usize, from: usize, to: usize) -> i8 {
        let was_on = |node| i8::from(self.start[shard].contains(&node));
        was_on(from) - was_on(to)
    }

    /// The replica that a shard gives up first.
    fn worst(&self, shard: usize) -> Option<usize> {
        let nodes = self.shards[shard].iter().copied();
        nodes.max_by_key(|node| (self.in_zone(shard, *node, *node), self.load(*node)))
    }

    /// The best node for a further replica, or for the one that leaves `except`.
    fn best(&self, shard: usize, except: usize) -> Option<usize> {
        let free = (0..self.zones.len()).filter(|node| !self.shards[shard].contains(node));
        free.min_by_key(|node| (self.in_zone(shard, *node, except), self.load(*node)))
    }

    fn resize(&mut self, shard: usize, replicas: usize) {
        while self.shards[shard].len() > replicas {
            let node = self.worst(shard).expect("the shard has replicas");
            self.take(shard, node);
        }
        while self.shards[shard].len() < replicas {
            let node = self.best(shard, usize::MAX).expect("a node is free");
            self.put(shard, node);
        }
    }

    /// Moves one replica out of a crowded zone, and returns whether it could.
    fn separate_zones(&mut self, shard: usize) -> bool {
        let is_crowded = |node: &usize| self.in_zone(shard, *node, *node) > 0;
        let Some(from) = self.worst(shard).filter(is_crowded) else {
            return false;
        };
        let is_better =
            |to: &usize| self.in_zone(shard, *to, from) < self.in_zone(shard, from, from);
        let to = self.best(shard, from).filter(is_better);
        to.inspect(|to| self.shift(shard, from, *to)).is_some()
    }

    /// Gives one replica of a node to a node with at least two fewer, and returns whether it could.
    fn level_counts(&mut self) -> bool {
        let mut nodes: Vec<_> = (0..self.zones.len()).collect();
        nodes.sort_by_key(|node| self.load(*node));
        for from in nodes.iter().copied().rev() {
            let count = self.held[from].len();
            let lighter = nodes.iter().copied();
            let lighter = lighter.take_while(|to| self.held[*to].len() + 2 <= count);
            let direct = || {
                let mut lighter = lighter.clone();
                lighter.find_map(|to| Some(vec![(self.shard_to_shift(from, to)?, from, to)]))
            };
            if lighter.clone().next().is_none() {
                return false;
            }
            if let Some(shifts) = self.free_path(from).or_else(direct) {
                for (shard, from, to) in shifts {
                    self.shift(shard, from, to);
                }
                return true;
            }
        }
        false
    }

    /// A chain of shifts from a node to one with at least two fewer replicas, using only distinct
    /// shards whose replicas have to move anyway.
    fn free_path(&self, first: usize) -> Option<Vec<(usize, usize, usize)>> {
        let mut is_reached = vec![false; self.zones.len()];
        is_reached[first] = true;
        let mut paths = std::collections::VecDeque::from([(first, Vec::new())]);
        while let Some((from, path)) = paths.pop_front() {
            let is_free = |shard: &&usize| {
                !self.start[**shard].contains(&from)
                    && path.iter().all(|(used, _, _)| used != *shard)
            };
            for shard in self.held[from].iter().filter(is_free).copied() {
                for (to, is_reached) in is_reached.iter_mut().enumerate() {
                    if *is_reached || !self.can_shift(shard, from, to) {
                        continue;
                    }
                    *is_reached = true;
                    let longer = [&path[..], &[(shard, from, to)]].concat();
                    if self.held[to].len() + 2 <= self.held[first].len() {
                        return Some(longer);
                    }
                    paths.push_back((to, longer));
                }
            }
        }
        None
    }

    /// The shard that is cheapest to shift, and whose size brings the two nodes' bytes closest.
    fn shard_to_shift(&self, from: usize, to: usize) -> Option<usize> {
        let surplus = (self.held[from].len() - self.held[to].len()) as u64;
        let ideal = self.bytes[from].saturating_sub(self.bytes[to]) / surplus;
        let shards = self.held[from].iter().copied();
        shards
            .filter(|shard| self.can_shift(*shard, from, to))
            .min_by_key(|shard| {
                (
                    self.cost(*shard, from, to),
                    self.size(*shard).abs_diff(ideal),
                )
            })
    }

    /// Swaps a large replica of a full node with a small one of another node, and returns whether
    /// it did. Every swap lowers the sum of the squares of the nodes' bytes, so swapping ends.
    fn level_bytes(&mut self) -> bool {
        let mut nodes: Vec<_> = (0..self.zones.len()).collect();
        nodes.sort_by_key(|node| self.bytes[*node]);
        for full in nodes.iter().copied().rev() {
            let tolerated = MIN_BYTE_SKEW.max(self.bytes[full] / 4);
            for other in nodes.iter().copied() {
                let gap = self.bytes[full].saturating_sub(self.bytes[other]);
                if gap <= tolerated {
                    break;
                }
                if let Some((large, small)) = self.swap_for(full, other, gap) {
                    self.shift(large, full, other);
                    self.shift(small, other, full);
                    return true;
                }
            }
        }
        false
    }

    /// The pair of shards whose swap comes closest to closing the gap. Shards of similar size are
    /// not worth swapping.
    fn swap_for(&self, full: usize, other: usize, gap: u64) -> Option<(usize, usize)> {
        let movable = |from: usize, to: usize| {
            let shards = self.held[from].iter().copied();
            shards.filter(move |shard| self.can_shift(*shard, from, to))
        };
        let small: Vec<_> = movable(other, full).collect();
        let pairs = movable(full, other).flat_map(|large| small.iter().map(move |it| (large, *it)));
        let left = |(large, small): &(usize, usize)| {
            gap.abs_diff(2 * self.size(*large).saturating_sub(self.size(*small)))
        };
        let is_worthwhile = |pair: &(usize, usize)| {
            left(pair) < gap && self.size(pair.0) / 3 * 2 >= self.size(pair.1)
        };
        pairs.filter(is_worthwhile).min_by_key(left)
    }
}
