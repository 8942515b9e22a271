//! The read paths. Each one reads what a client or a backend would, also where it has no access, and
//! names the facts that it is owed.

use chat_proto::{
    codec::Encoding,
    frame::{self, Body, history_get::From},
    ids::{ConversationId, DeviceId, GroupId, MsgId, UserId},
    limits::PAGE,
};
use chatd_core::features::erasure::procedure;
use chatd_core::replication::router;
use chatd_core::rpc::page::HistoryFrom;
use chatd_core::rpc::parts::Part;
use chatd_core::rpc::request::account::AccountRead;
use chatd_core::rpc::request::{GroupRead, Read};
use chatd_core::rpc::service::erasure::Query;
use chatd_core::rpc::service::media::MediaQuery;
use chatd_core::rpc::service::{self, Call};
use chatd_core::schema::command::media::MediaState;
use chatd_core::schema::rows::directory::List;

use super::{
    reference::{Group, Kind, Message, Place},
    *,
};
use crate::world::driven::{Task, all, sleep};

/// How long a device waits for frames that must not come.
const LINGER_MS: u64 = 30;

impl Play<'_> {
    /// Reads through all paths at once.
    pub(super) async fn read_everything(&self) {
        let (model, mut paths) = (&self.model, Vec::<Task<'_, ()>>::new());
        for who in model.active() {
            paths.push(Box::pin(self.conversation_list(who)));
            paths.push(Box::pin(self.resume(who)));
            paths.push(Box::pin(self.profiles(who)));
            paths.push(Box::pin(self.histories(who)));
            if self.has_turn(who) {
                paths.push(Box::pin(self.unread_threads(who)));
            }
            for conversation in self.conversations_to_try(who) {
                if (self.has_turn(who) || self.step == steps::plans::FOLLOW.name)
                    && model.has_threads_or_pins(who, conversation)
                {
                    paths.push(Box::pin(self.threads_and_pins(who, conversation)));
                }
            }
            for group in self.groups_to_try(who) {
                paths.push(Box::pin(self.group(who, group)));
            }
        }
        // The server API also asks for erased users.
        for who in 0..model.accounts.len() {
            if model.account_of(model.accounts[who].id) == Some(who) {
                paths.push(Box::pin(self.export(who)));
                for conversation in self.conversations_to_try(who) {
                    paths.push(Box::pin(self.api_history(who, conversation)));
                }
            }
        }
        let list = [List::Users, List::Groups, List::Sanctioned][model.step % 3];
        for (app, _) in APPS {
            paths.push(Box::pin(self.list(app, list)));
            paths.push(Box::pin(self.api_directory(app)));
            paths.push(Box::pin(self.reports(app)));
            paths.push(Box::pin(self.group_logs(app)));
        }
        for group in 0..model.groups.len() {
            paths.push(Box::pin(self.sanctions(group)));
        }
        paths.push(Box::pin(self.downloads()));
        paths.push(Box::pin(self.deliveries()));
        paths.push(Box::pin(self.apps()));
        paths.push(Box::pin(self.queues()));
        all(paths).await;
    }

    /// Whether an account reads the paths that take turns, which it does after every third step.
    const fn has_turn(&self, who: Who) -> bool {
        (self.model.step + who).is_multiple_of(3)
    }

    /// The groups that an account has been in, and after every third step all others too.
    fn groups_to_try(&self, who: Who) -> impl Iterator<Item = &Group> {
        let tries_all = self.has_turn(who);
        self.model
            .newest_groups()
            .filter(move |it| tries_all || self.model.has_been_in(who, it.id))
    }

    /// Those groups, and the direct conversations of every account that has had this name.
    pub(super) fn conversations_to_try(&self, who: Who) -> BTreeSet<u64> {
        let model = &self.model;
        let ids =
            |it: &Message| [it.author, who].map(|of| model.conversation(of, it.author, it.place));
        let id = model.accounts[who].id;
        let own = |it: &&Message| model.accounts[it.author].id == id || ids(it)[0] == id;
        let direct = model.messages.iter().filter(own).map(|it| ids(it)[1]);
        direct
            .chain(self.groups_to_try(who).map(|it| it.id))
            .collect()
    }

    fn owed_members(&self, group: &Group) -> Facts {
        let members = group.members.keys().filter(|it| self.model.is_active(**it));
        let member = |it: &Who| Fact::Member {
            group: group.id,
            user: self.model.accounts[*it].id,
        };
        members.map(member).collect()
    }

    fn owed_profiles(&self, app: &str) -> Facts {
        let accounts = self.model.active().map(|it| &self.model.accounts[it]);
        let facts = accounts.filter(|it| it.app == app).flat_map(|it| {
            it.profile
                .map(Fact::Marker)
                .into_iter()
                .chain([Fact::Profile(it.id)])
        });
        facts.collect()
    }

    /// The facts in the answer to a desk's request. An error has none.
    pub(super) async fn read(&self, who: Who, request: Body) -> Facts {
        facts::in_frames(self.cluster.ask((who, DESK), request).await)
    }

    /// Also waits until the desk has the newest event of the inbox.
    async fn conversation_list(&self, who: Who) {
        let (model, request) = (
            &self.model,
            Body::Conversations(frame::ConversationsGet::default()),
        );
        let answer = self.cluster.ask((who, DESK), request).await;
        let Ok(Body::ConversationsPage(frame::ConversationsPage {
            inbox_head,
            conversations,
            ..
        })) = answer.clone()
        else {
            panic!("model: the conversation list of u{who} is refused, {answer:?}");
        };
        let mut owed = Facts::new();
        for id in self.conversations_to_try(who) {
            let group = model.group_of(id).map(|it| &model.groups[it]);
            if group.is_some_and(|it| it.members.contains_key(&who))
                || !model.owed_in_history(who, id).is_empty()
            {
                owed.insert(Fact::Conversation(id));
            }
            // In other groups, the last event may be a change of the members.
            if group.is_none_or(|it| it.kind == Kind::Channel) {
                let last = model.received(who, id).map(|it| it.id).max();
                owed.extend(model.owed(who, |it| Some(it.id) == last));
            }
        }
        let seen = facts::in_frames(answer);
        self.check("the conversation list", Reader::User(who), &seen, &owed);
        self.badge(who, &conversations).await;
        if self.has_turn(who) {
            self.selection_and_total(who, &conversations).await;
        }
        for entry in conversations {
            model.check_mentions(who, &entry);
            let Some(at) = model.group_of(entry.conversation) else {
                continue;
            };
            let group = &model.groups[at];
            // In an encrypted group, a member who blocks the author of a change keeps the earlier picture.
            if group.members.contains_key(&who) && !group.is_encrypted() {
                model.check_picture(group, &entry.avatar_url);
            }
            let sent = model
                .messages
                .iter()
                .filter(|it| it.place == Place::Group(at));
            assert!(
                !group.is_deleted
                    && group.known_to.contains(&who)
                    && entry.unread <= sent.count() as u64,
                "model: the conversation list of u{who} has something of a deleted group, {entry:?}"
            );
        }
        self.await_desk(who, "the newest event", |desk| desk.inbox_seq >= inbox_head)
            .await;
    }

    async fn await_desk(
        &self,
        who: Who,
        what: &str,
        has_it: impl Fn(&mut devices::Device) -> bool,
    ) {
        let check = async || {
            self.cluster.connect((who, DESK)).await.unwrap();
            let has_it = has_it(self.cluster.world().devices.get((who, DESK)));
            has_it
                .then_some(())
                .ok_or_else(|| format!("model: u{who} never gets {what}"))
        };
        self.cluster.until(10, check).await;
    }

    async fn page(&self, who: Who, conversation: u64, from: From) -> Option<Body> {
        let request = Body::History(frame::HistoryGet {
            conversation,
            from: Some(from),
            limit: PAGE,
        });
        self.cluster.ask((who, DESK), request).await.ok()
    }

    /// Reads every history, and compares searches with them.
    async fn histories(&self, who: Who) {
        let conversations = self.conversations_to_try(who);
        let searches = match self.has_turn(who) {
            true => self.searches(who, &conversations),
            false => Vec::new(),
        };
        let mut reads = Vec::<Task<'_, _>>::new();
        for search in &searches {
            reads.push(Box::pin(self.search(who, search)));
        }
        for id in conversations {
            reads.push(Box::pin(self.history(who, id)));
        }
        let mut results = all(reads).await;
        let history = results.split_off(searches.len()).concat();
        for (search, found) in searches.iter().zip(results) {
            search::check(who, search, found, &history);
        }
        if self.has_turn(who) {
            self.reactors(who, &history).await;
        }
    }

    async fn history(&self, who: Who, conversation: u64) -> Vec<frame::Event> {
        let from = [From::Before, From::After][self.model.step % 2];
        let events = all_pages(async |next| self.page(who, conversation, from(next)).await).await;
        let has_expired =
            |it: &Message| it.expired_for.contains(&who) && !it.earlier.contains(&who);
        let expired = events
            .iter()
            .find(|it| self.model.message_of(it.msg_id).is_some_and(has_expired));
        assert_eq!(
            expired, None,
            "model: history shows u{who} an expired message"
        );
        let owed = self.model.owed_in_history(who, conversation);
        self.check(
            "history",
            Reader::User(who),
            &facts::in_events(events.clone()),
            &owed,
        );
        events
    }

    /// Reads a group's state, members and marks, and a channel's log.
    async fn group(&self, who: Who, of: &Group) {
        let (reader, group) = (Reader::User(who), of.id);
        let state = self
            .cluster
            .ask((who, DESK), Body::GroupGet(frame::GroupGet { group }))
            .await;
        let is_member = of.members.contains_key(&who);
        let head = match &state {
            Ok(Body::GroupState(state)) if is_member => {
                let owed = of.shown_permissions();
                assert_eq!(state.permissions, owed, "model: the permissions of {group}");
                of.check_data(state);
                self.model.check_picture(of, &state.avatar_url);
                state.group_seq
            }
            Err(code) if !is_member => {
                let is_own_app = self.model.accounts[who].app == of.app;
                assert!(
                    is_own_app || code.number() == 404,
                    "model: {code:?} reveals a group of another app"
                );
                0
            }
            other => panic!("model: GROUP_GET of u{who} gets {other:?}"),
        };
        let members = frame::MembersGet {
            group,
            ..frame::MembersGet::default()
        };
        let mut seen = self.read(who, Body::Members(members)).await;
        seen.extend(facts::in_frames(state));
        let owed = if is_member {
            self.owed_members(of)
        } else {
            Facts::new()
        };
        self.check("the member list", reader, &seen, &owed);
        if of.kind != Kind::Channel {
            let seen = self.read(who, steps::marks(group)).await;
            return self.check("the marks of a group", reader, &seen, &Facts::new());
        }
        // The reader's shard has the newest entries once it has passed their head on.
        let has_head = |desk: &mut devices::Device| {
            if desk.joined.remove(&group) {
                desk.heads.insert(group, head);
            }
            desk.heads.get(&group).copied().unwrap_or(0) >= head
        };
        self.await_desk(who, "the head of a channel", has_head)
            .await;
        // A page near the head comes from the tail cache, and the others come from the home.
        for back in [1, 2, 3] {
            let seen = self
                .page(who, group, From::AfterSeq(head.saturating_sub(back)))
                .await;
            let seen = facts::in_frames(seen);
            self.check("the tail of a channel", reader, &seen, &Facts::new());
        }
        let seen = facts::in_frames(self.page(who, group, From::AfterSeq(0)).await);
        // The log by number begins at the join, even for a member who may read earlier history.
        let owed = self.model.owed(who, |it| {
            self.model.conversation(who, it.author, it.place) == group
        });
        self.check("the log of a channel", reader, &seen, &owed);
    }

    async fn profiles(&self, who: Who) {
        let users = self.model.accounts.iter().map(|it| it.id).collect();
        let request = frame::ProfilesGet {
            users,
            names: Vec::new(),
        };
        let seen = self.read(who, Body::Profiles(request)).await;
        let owed = self.owed_profiles(self.model.accounts[who].app);
        self.check("the profiles", Reader::User(who), &seen, &owed);
    }

    /// The tablet resumes from the oldest event, and then subscribes to everybody's presence.
    async fn resume(&self, who: Who) {
        let (cluster, model, tablet) = (self.cluster, &self.model, (who, TABLET));
        let mut seen = facts::in_frames(self.read_inbox(who).await);
        let watch = async || {
            cluster
                .ask(tablet, self.presence_subscription(who))
                .await
                .unwrap();
            sleep(LINGER_MS).await;
            seen.extend(facts::in_frames(
                cluster.world().devices.get(tablet).received.drain(..),
            ));
            let is_missing = |it: &Who| {
                model.is_contact(who, *it)
                    && !seen.contains(&Fact::Presence(model.accounts[*it].id))
            };
            let Some(other) = model.active().find(is_missing) else {
                return Ok(());
            };
            cluster.connect((other, DESK)).await.unwrap();
            Err(format!("model: u{who} never gets the presence of u{other}"))
        };
        cluster.until(200, watch).await;
        cluster.disconnect(tablet);
        self.check(
            "a resume",
            Reader::User(who),
            &seen,
            &model.owed_in_inbox(who),
        );
    }

    /// Checks what the desks have received since the last step. A frame may be from before this step.
    pub(super) fn check_live(&mut self, before: &Model) {
        for who in 0..self.model.accounts.len() {
            let frames =
                std::mem::take(&mut self.cluster.world().devices.get((who, DESK)).received);
            let (reader, mut seen) = (Reader::User(who), facts::in_frames(frames));
            self.live.entry(who).or_default().extend(seen.clone());
            let was_allowed = |fact: &Fact| match fact {
                Fact::Marker(part) | Fact::Title { part, .. }
                    if !before.secrets.contains_key(part) =>
                {
                    false
                }
                _ => who < before.accounts.len() && before.allows(reader, fact),
            };
            seen.retain(|fact| !was_allowed(fact));
            self.check("live delivery", reader, &seen, &Facts::new());
            let mut owed = self.model.owed_in_inbox(who);
            owed.retain(|it| matches!(it, Fact::Marker(_)) && !self.live[&who].contains(it));
            self.check("live delivery", reader, &Facts::new(), &owed);
        }
    }

    /// The badge of a native notification agrees with the conversation list, as it was before or is afterwards.
    async fn badge(&self, who: Who, before: &[frame::Conversation]) {
        let sum = |all: &[frame::Conversation]| {
            all.iter()
                .filter(|it| !it.channel)
                .map(|it| it.unread)
                .sum::<u64>()
        };
        let user = UserId(self.model.accounts[who].id);
        let answer = self
            .cluster
            .service_at_home(user.key(), Call::Peek(service::Query::Badge { user }))
            .await;
        let Ok(service::Reply::Count(badge)) = answer else {
            panic!("model: the badge of u{who} is {answer:?}");
        };
        if badge != sum(before) {
            let request = Body::Conversations(frame::ConversationsGet::default());
            let Ok(Body::ConversationsPage(after)) = self.cluster.ask((who, DESK), request).await
            else {
                panic!("model: the conversation list of u{who} is refused");
            };
            let (before, after) = (sum(before), sum(&after.conversations));
            assert!(
                (before.min(after)..=before.max(after)).contains(&badge),
                "model: the badge of u{who} is {badge}, beside {before} and {after} unread messages"
            );
        }
    }

    /// A read of the server API at a user's shard.
    async fn api_read(&self, user: u64, read: Read) -> Option<ToSession> {
        let user = UserId(user);
        let answer = self.cluster.request(|origin| ToShard {
            shard: router::of_user(&self.cluster.map(), user),
            epoch: self.cluster.map().epoch,
            request: Request::Read {
                origin,
                user,
                read: read.clone(),
            },
        });
        answer.await.ok()
    }

    /// A read of the server API at a group's home. The user 0 is the backend itself.
    pub(super) async fn api_read_group(
        &self,
        app: &str,
        user: u64,
        group: GroupId,
        read: GroupRead,
    ) -> Option<ToSession> {
        let answer = self.cluster.request(|origin| ToShard {
            shard: router::of_group(&self.cluster.map(), group),
            epoch: self.cluster.map().epoch,
            request: Request::ReadGroup {
                origin,
                user: UserId(user),
                app: app.into(),
                group,
                read: read.clone(),
            },
        });
        answer.await.ok()
    }

    async fn api_page(&self, who: Who, id: u64, before: i64) -> Option<Body> {
        let account = &self.model.accounts[who];
        let read = Read::History {
            conversation: ConversationId(id),
            from: HistoryFrom::Before(MsgId(before)),
            limit: PAGE,
        };
        let answer = match self.api_read(account.id, read).await {
            Some(ToSession::Part { part, .. }) => {
                let Part::AskHome { group, from, limit } = *part else {
                    panic!("{part:?}");
                };
                let read = GroupRead::History {
                    from,
                    limit,
                    encoding: Encoding::Proto,
                };
                self.api_read_group(account.app, account.id, group, read)
                    .await
            }
            answer => answer,
        };
        body_of(answer)
    }

    async fn api_history(&self, who: Who, id: u64) {
        let seen =
            facts::in_events(all_pages(async |next| self.api_page(who, id, next).await).await);
        self.check(
            "the server API's history",
            Reader::User(who),
            &seen,
            &self.model.owed_in_history(who, id),
        );
    }

    /// Reads the users and groups of both apps with the key of one.
    async fn api_directory(&self, app: &'static str) {
        let mut reads = Vec::<Task<'_, Facts>>::new();
        let mut owed = self.owed_profiles(app);
        for account in &self.model.accounts {
            let read = Read::Account(AccountRead::Profile { app: app.into() });
            reads.push(Box::pin(async {
                facts_of(self.api_read(account.id, read).await)
            }));
        }
        for group in self.model.newest_groups() {
            let members = GroupRead::Members {
                cursor: bytes::Bytes::new(),
                limit: PAGE,
            };
            for read in [GroupRead::State, members] {
                reads.push(Box::pin(async move {
                    let answer =
                        body_of(self.api_read_group(app, 0, GroupId(group.id), read).await);
                    if let Some(Body::GroupState(state)) = &answer {
                        group.check_data(state);
                    }
                    facts::in_frames(answer)
                }));
            }
            owed.extend(
                self.owed_members(group)
                    .into_iter()
                    .filter(|_| group.app == app),
            );
        }
        let seen = all(reads).await.into_iter().flatten().collect();
        self.check("the server API", Reader::Backend(app), &seen, &owed);
    }

    /// Makes the reads of an export. Each of its sections fits into one page.
    async fn export(&self, who: Who) {
        let (model, account) = (&self.model, &self.model.accounts[who]);
        let (user, app) = (UserId(account.id), || account.app.to_owned());
        let profile = Read::Account(AccountRead::Profile { app: app() });
        let mut seen = facts_of(self.api_read(user.0, profile).await);
        // An export fails if the user has no profile.
        if !seen.is_empty() {
            let reads = [
                Read::Account(AccountRead::Devices {
                    app: app(),
                    current: DeviceId(0),
                }),
                Read::Account(AccountRead::Data {
                    since_version: 0,
                    limit: PAGE,
                }),
                Read::Blocked {
                    cursor: bytes::Bytes::new(),
                    limit: PAGE,
                },
            ];
            let answers = all(reads.map(|it| self.api_read(user.0, it))).await;
            seen.extend(answers.into_iter().flat_map(facts_of));
            seen.extend(
                self.stored_files(
                    user.0,
                    MediaQuery::List {
                        user: user.0,
                        after: 0,
                    },
                )
                .await,
            );
            let ask = async |query| procedure::ask(self.cluster, query).await.unwrap();
            let mut queries = vec![Query::Inbox { user, after: 0 }];
            for listed in ask(Query::Groups { user, after: 0 }).await.groups {
                seen.insert(Fact::Conversation(listed.group));
                seen.extend(facts::in_title(listed.group, &listed.name));
                seen.extend(facts::in_bytes(listed.name.as_bytes()));
                seen.extend(facts::in_bytes(listed.avatar_url.as_bytes()));
                queries.push(Query::Written {
                    group: GroupId(listed.group),
                    user,
                    after: 0,
                });
            }
            let pages = all(queries.into_iter().map(ask)).await.into_iter();
            seen.extend(facts::in_frames(
                pages.map(|it| Body::Event(frame::EventBatch { events: it.events })),
            ));
        }
        let mut owed = model.owed_in_inbox(who);
        owed.extend(model.owed(who, |it| it.author == who));
        owed.extend(
            account
                .private
                .iter()
                .chain(&account.profile)
                .copied()
                .map(Fact::Marker),
        );
        self.check("the export", Reader::Export(who), &seen, &owed);
    }

    async fn stored_files(&self, user: u64, query: MediaQuery) -> Facts {
        let files = self
            .cluster
            .media(user, Call::Read(service::Query::Media(query)))
            .await;
        let stored = files
            .iter()
            .flatten()
            .filter(|it| it.state() == MediaState::Stored);
        stored
            .flat_map(|it| facts::in_bytes(it.name.as_bytes()))
            .collect()
    }

    /// Anybody who has the address of a file can download it, for as long as its owner could.
    async fn downloads(&self) {
        let download = async |(who, name, file): &(Who, Marker, MediaFile)| {
            let (user, id) = (file.user, file.id);
            let seen = self.stored_files(user, MediaQuery::File { user, id }).await;
            let kept = self.model.accounts[*who].private.get(name);
            let owed = kept.copied().map(Fact::Marker).into_iter().collect();
            self.check("a download", Reader::User(*who), &seen, &owed);
        };
        all(self.files.iter().map(download)).await;
    }

    /// Searches every file of every node. The texts that remain prove that the search finds texts.
    pub(super) fn search_disks(&self) {
        let (nodes, mut found) = (self.cluster.world().purged_nodes(), Facts::new());
        for at in nodes {
            let files: Vec<_> = self.cluster.world().nodes[at].files().collect();
            for (path, bytes) in files {
                let markers = Marker::all_in(&bytes);
                for marker in markers.filter(|it| self.model.secrets.contains_key(it)) {
                    assert!(
                        !self.model.must_be_purged(marker),
                        "model: a purge round leaves {} in {path} on n{at}",
                        self.describe(&Fact::Marker(marker))
                    );
                    found.insert(Fact::Marker(marker));
                }
            }
        }
        let owed = self
            .model
            .active()
            .flat_map(|who| self.model.owed(who, |_| true));
        for fact in owed.filter(|it| matches!(it, Fact::Marker(_))) {
            assert!(
                found.contains(&fact),
                "model: no disk has {}",
                self.describe(&fact)
            );
        }
    }
}

/// The events in all pages of a history. A page ends at a join, even if it is short.
pub(super) async fn all_pages(page: impl AsyncFn(i64) -> Option<Body>) -> Vec<frame::Event> {
    let (mut events, mut next) = (Vec::new(), Some(0));
    while let Some(from) = next
        && let Some(Body::HistoryPage(page)) = page(from).await
    {
        next = page.more.then_some(page.next);
        assert_ne!(next, Some(from), "model: a history never ends");
        events.extend(page.events);
    }
    events
}

pub(super) fn body_of(answer: Option<ToSession>) -> Option<Body> {
    match answer? {
        ToSession::Answer { body, .. } => Some(body),
        other => panic!("{other:?}"),
    }
}

fn facts_of(answer: Option<ToSession>) -> Facts {
    facts::in_frames(body_of(answer))
}
