//! The steps that send messages, operate on them and mark them as seen.

use chat_proto::frame::{content, target::To};

use super::{
    super::reference::{Message, Operation, Secret},
    *,
};

/// Only an entry that is too long for its head gets into a channel's tail cache.
const LONG_TEXT_BYTES: usize = 8_500;
/// So many long texts still fit into one page.
const MAX_LONG_TEXTS: usize = 10;

impl Play<'_> {
    /// A text with a marker. In a channel it is often long.
    fn text(&mut self, marker: Marker, place: Place) -> frame::Content {
        let is_long = self.model.kind(place) == Some(Kind::Channel)
            && self.long_texts < MAX_LONG_TEXTS
            && self.chance.permille(700);
        self.long_texts += usize::from(is_long);
        let padding = " ".repeat(if is_long { LONG_TEXT_BYTES } else { 0 });
        let words = self.chance.pick(&search::TEXTS);
        if self.has_extras() && self.chance.permille(600) {
            return self.content_with_extras(marker, format!("{words}{padding}"));
        }
        content::Kind::Text(format!("{marker} {words}{padding}")).into()
    }

    /// The ids that a text mentions. Each account is among them with the given chance.
    fn mentions(&mut self, text: Marker, permille: u64) -> Vec<u64> {
        let ids = self.model.accounts.iter().map(|it| it.id);
        let ids: Vec<_> = ids.filter(|_| self.chance.permille(permille)).collect();
        self.model.mentions.insert(text, ids.clone());
        let accounts = self.model.accounts.iter().enumerate();
        let blocks = accounts.flat_map(|(who, it)| it.blocks.keys().map(move |id| (who, *id)));
        self.model.blocks_at_text.insert(text, blocks.collect());
        ids
    }

    pub(super) async fn send_directly(&mut self) -> Option<()> {
        let from = self.account(|_, _| true)?;
        if !self.tries_anything() {
            let to = self.peer(from)?;
            let name = To::Name(self.model.accounts[to].name.to_string());
            return self
                .send(from, Place::Direct(to), name, Expected::Accepted)
                .await;
        }
        // A name stands for a user of the sender's app, so only an id can name one of another app.
        let id = self.model.accounts[self.chance.index(self.model.accounts.len())].id;
        let to = self.model.account_of(id)?;
        let exists = self.model.allows(Reader::User(from), &Fact::Profile(id));
        let expected = if exists {
            Expected::Accepted
        } else {
            Expected::NotFound
        };
        self.send(from, Place::Direct(to), To::User(id), expected)
            .await
    }

    pub(super) async fn send_to_group(&mut self) -> Option<()> {
        let (at, is_any) = (self.any_group(), self.tries_anything());
        let from =
            self.account(|model, it| is_any || model.takes_part(it, it, Place::Group(at)))?;
        let group = &self.model.groups[at];
        let expected = match group.members.contains_key(&from) {
            true => Expected::Accepted,
            false if !group.is_deleted && group.app == self.model.accounts[from].app => {
                Expected::Refused
            }
            false => Expected::NotFound,
        };
        self.send(from, Place::Group(at), To::Group(group.id), expected)
            .await
    }

    pub(super) async fn send(
        &mut self,
        from: Who,
        place: Place,
        to: To,
        expected: Expected,
    ) -> Option<()> {
        self.send_in(None, from, place, to, expected).await
    }

    /// Sends a message, which is a reply in the thread of the message with the index `root` if that is given.
    pub(super) async fn send_in(
        &mut self,
        root: Option<usize>,
        from: Who,
        place: Place,
        to: To,
        expected: Expected,
    ) -> Option<()> {
        let (at, epoch) = (self.model.messages.len(), self.epoch(place).await?);
        let marker = self.model.marker(Secret::Text(usize::MAX));
        let (text, data) = (self.text(marker, place), marker.to_string().into());
        let encrypted = content::Kind::Encrypted(frame::Encrypted {
            scheme: 1,
            data,
            epoch,
        });
        // In a channel, only a mention causes a notification.
        let mentions = match self.model.kind(place) {
            Some(Kind::Channel) => self.mentions(marker, 1_000),
            _ => self.mentions(marker, if epoch == 0 { 400 } else { 0 }),
        };
        let mut send = Body::Send(frame::Send {
            client_msg_id: self.cluster.id(),
            to: Some(frame::Target { to: Some(to) }),
            content: Some(match epoch {
                0 => text,
                _ => encrypted.into(),
            }),
            mentions,
            thread: root.map_or(0, |it| self.model.messages[it].id),
            ..frame::Send::default()
        });
        let file = match self.has_extras() {
            true => self.attach(from, &mut send).await,
            false => None,
        };
        let by_api = epoch == 0 && self.chance.permille(200);
        self.note(format!(
            "u{from} sends m{at} {marker} to {place:?}, by the server API: {by_api}"
        ));
        let answer = if by_api {
            let account = &self.model.accounts[from];
            let answer = self
                .cluster
                .act(account.app, &account.name.to_string(), send)
                .await;
            self.judge(answer.map_err(|it| it.code), expected)
        } else {
            let expected = self.model.expects_send(from, place, expected);
            let expected = self.model.with_mute(from, place, expected);
            let expected = self.with_hook(from, &mut send, expected);
            self.request(from, send, expected).await
        };
        if let Some(Body::Sent(sent)) = answer {
            self.note(format!("  m{at} has the id {}", sent.msg_id));
            self.model.secrets.insert(marker, Secret::Text(at));
            self.attached.extend(file.map(|it| (at, marker, it)));
            self.model.note_send(from, place, by_api);
            self.model.send(sent.msg_id, from, place, marker, None);
            if let Some(root) = root {
                self.model.join_thread(root, marker);
            }
            self.expect_pushes();
        }
        Some(())
    }

    /// A message, often one of the newest, and an account that passes a test unless anything is tried.
    pub(super) fn target(
        &mut self,
        may_act: impl Fn(&Message, Who) -> bool,
    ) -> Option<(usize, Who)> {
        let count = self.model.messages.len();
        let newest = self.chance.pick(&[2, 6, count]);
        let (at, is_any) = (
            self.pick(count.saturating_sub(newest)..count)?,
            self.tries_anything(),
        );

        let actor = self.account(|model, who| {
            let message = &model.messages[at];
            is_any || message.is_readable(who) && may_act(message, who)
        });
        Some((at, actor?))
    }

    pub(super) async fn edit(&mut self) -> Option<()> {
        let (at, actor) = self.target(|message, who| who == message.author)?;
        let marker = self.model.marker(Secret::Text(at));
        self.operate(actor, at, Operation::Edit(marker)).await
    }

    pub(super) async fn react(&mut self) -> Option<()> {
        let (at, actor) = self.target(|_, _| true)?;
        let reaction = self.reaction(actor, at);
        self.operate(actor, at, reaction).await
    }

    /// Adds a reaction, or takes it back if the message has it.
    pub(super) fn reaction(&mut self, actor: Who, at: usize) -> Operation {
        let emoji = match self.chance.permille(500) {
            true => self.model.accounts[actor].emoji.to_string(),
            false => "+1".to_owned(),
        };
        let latest = self.model.messages[at].latest.as_ref();
        let remove = latest.is_some_and(|it| it.reactions.contains(&(emoji.clone(), actor)));
        Operation::React { emoji, remove }
    }

    pub(super) async fn delete(&mut self) -> Option<()> {
        let by_author = self.chance.permille(700);
        let (at, actor) = self.target(|message, who| !by_author || who == message.author)?;
        self.operate(actor, at, Operation::Delete).await
    }

    pub(super) async fn hide(&mut self) -> Option<()> {
        let (at, actor) = self.target(|_, _| true)?;
        self.operate(actor, at, Operation::Hide).await
    }

    /// A new account tries to edit or delete a message of the erased account with its name.
    pub(super) async fn change_inherited(&mut self) -> Option<()> {
        let model = &self.model;
        let inherited = model
            .messages
            .iter()
            .enumerate()
            .filter_map(|(at, message)| {
                let newest = model.account_of(model.accounts[message.author].id)?;
                let is_readable = !message.copies.is_empty() && !message.may_be_missing;
                (is_readable && newest != message.author && model.is_active(newest))
                    .then_some((at, newest))
            });
        let (at, actor) = self.pick(inherited.collect::<Vec<_>>())?;
        let operation = match self.chance.permille(500) {
            true => Operation::Edit(self.model.marker(Secret::Text(at))),
            false => Operation::Delete,
        };
        self.operate(actor, at, operation).await
    }

    pub(super) async fn operate(
        &mut self,
        actor: Who,
        at: usize,
        operation: Operation,
    ) -> Option<()> {
        let (model, message) = (&self.model, &self.model.messages[at]);
        let mut expected = model.expects(actor, message, &operation);
        let is_text = matches!(&operation, Operation::React { emoji, remove: false } if emoji.starts_with('~'));
        if is_text {
            expected = model.expects_text_reaction(actor, message.place, expected);
        }
        if matches!(
            operation,
            Operation::Edit(_) | Operation::React { remove: false, .. } | Operation::Pin { .. }
        ) {
            expected = model.with_mute(actor, message.place, expected);
        }
        let is_by_former = matches!(operation, Operation::Delete)
            && !model.takes_part(actor, message.author, message.place);
        // Only feature level 5 tells former members that a reaction was taken back.
        let is_for_former = matches!(operation, Operation::React { remove: true, .. })
            && (message.copies.keys())
                .any(|it| !model.takes_part(*it, message.author, message.place));
        if !self.model.is_finalized
            && (expected != Expected::Accepted || is_by_former || is_for_former)
        {
            return None;
        }
        // A deletion may find its message expired, but only if nobody can read that any more.
        let unexpired = Message {
            may_be_missing: false,
            ..message.clone()
        };
        let must_vanish = matches!(operation, Operation::Delete)
            && model.expects(actor, &unexpired, &operation) == Expected::Accepted;
        let (op_id, msg_id) = (self.cluster.id(), message.id);
        let place = message.place;
        let conversation = model.conversation(actor, message.author, place);
        let mut request = match operation.clone() {
            Operation::Edit(marker) => {
                let (content, mentions) =
                    (Some(self.text(marker, place)), self.mentions(marker, 500));
                Body::Edit(frame::Edit {
                    op_id,
                    conversation,
                    msg_id,
                    content,
                    mentions,
                })
            }
            Operation::React { emoji, remove } => Body::React(frame::React {
                op_id,
                conversation,
                msg_id,
                emoji,
                remove,
            }),
            Operation::Pin { remove } => Body::Pin(frame::Pin {
                op_id,
                conversation,
                msg_id,
                remove,
            }),
            Operation::Delete | Operation::Hide => Body::Delete(frame::Delete {
                op_id,
                conversation,
                msg_id,
                for_everyone: matches!(operation, Operation::Delete),
            }),
        };
        self.note(format!("u{actor} does {operation:?} to m{at}"));
        let expected = self.with_hook(actor, &mut request, expected);
        if self.request(actor, request, expected).await.is_some() || must_vanish {
            self.model.operate(actor, at, &operation);
            if is_text {
                self.model.note_send(actor, place, false);
            }
            let is_unrecorded = match place {
                Place::Direct(to) => {
                    let is_hidden = !self.model.messages[at].copies.contains_key(&to);
                    matches!(operation, Operation::Edit(_)) && is_hidden
                }
                Place::Group(_) => true,
            };
            self.model.messages[at].may_lack_webhook |= is_unrecorded && !self.model.is_finalized;
        }
        Some(())
    }

    /// Marks a message as seen, and waits for the receipt unless a block withholds it.
    pub(super) async fn mark(&mut self) -> Option<()> {
        let (at, who) = self.target(|message, who| who != message.author)?;
        let message = self.model.messages[at].clone();
        let (author, place, id) = (message.author, message.place, message.id);
        if who == author || self.model.owed(who, |it| it.id == id).is_empty() {
            return None;
        }
        self.note(format!("u{who} marks m{at} as seen"));
        let (model, cluster) = (&self.model, self.cluster);
        let conversation = model.conversation(who, author, place);
        let list = Body::Conversations(frame::ConversationsGet::default());
        let is_stored = async || {
            let mark = frame::Mark {
                conversation,
                seen_up_to: id,
            };
            cluster.signal((who, DESK), Body::Mark(mark)).await;
            driven::sleep(250).await;
            let Ok(Body::ConversationsPage(page)) = cluster.ask((who, DESK), list.clone()).await
            else {
                panic!("model: the conversation list of u{who} is refused");
            };
            let mut entries = page.conversations.iter();
            let is_stored =
                entries.any(|it| it.conversation == conversation && it.seen_up_to >= id);
            is_stored
                .then_some(())
                .ok_or_else(|| format!("model: the mark of u{who} is never stored"))
        };
        cluster.until(1, is_stored).await;
        // An imported message can arrive below the mark.
        let is_marked = |it: &Message| it.id >= id && it.seen.contains_key(&who);
        // A direct conversation that has expired leaves the list, and its marks with it.
        let is_listed = model
            .received(author, model.conversation(author, author, place))
            .any(|it| it.is_shown(author));
        let is_owed = !model.received(who, conversation).any(is_marked)
            && !model.are_separated(who, author)
            && model.kind(place) != Some(Kind::Channel)
            && message.copies.contains_key(&author)
            && (is_listed || model.kind(place).is_some())
            && [who, author]
                .iter()
                .all(|it| model.takes_part(*it, author, place));
        let receipt = Fact::Mark {
            conversation: model.conversation(author, author, place),
            user: model.accounts[who].id,
            message: id,
            is_seen: true,
        };
        let has_arrived = async || {
            let request = model
                .kind(place)
                .map_or_else(|| list.clone(), |_| marks(conversation));
            let has_arrived = !is_owed || self.read(author, request).await.contains(&receipt);
            has_arrived
                .then_some(())
                .ok_or_else(|| format!("model: u{author} never gets {receipt:?}"))
        };
        cluster.until(100, has_arrived).await;
        let covered = model.received(who, conversation).filter(|it| it.id <= id);
        let covered: Vec<_> = covered.map(|it| it.id).collect();
        for message in self
            .model
            .messages
            .iter_mut()
            .filter(|it| covered.contains(&it.id))
        {
            message.seen.entry(who).or_insert(self.model.step);
        }
        Some(())
    }
}
