//! The read paths of threads, pins and the count of mentions, with their rules. Retention and erasure leave some
//! counts open, so each is checked against a lower and an upper bound.

use std::ops::RangeInclusive;

use chat_proto::frame::{self, Body, thread_get::From};

use super::{
    reference::{Kind, Message, Place, Version},
    *,
};

/// It is small, so that some lists take several pages.
pub(super) const LIMIT: u32 = 2;

/// The least and the most that a count of these messages may be.
fn bounds<'a>(
    possible: impl Iterator<Item = &'a Message>,
    is_certain: impl Fn(&Message) -> bool,
) -> RangeInclusive<u64> {
    let possible: Vec<_> = possible.collect();
    let certain = possible
        .iter()
        .filter(|it| !it.may_be_missing && is_certain(it));
    certain.count() as u64..=possible.len() as u64
}

impl Model {
    /// Whether an account reads a message from the log that has its thread. In a group that needs the current membership.
    pub(super) fn covers(&self, who: Who, message: &Message) -> bool {
        match message.place {
            Place::Direct(_) => message.recipients.contains(&who),
            Place::Group(at) => {
                let joined = self.groups[at].members.get(&who);
                joined.is_some_and(|step| *step <= message.step || message.earlier.contains(&who))
            }
        }
    }

    /// The covered messages of a conversation, without those that a block has dropped.
    pub(super) fn covered(&self, who: Who, conversation: u64) -> impl Iterator<Item = &Message> {
        self.messages.iter().filter(move |it| {
            self.conversation(who, it.author, it.place) == conversation
                && self.covers(who, it)
                && (it.recipients.contains(&who) || it.earlier.contains(&who))
        })
    }

    /// The version of a covered message that threads and pins show.
    pub(super) fn current<'a>(&self, who: Who, message: &'a Message) -> Option<&'a Version> {
        match self.kind(message.place) {
            None => message.copies.get(&who),
            Some(_) => message
                .latest
                .as_ref()
                .filter(|_| !message.hidden_by.contains(&who)),
        }
    }

    /// Whether a conversation has ever had a thread or a pin, or may need the inbox to open one.
    pub(super) fn has_threads_or_pins(&self, who: Who, conversation: u64) -> bool {
        self.messages.iter().any(|it| {
            (it.root.is_some() || it.was_pinned || it.has_expired_at_home)
                && self.conversation(who, it.author, it.place) == conversation
        })
    }

    /// The count of a conversation in the list agrees with the current texts above its read mark.
    pub(super) fn check_mentions(&self, who: Who, entry: &frame::Conversation) {
        let id = self.accounts[who].id;
        let text = |it: &Message| {
            it.copies
                .get(&who)
                .or(it.earlier_edits.get(&who))?
                .allowed_text()
        };
        let counts = |it: &&Message| {
            let mentions = text(it).and_then(|it| self.mentions.get(&it));
            it.author != who
                && (entry.channel || !self.blocks(who, it.author))
                && it.id > entry.seen_up_to
                && mentions.is_some_and(|it| it.contains(&id))
        };
        // A channel's home learns of a block from the author's session, which the backend's messages do not have.
        let was_blocked = |it: &Message| {
            let blocks = text(it).and_then(|it| self.blocks_at_text.get(&it));
            entry.channel
                && blocks.is_some_and(|all| all.contains(&(who, self.accounts[it.author].id)))
        };
        let is_new = |it: &Message| {
            it.step > self.last_old_step && it.imported.is_none() && !was_blocked(it)
        };
        let owed = bounds(
            self.received(who, entry.conversation).filter(counts),
            is_new,
        );
        assert!(
            owed.contains(&entry.mentions.into()),
            "model: u{who} has {owed:?} mentions, and gets {entry:?}"
        );
    }

    fn check_summary(
        &self,
        who: Who,
        root: &Message,
        replies: &[&Message],
        thread: &frame::Thread,
    ) {
        let count = |above: i64| {
            let counted = replies.iter().filter(|it| !it.is_deleted && it.id > above);
            bounds(counted.copied(), |it| it.latest.is_some())
        };
        let unseen = replies.iter().filter(|it| it.id > thread.seen_up_to);
        let shown = bounds(
            unseen.copied().filter(|it| self.current(who, it).is_some()),
            |_| true,
        );
        let unread = match count(thread.seen_up_to) {
            _ if !thread.takes_part || *shown.end() == 0 => 0..=0,
            counted if *shown.start() == 0 => 0..=*counted.end(),
            counted => counted,
        };
        let since = root.participants.get(&who);
        let takes_part = since.is_some() || self.kind(root.place).is_none();
        // What precedes the reply since which a user takes part is not unread.
        let mark = root.thread_marks.get(&who).copied().unwrap_or(0);
        let marks = mark..=mark.max(since.map_or(0, |id| id - 1));
        let has_mark = thread.takes_part == takes_part && marks.contains(&thread.seen_up_to);
        assert!(
            count(0).contains(&thread.replies)
                && unread.contains(&thread.unread)
                && (has_mark || root.may_be_missing),
            "model: u{who} has {:?} replies, {unread:?} unread, the mark {marks:?} and takes part: {takes_part}, \
             and gets {thread:?}",
            count(0)
        );
    }
}

impl Play<'_> {
    /// Reads the threads and pins of a conversation. A group refuses that to all but its members.
    pub(super) async fn threads_and_pins(&self, who: Who, conversation: u64) {
        let group = self
            .model
            .group_of(conversation)
            .map(|it| &self.model.groups[it]);
        if group.is_none_or(|it| it.members.contains_key(&who)) {
            let paths: [driven::Task<'_, ()>; 2] = [
                Box::pin(self.threads(who, conversation)),
                Box::pin(self.pins(who, conversation)),
            ];
            driven::all(paths).await;
            return;
        }
        let mut roots = self
            .model
            .messages
            .iter()
            .filter(|it| !it.participants.is_empty());
        let root =
            roots.rfind(|it| self.model.conversation(who, it.author, it.place) == conversation);
        let requests = [
            Body::Threads(frame::ThreadsGet {
                conversation,
                ..Default::default()
            }),
            Body::Thread(frame::ThreadGet {
                conversation,
                root: root.map_or(1, |it| it.id),
                ..Default::default()
            }),
            Body::Pins(frame::PinsGet {
                conversation,
                before: 0,
            }),
        ];
        for answer in driven::all(requests.map(|it| self.cluster.ask((who, DESK), it))).await {
            assert!(
                answer.is_err(),
                "model: u{who} is no member, and gets {answer:?}"
            );
        }
    }

    /// Checks the messages that a path shows, and that it shows those that are owed.
    fn check_events(&self, path: &str, who: Who, events: Vec<frame::Event>, owed: &[&Message]) {
        let model = &self.model;
        let has_text = |it: &&&Message| {
            // Before the upgrade, the log of a group did not keep the text of an edit.
            let may_lack_text = it.may_lack_webhook && model.kind(it.place) == Some(Kind::Group);
            it.is_shown(who) && !may_lack_text
        };
        let owed = owed
            .iter()
            .filter(has_text)
            .filter_map(|it| match model.covers(who, it) {
                true => model.current(who, it),
                // A root or a pin from an earlier membership comes from the inbox.
                false => it.copies.get(&who),
            });
        let owed = owed
            .filter_map(|it| it.owed_text().map(Fact::Marker))
            .collect();
        let seen = facts::in_events(events);
        self.check(path, Reader::User(who), &seen, &owed);
    }

    pub(super) async fn list_threads(
        &self,
        who: Who,
        conversation: u64,
    ) -> BTreeMap<i64, frame::Thread> {
        let (mut listed, mut next) = (BTreeMap::new(), Some(0));
        while let Some(before) = next {
            let request = frame::ThreadsGet {
                conversation,
                before,
                after: 0,
                limit: LIMIT,
            };
            let answer = self.cluster.ask((who, DESK), Body::Threads(request)).await;
            let Ok(Body::ThreadsPage(page)) = answer else {
                panic!("model: THREADS of u{who} gets {answer:?}");
            };
            next = page.more.then_some(page.next);
            listed.extend(page.threads.into_iter().map(|it| (it.root, it)));
        }
        listed
    }

    async fn threads(&self, who: Who, conversation: u64) {
        let (model, mut listed) = (&self.model, self.list_threads(who, conversation).await);
        let mut threads: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for reply in model.covered(who, conversation) {
            if let Some(root) = reply.root {
                threads.entry(root).or_default().push(reply);
            }
        }
        let reads = threads.iter().map(|(root, replies)| {
            let root = &model.messages[*root];
            self.thread(who, conversation, root, replies, listed.remove(&root.id))
        });
        driven::all(reads.collect::<Vec<_>>()).await;
        assert!(listed.is_empty(), "model: THREADS shows u{who} {listed:?}");
        let is_survivor = |it: &&Message| it.has_expired_at_home && it.is_shown(who);
        if let Some(root) = model.covered(who, conversation).find(is_survivor) {
            let request = frame::ThreadGet {
                conversation,
                root: root.id,
                ..Default::default()
            };
            let seen = self.read(who, Body::Thread(request)).await;
            let owed = Facts::from_iter(root.copies[&who].owed_text().map(Fact::Marker));
            self.check("THREAD", Reader::User(who), &seen, &owed);
        }
    }

    /// Checks a thread's entry in THREADS, and reads its replies.
    async fn thread(
        &self,
        who: Who,
        conversation: u64,
        root: &Message,
        replies: &[&Message],
        listed: Option<frame::Thread>,
    ) {
        let model = &self.model;
        let Some(listed) = listed else {
            let is_owed = replies
                .iter()
                .any(|it| it.latest.is_some() && !it.may_be_missing);
            return assert!(
                !is_owed,
                "model: THREADS owes u{who} the thread {}",
                root.id
            );
        };
        model.check_summary(who, root, replies, &listed);
        let shown = replies
            .iter()
            .copied()
            .filter(|it| model.current(who, it).is_some());
        let last = Vec::from_iter(shown.max_by_key(|it| it.id).filter(|it| !it.may_be_missing));
        self.check_events("THREADS", who, Vec::from_iter(listed.last_reply), &last);
        let (mut events, mut next) = (Vec::new(), Some(0));
        while let Some(id) = next {
            let from = Some([From::Before, From::After][model.step % 2](id));
            let request = frame::ThreadGet {
                conversation,
                root: root.id,
                from,
                limit: LIMIT,
            };
            let answer = self.cluster.ask((who, DESK), Body::Thread(request)).await;
            let Ok(Body::ThreadPage(page)) = answer else {
                panic!("model: THREAD of u{who} gets {answer:?}");
            };
            model.check_summary(who, root, replies, &page.thread.unwrap());
            let is_reply = |event: &frame::Event| replies.iter().any(|it| it.id == event.msg_id);
            assert!(
                page.events.iter().all(is_reply),
                "model: THREAD shows u{who} {:?}",
                page.events
            );
            next = page.more.then_some(page.next);
            events.extend(page.events.into_iter().chain(page.root));
        }
        let owed: Vec<_> = replies
            .iter()
            .copied()
            .filter(|it| !it.may_be_missing)
            .chain([root])
            .collect();
        self.check_events("THREAD", who, events, &owed);
    }

    async fn pins(&self, who: Who, conversation: u64) {
        let (model, request) = (
            &self.model,
            frame::PinsGet {
                conversation,
                before: 0,
            },
        );
        let answer = self.cluster.ask((who, DESK), Body::Pins(request)).await;
        let Ok(Body::PinsPage(frame::PinsPage {
            pins, more: false, ..
        })) = answer
        else {
            panic!("model: PINS of u{who} gets {answer:?}");
        };
        let is_pinned = |it: &&Message| model.current(who, it).is_some_and(|it| it.is_pinned);
        let is_here = |it: &&Message| {
            model.conversation(who, it.author, it.place) == conversation && it.is_readable(who)
        };
        let owed: Vec<_> = model
            .messages
            .iter()
            .filter(is_here)
            .filter(is_pinned)
            .collect();
        let is_owed = |pin: &frame::PinnedMessage| owed.iter().any(|it| it.id == pin.msg_id);
        assert!(
            pins.iter().all(is_owed),
            "model: PINS shows u{who} {pins:?}"
        );
        let events = pins.into_iter().filter_map(|it| it.event).collect();
        self.check_events("PINS", who, events, &owed);
    }
}
