//! The situations that the seeds of the suite must reach. A step's name does not prove one, because its request may
//! be refused.

use super::reference::{Message, Model, Place, Who};

/// Whether a step has led to a situation, given the model after it, and a message before and after it.
type IsReached = fn(&Model, &Message, &Message) -> bool;

pub(super) static ALL: [(&str, IsReached); 15] = [
    ("a picture is erased with its user", |model, _, _| {
        let mut accounts = model.accounts.iter().enumerate();
        accounts.any(|(who, it)| it.erased == Some(true) && model.has_set_picture(who))
    }),
    ("an encrypted reply precedes a block", |model, _, it| {
        is_encrypted_reply(model, it)
            && it
                .copies
                .keys()
                .any(|who| model.covers(*who, it) && model.blocks(*who, it.author))
    }),
    (
        "a block that dropped an encrypted reply has ended",
        |model, _, it| {
            let has_missed = |who| model.covers(who, it) && !it.recipients.contains(&who);
            is_encrypted_reply(model, it)
                && model
                    .active()
                    .any(|who| has_missed(who) && !model.blocks(who, it.author))
        },
    ),
    ("an import is edited", |_, _, it| {
        it.imported
            .is_some_and(|first| it.versions().any(|it| it.text != first.text))
    }),
    ("an import has a reaction", |_, _, it| {
        it.imported.is_some() && it.versions().any(|it| !it.reactions.is_empty())
    }),
    ("an import has a new reply", |_, _, it| {
        it.imported.is_some() && !it.participants.is_empty()
    }),
    ("an import is deleted", |_, _, it| {
        it.imported.is_some() && it.is_deleted
    }),
    ("an import is erased with its author", |model, old, it| {
        it.imported.is_some()
            && old.latest.is_some()
            && model.accounts[it.author].erased == Some(true)
    }),
    ("an imported reply is from no member", |_, _, it| {
        it.imported.is_some() && it.root.is_some() && !it.recipients.contains(&it.author)
    }),
    ("a message is deleted after a rejoin", |model, old, it| {
        it.is_deleted && old.copies.keys().any(|who| has_rejoined(model, it, *who))
    }),
    ("a message is hidden after a rejoin", |model, old, it| {
        it.hidden_by
            .difference(&old.hidden_by)
            .any(|who| has_rejoined(model, it, *who))
    }),
    ("a copy expires before another", |_, _, it| {
        !it.expired_for.is_empty() && has_kept_copy(it)
    }),
    (
        "a copy that outlives its original is deleted",
        |_, old, it| is_survivor(old) && it.is_deleted,
    ),
    (
        "a copy that outlives its original gets a reply",
        |_, old, it| is_survivor(old) && old.participants != it.participants,
    ),
    (
        "a copy that outlives its original is pinned",
        |_, old, it| is_survivor(old) && !old.was_pinned && it.versions().any(|it| it.is_pinned),
    ),
];

fn is_encrypted_reply(model: &Model, message: &Message) -> bool {
    matches!(message.place, Place::Group(at) if model.groups[at].is_encrypted())
        && message.root.is_some()
        && message.latest.is_some()
        && !message.may_be_missing
}

fn has_rejoined(model: &Model, message: &Message, who: Who) -> bool {
    message.recipients.contains(&who)
        && matches!(message.place, Place::Group(at) if model.groups[at].members.get(&who) > Some(&message.step))
}

fn has_kept_copy(message: &Message) -> bool {
    message.copies.keys().any(|who| message.is_shown(*who))
}

fn is_survivor(message: &Message) -> bool {
    message.has_expired_at_home && has_kept_copy(message)
}
