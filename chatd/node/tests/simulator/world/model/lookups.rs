//! The read paths of the capability `lookups`. Each must agree with the list from which a client could derive it,
//! and other paths compare those lists with the model.

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::{self, Body},
};

use super::{
    reference::{Kind, Message},
    threads::LIMIT,
    *,
};

impl Play<'_> {
    async fn conversations(&self, who: Who, only: Vec<u64>) -> Vec<frame::Conversation> {
        let get = frame::ConversationsGet {
            only,
            ..Default::default()
        };
        match self
            .cluster
            .ask((who, DESK), Body::Conversations(get))
            .await
        {
            Ok(Body::ConversationsPage(page)) => {
                let seen = facts::in_frames([Body::ConversationsPage(page.clone())]);
                self.check("CONVERSATIONS", Reader::User(who), &seen, &Facts::new());
                page.conversations
            }
            other => panic!("model: CONVERSATIONS of u{who} gets {other:?}"),
        }
    }

    /// CONVERSATIONS with `only` and UNREAD agree with the whole list, unless that changes meanwhile.
    pub(super) async fn selection_and_total(&self, who: Who, list: &[frame::Conversation]) {
        let ids = self.conversations_to_try(who).into_iter();
        let only: Vec<_> = ids.skip(self.model.step % 2).chain([1]).collect();
        let selected = self.conversations(who, only.clone()).await;
        let total = self
            .cluster
            .ask((who, DESK), Body::Unread(frame::UnreadGet {}))
            .await;
        let owed_total = Body::UnreadTotal(frame::UnreadTotal {
            messages: list.iter().map(|it| it.unread).sum(),
            conversations: list.iter().filter(|it| it.unread > 0).count() as u64,
        });
        let owed = list.iter().filter(|it| only.contains(&it.conversation));
        assert!(
            owed.eq(&selected) && total == Ok(owed_total)
                || self.conversations(who, Vec::new()).await != list,
            "model: u{who} has the list {list:?}, and gets {total:?} and for {only:?} {selected:?}"
        );
    }

    /// UNREAD_THREADS has exactly the threads that THREADS shows as unread, except for those of blocked users.
    pub(super) async fn unread_threads(&self, who: Who) {
        let (model, mut listed) = (&self.model, self.list_unread_threads(who).await);
        for id in self.conversations_to_try(who) {
            let group = model.group_of(id).map(|it| &model.groups[it]);
            if group.is_some_and(|it| !it.members.contains_key(&who))
                || model.covered(who, id).all(|it| it.root.is_none())
            {
                continue;
            }
            let hides_blocked =
                group.is_some_and(|it| matches!(it.kind, Kind::Group | Kind::Channel));
            for (root, thread) in self.list_threads(who, id).await {
                let is_reply =
                    |it: &&Message| it.root.is_some_and(|at| model.messages[at].id == root);
                let replies = || model.covered(who, id).filter(is_reply);
                let is_unread = |it: &Message| {
                    let is_blocked = model.accounts[who]
                        .blocks
                        .contains_key(&model.accounts[it.author].id);
                    it.id > thread.seen_up_to
                        && model.current(who, it).is_some()
                        && !(hides_blocked && is_blocked)
                };
                let owed = (thread.unread > 0 && replies().any(is_unread)).then_some(&thread);
                let found = listed.remove(&(id, root));
                assert!(
                    found.as_ref() == owed
                        || replies().any(|it| it.may_be_missing)
                        || found.is_none() && replies().all(|it| it.step <= model.last_old_step),
                    "model: UNREAD_THREADS owes u{who} {owed:?}, and has {found:?}"
                );
            }
        }
        assert!(
            listed.is_empty(),
            "model: UNREAD_THREADS shows u{who} {listed:?}"
        );
    }

    async fn list_unread_threads(&self, who: Who) -> BTreeMap<(u64, i64), frame::Thread> {
        let (mut listed, mut next) = (BTreeMap::new(), Some(Bytes::new()));
        while let Some(cursor) = next {
            let get = frame::UnreadThreadsGet {
                cursor,
                limit: LIMIT,
            };
            let answer = self
                .cluster
                .ask((who, DESK), Body::UnreadThreads(get))
                .await;
            let Ok(Body::UnreadThreadsPage(page)) = answer else {
                panic!("model: UNREAD_THREADS of u{who} gets {answer:?}");
            };
            next = page.more.then_some(page.next);
            for it in page.threads {
                let thread = it.thread.unwrap();
                let seen = facts::in_events(Vec::from_iter(thread.last_reply.clone()));
                self.check("UNREAD_THREADS", Reader::User(who), &seen, &Facts::new());
                assert_eq!(listed.insert((it.conversation, thread.root), thread), None);
            }
        }
        listed
    }

    /// Reads who has reacted to the newest messages with reactions, also if the history lacks them.
    pub(super) async fn reactors(&self, who: Who, history: &[frame::Event]) {
        let has_reactions = |it: &&Message| {
            let mut versions = it.latest.iter().chain(it.copies.values());
            !it.may_be_missing && versions.any(|it| !it.reactions.is_empty())
        };
        let messages = self.model.messages.iter().rev().filter(has_reactions);
        driven::all(
            messages
                .take(4)
                .map(|it| self.reactors_of(who, it, history)),
        )
        .await;
    }

    async fn reactors_of(&self, who: Who, message: &Message, history: &[frame::Event]) {
        let model = &self.model;
        let (conversation, msg_id) = (
            model.conversation(who, message.author, message.place),
            message.id,
        );
        let event = history
            .iter()
            .find(|it| (it.conversation, it.msg_id) == (conversation, msg_id));
        let get = frame::ReactionsGet {
            conversation,
            msg_id,
            ..Default::default()
        };
        let (page, event) = match (
            self.cluster.ask((who, DESK), Body::Reactions(get)).await,
            event,
        ) {
            (Ok(Body::ReactionsPage(page)), Some(event)) => (page, event),
            (Err(Code::NotFound), None) => return,
            other => panic!("model: REACTIONS and HISTORY of u{who} disagree, {other:?}"),
        };
        let mut counts = BTreeMap::new();
        for it in &page.reactors {
            *counts.entry(&it.emoji).or_default() += 1;
            let reactor = model.account_of(it.user).filter(|it| model.is_active(*it));
            let mut versions = message.latest.iter().chain(message.copies.get(&who));
            assert!(
                reactor.is_some_and(
                    |by| versions.any(|of| of.reactions.contains(&(it.emoji.clone(), by)))
                ),
                "model: REACTIONS shows u{who} {it:?}"
            );
        }
        let owed = BTreeMap::from_iter(event.reactions.iter().map(|it| (&it.emoji, it.count)));
        assert_eq!(counts, owed, "model: the reactions to {msg_id} for u{who}");
    }
}
