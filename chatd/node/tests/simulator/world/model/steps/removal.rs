//! The steps that remove data: erasures, retention and purge rounds.

use chat_proto::{
    frame::{Allowed, Role, content, target::To},
    ids::{GroupId, UserId},
};
use chatd_core::features::erasure::procedure::{self, Cluster as _};
use chatd_core::schema::rows::policy::Right;

use super::{super::reference::Account, *};
use crate::world::driven::sleep;

/// The size limit for each shard of the cluster.
const BYTES_PER_SHARD: u64 = 16 << 10;
/// So many random letters take the limit of two shards.
const BALLAST_BYTES: usize = 32 << 10;
const AGE_MS: u64 = 1_000;
/// A channel's new messages are served for this long, even if they expire.
const TAIL_CACHE_MS: u64 = 2_000;
/// A limit is lifted after this time, even if faults have kept messages from expiring.
const EXPIRY_MS: u64 = 10_000;

impl Play<'_> {
    /// Takes an erasure to the stage `hidden`. Other steps follow before it is finished.
    pub(super) async fn erase(&mut self) -> Option<()> {
        let has_written = |model: &Model, who| model.messages.iter().any(|it| it.author == who);
        let who = match self.has_extras() {
            true => self.account(Model::has_set_picture)?,
            false => self.account(has_written)?,
        };
        self.erase_account(who).await
    }

    pub(super) async fn erase_account(&mut self, who: Who) -> Option<()> {
        let (account, cluster) = (&self.model.accounts[who], self.cluster);
        let messages = self
            .chance
            .permille(if self.has_extras() { 900 } else { 500 });
        // Most users remain.
        if self.model.active().count() < 5 || self.erasure.is_some() {
            return None;
        }
        self.note(format!("u{who} is erased, with the messages: {messages}"));
        let new = Erasure {
            app: account.app.into(),
            user: account.id,
            messages,
            requested_ms: cluster.world().now.unix_ms,
            ..Erasure::default()
        };
        let erasure = cluster
            .finish(async || procedure::request(cluster, new.clone()).await)
            .await;
        self.erasure = Some((who, erasure));
        self.model.erase(who, messages);
        self.await_refusal(who).await;
        Some(())
    }

    /// Waits until the desk of an erased account has lost its session and cannot begin another.
    async fn await_refusal(&self, who: Who) {
        let is_refused = async || match self.cluster.connect((who, DESK)).await {
            Ok(_) => Err(format!("model: the erased u{who} stays connected")),
            Err(_) => Ok(()),
        };
        self.cluster.until(20, is_refused).await;
        self.cluster.disconnect((who, DESK));
    }

    /// Takes the open erasure to the stage `removed`.
    pub(super) async fn finish_erasure(&mut self) -> Option<()> {
        let ((who, erasure), cluster) = (self.erasure.take()?, self.cluster);
        self.note(format!("u{who} is removed"));
        cluster
            .finish(async || procedure::remove(cluster, erasure.clone()).await)
            .await;
        for at in 0..self.model.groups.len() {
            self.model.leave(at, who);
            let group = &self.model.groups[at];
            if group.owners.is_empty() && group.permissions.manage() != Allowed::Backend {
                let successor = self.successor(at).await;
                self.model.groups[at].owners.extend(successor);
            }
        }
        Some(())
    }

    /// The new owner of a group, who must be one of the members who joined first.
    async fn successor(&self, at: usize) -> Option<Who> {
        let group = &self.model.groups[at];
        let first_step = group.members.values().min()?;
        for (who, _) in group.members.iter().filter(|(_, step)| *step == first_step) {
            let request = Body::GroupGet(frame::GroupGet { group: group.id });
            let state = self.cluster.ask((*who, DESK), request).await;
            if matches!(state, Ok(Body::GroupState(state)) if state.my_role() == Role::Owner) {
                return Some(*who);
            }
        }
        panic!("model: g{at} does not pass to the member who joined first");
    }

    /// Writes to an erased name, adds it to a group or blocks it. None of that may store the name again.
    pub(super) async fn name_erased_user(&mut self) -> Option<()> {
        let newest = |it: &Account| self.model.account_of(it.id);
        let erased = self
            .model
            .accounts
            .iter()
            .filter_map(newest)
            .filter(|it| !self.model.is_active(*it));
        let erased = self.pick(erased.collect::<Vec<_>>())?;
        let (who, account) = (self.peer(erased)?, self.model.accounts[erased].clone());
        let name = account.name.to_string();
        // A creation silently leaves out a blocker.
        let was_blocked = self
            .model
            .erased_blocks
            .contains(&(erased, self.model.accounts[who].id));
        match self.chance.below(3) {
            0 => {
                return self
                    .send(
                        who,
                        Place::Direct(erased),
                        To::Name(name),
                        Expected::NotFound,
                    )
                    .await;
            }
            1 if !was_blocked => {
                self.note(format!("u{who} creates a group with u{erased}"));
                let create = frame::GroupCreate {
                    op_id: self.cluster.id(),
                    name: "group".into(),
                    members: vec![name],
                    channel: false,
                    ..Default::default()
                };
                let expected = self
                    .model
                    .with_right(who, Right::CreateGroups, Expected::NotFound);
                let expected = self.model.with_app_mute(who, expected);
                self.request(who, Body::GroupCreate(create), expected).await;
            }
            _ => {
                self.note(format!("u{who} blocks u{erased}"));
                self.set_block(who, To::Name(name), true).await;
                self.model.accounts[who]
                    .blocks
                    .entry(account.id)
                    .or_insert(self.model.step);
            }
        }
        Some(())
    }

    /// Somebody signs in under an erased name. The old account's token stays invalid.
    pub(super) async fn reuse_name(&mut self) -> Option<()> {
        let model = &self.model;
        let is_free = |who: &Who| {
            !model.is_active(*who)
                && model.account_of(model.accounts[*who].id) == Some(*who)
                && self
                    .erasure
                    .as_ref()
                    .is_none_or(|(hidden, _)| hidden != who)
        };
        let old = (0..model.accounts.len()).rfind(is_free)?;
        // The manual says that the erasure may cover an account that is created under such a clock.
        if self.cluster.world().has_clock_far_ahead() {
            return None;
        }
        let who = self.add_account(model.accounts[old].app, model.accounts[old].name);
        self.cluster.world().keep_clocks_near(true);
        self.sign_in(who).await;
        self.cluster.world().keep_clocks_near(false);
        self.await_refusal(old).await;
        Some(())
    }

    async fn set_retention(&self, age_ms: u64, bytes: u64) {
        let settings = self.cluster.await_settings(
            |it| (it.retention_age_ms, it.retention_bytes) == (age_ms, bytes),
            |world| world.propose_retention(age_ms, bytes),
        );
        settings.await;
    }

    /// The shard that commits the messages to a place.
    fn home_of(&self, place: Place) -> ShardId {
        self.cluster.home(match place {
            Place::Direct(to) => UserId(self.model.accounts[to].id).key(),
            Place::Group(at) => GroupId(self.model.groups[at].id).key(),
        })
    }

    /// A user of a third app adds ballast to one shard.
    async fn fill_shard(&mut self, shard: ShardId) {
        let cluster = self.cluster;
        let is_there = |name: &String| cluster.home(UserId::of("ballast", name).key()) == shard;
        let name = (0..u16::MAX)
            .map(|it| format!("u{it}"))
            .find(is_there)
            .unwrap();
        let letters = (0..BALLAST_BYTES).map(|_| char::from(b'a' + self.chance.below(26) as u8));
        let (kind, to) = (
            Some(content::Kind::Text(letters.collect())),
            Some(To::Name(name.clone())),
        );
        let send = Body::Send(frame::Send {
            client_msg_id: cluster.id(),
            to: Some(frame::Target { to }),
            content: Some(frame::Content { kind, extras: None }),
            ..frame::Send::default()
        });
        cluster.act("ballast", &name, send).await.unwrap();
        for node in cluster
            .world()
            .nodes
            .iter_mut()
            .filter(|it| it.leads(shard))
        {
            node.tell_worker(shard, ToWorker::Host(ToHost::FlushWanted { shard }));
        }
    }

    /// A size limit expires the messages of busy shards, and leaves their copies in quiet ones.
    pub(super) async fn expire_by_size(&mut self) -> Option<()> {
        let in_group = self.chance.permille(700);
        let (at, ..) =
            self.pick_reader(|model, it, _| model.kind(it.place).is_some() == in_group)?;
        let (cluster, full) = (self.cluster, self.home_of(self.model.messages[at].place));
        self.note(format!(
            "a size limit applies for a while, which shard {full} exceeds"
        ));
        self.model.has_expired = true;
        for _ in 0..cluster.shards().len().div_ceil(2) {
            self.fill_shard(full).await;
        }
        self.set_retention(0, BYTES_PER_SHARD * cluster.shards().len() as u64)
            .await;
        let position = Some(self.positions[&self.model.step][&full]);
        for _ in (0..EXPIRY_MS / 100).take_while(|_| cluster.world().floor_of(full) < position) {
            sleep(100).await;
        }
        // An expiry may follow the first of these changes in a log, but not the second.
        for bytes in [1 << 40, 0] {
            self.set_retention(0, bytes).await;
        }
        let mut floors = BTreeMap::new();
        for shard in cluster.shards() {
            let read = async || {
                cluster
                    .world()
                    .floor_of(shard)
                    .ok_or_else(|| format!("rule 10: shard {shard} has no leader"))
            };
            floors.insert(shard, cluster.until(10, read).await);
        }
        self.note(format!("  the floors are {floors:?}"));
        for at in 0..self.model.messages.len() {
            self.apply_floors(at, &floors);
        }
        self.plan_for_survivor();
        Some(())
    }

    /// The log index of a shard, or of the ancestor that had its keys then. A child continues its parent's indexes.
    fn position_of(&self, positions: &BTreeMap<ShardId, u64>, shard: ShardId) -> u64 {
        *self
            .cluster
            .map()
            .lineage(shard)
            .find_map(|it| positions.get(&it))
            .unwrap()
    }

    /// Works out where a message has expired. That stays open in a shard whose floor lies within the message's step.
    fn apply_floors(&mut self, at: usize, floors: &BTreeMap<ShardId, u64>) {
        let mut message = self.model.messages[at].clone();
        let arrival = self.arrival.as_ref().filter(|it| message.step <= it.step);
        let [first, last] = match arrival {
            Some(it) => [&it.before, &it.after],
            None => [0, 1].map(|it| &self.positions[&(message.step + it)]),
        };
        // A shard cannot keep what had expired before the move.
        let old = &self.model.messages[at];
        let has_arrived =
            |who| arrival.is_none() || !old.may_be_missing || old.kept_for.contains(&who);
        let of = |positions, shard| self.position_of(positions, shard);
        let is_kept = |shard| of(floors, shard) <= of(first, shard);
        let is_gone = |shard| !is_kept(shard) && of(floors, shard) >= of(last, shard);
        let (home, is_channel) = (
            self.home_of(message.place),
            self.model.kind(message.place) == Some(Kind::Channel),
        );
        message.may_be_missing |= !is_kept(home);
        message.has_expired_at_home |= is_gone(home);
        message.kept_for.clear();
        for &who in message.recipients.union(&message.earlier) {
            let inbox = self.home_of(Place::Direct(who));
            let holder = if is_channel { home } else { inbox };
            message.may_be_missing |= !is_kept(inbox);
            message
                .kept_for
                .extend((is_kept(holder) && has_arrived(who)).then_some(who));
            message.expired_for.extend(is_gone(holder).then_some(who));
        }
        self.model.messages[at] = message;
    }

    pub(super) async fn expire_by_age(&mut self) -> Option<()> {
        self.note("an age limit applies for a while".into());
        self.model.has_expired = true;
        let positions = self.cluster.world().positions();
        let has_expired = || {
            self.cluster.map().shards().all(|shard| {
                self.cluster.world().floor_of(shard) > Some(self.position_of(&positions, shard))
            })
        };
        self.set_retention(AGE_MS, 0).await;
        for _ in (0..EXPIRY_MS / 100).take_while(|_| !has_expired()) {
            sleep(100).await;
        }
        let is_complete = has_expired();
        self.set_retention(0, 0).await;
        sleep(TAIL_CACHE_MS).await;
        self.note(format!("  every message has expired: {is_complete}"));
        for message in &mut self.model.messages {
            message.may_be_missing = true;
            message.kept_for.clear();
            if is_complete {
                message.remove();
            }
        }
        Some(())
    }

    /// Runs a purge round, and searches the disks.
    pub(super) async fn purge(&mut self) -> Option<()> {
        if self.erasure.is_some() || self.is_exporting {
            return None;
        }
        self.note("a purge round runs".into());
        let (cluster, mut is_new) = (self.cluster, true);
        let advance = async || {
            let advanced = cluster.advance_purge(std::mem::take(&mut is_new)).await;
            advanced.map_err(|waiting| format!("erasure: a purge round never ends, {waiting:?}"))
        };
        cluster.until(100, advance).await;
        self.search_disks();
        Some(())
    }

    /// The users of the app `default` chat, which causes flushes, merges and snapshots.
    pub(super) async fn wait(&mut self) -> Option<()> {
        let ms = 200 + self.chance.below(1_500);
        self.note(format!("others chat for {ms} ms"));
        self.cluster.chat.set(true);
        sleep(ms).await;
        self.cluster.chat.set(false);
        Some(())
    }
}
