//! A simulated user's edits, deletions and reactions, and the copies of messages that result. Rule 11
//! requires each copy to show exactly the acknowledged operations, whether it was kept up to date live,
//! read from history or read by a new device.

use chat_proto::frame::{content, event, operation};
use chat_wire::overlay;

use super::*;
use crate::changes::Facts;

/// Operations go to one of so many newest messages, so that they meet on the same message.
const NEWEST: usize = 6;

#[derive(Clone, Debug)]
enum Act {
    Edit(String),
    Delete,
    Hide,
    React { emoji: &'static str, remove: bool },
}

/// An operation that has no final answer.
#[derive(Debug)]
struct Pending {
    id: bytes::Bytes,
    conversation: u64,
    msg_id: i64,
    act: Act,
    is_forbidden: bool,
    tries: u32,
    asked: Asked,
}

#[derive(Debug, Default)]
pub(crate) struct Operating {
    /// The server has listed the capability `edits`.
    pub(super) is_offered: bool,
    pending: Option<Pending>,
    /// The messages of the inbox with all operations applied, by msgId.
    copies: BTreeMap<i64, frame::Event>,
    /// The group's messages from before this user was removed. They miss later edits and reactions.
    detached: BTreeSet<i64>,
    /// The run begins at the initial level, at which a group does not yet record who leaves it.
    upgrades: bool,
    /// Operations that were acknowledged.
    pub(crate) acknowledged: u64,
}

impl Operating {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            upgrades: scenario.first_level == chatd_core::base::level::Level::INITIAL,
            ..Self::default()
        }
    }

    pub(super) const fn is_quiet(&self) -> bool {
        self.pending.is_none()
    }

    pub(super) fn asked(&mut self) -> Option<&mut Asked> {
        self.pending.as_mut().map(|pending| &mut pending.asked)
    }

    /// Two copies that include the same operations are equal.
    pub(super) fn compare(&self, other: &frame::Event) {
        let own = self.copies.get(&other.msg_id);
        if let Some(own) = own.filter(|own| own.as_of_seq == other.as_of_seq && !own.hidden) {
            // No event takes a replaced text from a device that has it.
            assert!(
                own == other || lacks_text(own) || lacks_text(other),
                "rule 11: two copies of a message differ\n{own:?}\n{other:?}"
            );
        }
    }
}

/// Whether the inbox has missed an edit of this message.
fn lacks_text(event: &frame::Event) -> bool {
    event.edited_ms != 0 && text_in(event).is_none()
}

fn text_in(event: &frame::Event) -> Option<&str> {
    let Some(event::What::Message(message)) = &event.what else {
        return None;
    };
    match message.content.as_ref()?.kind.as_ref()? {
        content::Kind::Text(text) => Some(text),
        _ => None,
    }
}

impl Person {
    /// The first device of one user is an old client, which announces no capability.
    pub(super) const fn knows_operations(&self) -> bool {
        self.number != PEOPLE - 1 || self.device > 1
    }

    /// The next operation, if one is due.
    pub(super) fn operates(
        &mut self,
        now: Now,
        chance: &mut Chance,
        begins: bool,
    ) -> Option<Frame> {
        if begins && self.operating.is_quiet() && chance.permille(100) {
            self.operating.pending = self.choose_operation(now, chance);
        }
        let pending = self
            .operating
            .pending
            .as_mut()
            .filter(|it| it.asked.is_due(now))?;
        self.req += 1;
        pending.asked.ask(self.req);
        pending.tries += 1;
        let (op_id, conversation, msg_id) =
            (pending.id.clone(), pending.conversation, pending.msg_id);
        let body = match pending.act.clone() {
            Act::Edit(text) => {
                let content = Some(content::Kind::Text(text).into());
                Body::Edit(frame::Edit {
                    op_id,
                    conversation,
                    msg_id,
                    content,
                    mentions: Vec::new(),
                })
            }
            act @ (Act::Delete | Act::Hide) => {
                let for_everyone = matches!(act, Act::Delete);
                Body::Delete(frame::Delete {
                    op_id,
                    conversation,
                    msg_id,
                    for_everyone,
                })
            }
            Act::React { emoji, remove } => Body::React(frame::React {
                op_id,
                conversation,
                msg_id,
                emoji: emoji.into(),
                remove,
            }),
        };
        Some(Frame::new(self.req, body))
    }

    fn choose_operation(&mut self, now: Now, chance: &mut Chance) -> Option<Pending> {
        let target = self
            .operating
            .copies
            .values()
            .nth_back(chance.index(NEWEST))?;
        let is_own = target.sender == user(self.number).0;
        let act = match chance.below(10) {
            0 => Act::Hide,
            1 | 2 if is_own || self.member.group != Some(target.conversation) => Act::Delete,
            3 => Act::Edit(format!("edit {}", chance.next())),
            4..=6 if is_own => Act::Edit(format!("edit {}", chance.next())),
            _ => Act::React {
                emoji: chance.pick(&["+1", "wow"]),
                remove: chance.permille(300),
            },
        };
        if matches!(act, Act::Hide) {
            self.history.hidden.insert(target.msg_id);
        }
        Some(Pending {
            id: uuid(now, chance),
            conversation: target.conversation,
            msg_id: target.msg_id,
            is_forbidden: !is_own && matches!(act, Act::Edit(_) | Act::Delete),
            act,
            tries: 0,
            asked: Asked::default(),
        })
    }

    pub(super) fn operation_acknowledged(&mut self, sent: &frame::Sent) {
        let pending = self
            .operating
            .pending
            .take_if(|it| it.id == sent.client_msg_id);
        let Some(Pending {
            msg_id,
            act,
            is_forbidden,
            ..
        }) = pending
        else {
            return;
        };
        // A deletion of a message that may have expired gets SENT, and removes only the user's own messages.
        if is_forbidden && self.history.may_expire && matches!(act, Act::Delete) {
            return;
        }
        assert!(
            !is_forbidden,
            "rule 11: p{} has changed another's message",
            self.number
        );
        self.operating.acknowledged += 1;
        let me = user(self.number).0;
        changes::with(|record| {
            let facts = record.facts.entry(msg_id).or_default();
            match act {
                Act::Edit(text) => facts.text = Some(text),
                Act::Delete => facts.deleted = true,
                Act::Hide => facts.hidden_by.extend([me]),
                Act::React {
                    emoji,
                    remove: false,
                } => facts.reactions.extend([(emoji.to_owned(), me)]),
                Act::React { emoji, .. } => {
                    facts.reactions.retain(|it| *it != (emoji.to_owned(), me))
                }
            }
        });
    }

    pub(super) fn operation_refused(&mut self, now: Now, error: &frame::Error) {
        let Some(pending) = &mut self.operating.pending else {
            return;
        };
        match Code::from_number(error.code) {
            Some(Code::NotAllowed) if pending.is_forbidden => {}
            Some(Code::NotFound) if self.history.may_expire => {}
            Some(Code::MessageDeleted) => {}
            Some(Code::NotMember) => changes::with(|record| {
                record.facts.entry(pending.msg_id).or_default().is_uncertain |= pending.tries > 1;
            }),
            _ => return pending.asked.refused(now, error),
        }
        self.operating.pending = None;
    }

    /// Keeps a message, or applies an operation. Returns whether the event was an operation.
    pub(super) fn keeps_copy(&mut self, event: &frame::Event) -> bool {
        let (me, knows_operations) = (user(self.number).0, self.knows_operations());
        let Operating {
            copies, detached, ..
        } = &mut self.operating;
        match &event.what {
            Some(event::What::Message(_)) => drop(copies.insert(event.msg_id, event.clone())),
            Some(event::What::GroupChange(change)) => {
                let is_removal = change.kind() == frame::group_change::Kind::Removed;
                if is_removal && change.members.iter().any(|member| member.user == me) {
                    let held = copies
                        .values()
                        .filter(|it| it.conversation == event.conversation);
                    detached.extend(held.map(|it| it.msg_id));
                }
            }
            Some(event::What::Operation(operation)) => {
                assert!(knows_operations, "rule 11: an old client gets an operation");
                let Some(copy) = copies.get_mut(&operation.target) else {
                    assert!(
                        self.gaps > 0,
                        "rule 11: an operation comes without its message"
                    );
                    return true;
                };
                let has_text = matches!(&operation.kind, Some(operation::Kind::Edited(it)) if it.content.is_some());
                assert!(
                    !(has_text && (copy.deleted || copy.hidden)),
                    "rule 11: a deleted text is served"
                );
                let mut frozen = copy.clone().into();
                overlay::apply(&mut frozen, &event.clone().into(), me);
                *copy = frozen.into();
                return true;
            }
            None => {
                assert!(!knows_operations, "rule 11: an event has no content");
                return true;
            }
        }
        false
    }

    /// How this device's copy of a message differs from the acknowledged operations, if one does.
    pub(crate) fn wrong_copy(&self) -> Option<String> {
        if !self.knows_operations() {
            return None;
        }
        let none = Facts::default();
        changes::with(|record| {
            self.operating.copies.values().find_map(|copy| {
                let facts = record.facts.get(&copy.msg_id).unwrap_or(&none);
                let wrong = self.difference(copy, facts)?;
                Some(format!(
                    "rule 11: p{} has the wrong {wrong} of a message\n{copy:?}\n{facts:?}",
                    self.number
                ))
            })
        })
    }

    fn difference(&self, copy: &frame::Event, facts: &Facts) -> Option<&'static str> {
        let me = user(self.number).0;
        if copy.hidden != facts.hidden_by.contains(&me) {
            return Some("visibility");
        }
        let is_detached = self.operating.detached.contains(&copy.msg_id);
        if copy.hidden || facts.is_uncertain || (is_detached && self.operating.upgrades) {
            return None;
        }
        let has_text = text_in(copy).is_some() || lacks_text(copy);
        if copy.deleted != facts.deleted || copy.deleted == has_text {
            return Some("deletion");
        }
        // A block keeps the other user's edits and reactions out.
        let blocks =
            |(blocker, other)| blocker == self.number && user(other).0 == copy.conversation;
        if copy.deleted || is_detached || blocking::PAIRS.into_iter().any(blocks) {
            return (lacks_text(copy) && facts.text.is_none()).then_some("text");
        }
        if text_in(copy).filter(|_| copy.edited_ms != 0) != facts.text.as_deref() {
            return Some("text");
        }
        let mut expected: BTreeMap<&str, (u32, bool)> = BTreeMap::new();
        for (emoji, who) in &facts.reactions {
            let (count, mine) = expected.entry(emoji).or_default();
            (*count, *mine) = (*count + 1, *mine || *who == me);
        }
        let shown = copy
            .reactions
            .iter()
            .map(|it| (it.emoji.as_str(), (it.count, it.mine)));
        (shown.collect::<BTreeMap<_, _>>() != expected).then_some("reactions")
    }

    /// Checks that another device of the user shows the same messages.
    pub(crate) fn compare_copies(&self, other: &Self) {
        other
            .operating
            .copies
            .values()
            .for_each(|copy| self.operating.compare(copy));
    }
}
