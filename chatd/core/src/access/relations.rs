//! Answers how users relate to an app, to a group and to each other.

use chat_proto::{
    error::Code,
    ids::{GroupId, InboxKey, UserId},
};

use crate::replication::store::Unreadable;
use crate::schema::rows::block::{BLOCKED_BY, BLOCKS, key as block};
use crate::schema::rows::erasure::{self, Erased, erased_key};
use crate::schema::rows::keys::{self, Head, Profile, Values};
use crate::schema::rows::{group, progress};
use crate::schema::view::{Stepped, Stop, refuse};

/// The profile of a user who has an inbox in this app. A user of another app is not found, so that ids
/// cannot be probed.
pub(crate) fn profile_in_app(
    rows: &impl Values,
    app: &str,
    user: UserId,
) -> Result<Option<Profile>, Unreadable> {
    let profile = rows.load::<Profile>(&keys::profile(user.key()))?;
    Ok(profile.filter(|profile| profile.app == app.as_bytes()))
}

/// Whether an error came from the state of an inbox that is not in the actor's app. Such an error must be
/// replaced, because it would reveal that another app has erased that user.
pub(crate) fn reveals_erasure(
    rows: &impl Values,
    stop: &Stop,
    app: &str,
    user: UserId,
) -> Result<bool, Unreadable> {
    Ok(
        matches!(stop, Stop::Refused(it) if matches!(it.code, Code::NotFound | Code::TooOld))
            && erasure::load_erased(rows, user)?.is_some()
            && profile_in_app(rows, app, user)?.is_none(),
    )
}

/// Whether a user is a member of a group whose home is this shard.
pub(crate) fn is_member(
    rows: &impl Values,
    group: GroupId,
    user: UserId,
) -> Result<bool, Unreadable> {
    rows.has(&group::member_key(group, user.key()))
}

/// Whether `owner`, whose inbox is in this shard, has blocked `other`.
pub(crate) fn has_blocked(
    rows: &impl Values,
    owner: UserId,
    other: UserId,
) -> Result<bool, Unreadable> {
    rows.has(&block(owner, BLOCKS, other))
}

/// Like `has_blocked`, given the owner's head row. Most users block nobody, and for them no row is read.
pub(crate) fn blocks(
    rows: &impl Values,
    owner: UserId,
    head: &Head,
    other: UserId,
) -> Result<bool, Unreadable> {
    Ok(head.blocks > 0 && has_blocked(rows, owner, other)?)
}

/// Whether either user has blocked the other. The inbox of `owner` is in this shard.
pub(crate) fn separates(
    rows: &impl Values,
    owner: UserId,
    other: UserId,
) -> Result<bool, Unreadable> {
    Ok(has_blocked(rows, owner, other)? || rows.has(&block(owner, BLOCKED_BY, other))?)
}

/// Whether the owner of an inbox is being erased.
pub(crate) fn is_closed(rows: &impl Values, inbox: InboxKey) -> Result<bool, Unreadable> {
    Ok(progress::progress(rows)?.closed_users > 0
        && rows
            .load::<Erased>(&erased_key(inbox))?
            .is_some_and(|it| it.is_closed))
}

/// Refuses a request by or for a user who is being erased.
pub(crate) fn check_open(rows: &impl Values, inbox: InboxKey) -> Stepped<()> {
    if is_closed(rows, inbox)? {
        return refuse(Code::NotFound, "no such user here: it is being erased");
    }
    Ok(())
}

/// Whether a user was erased, and nobody has had the name since.
pub(crate) fn is_vacant(rows: &impl Values, user: UserId) -> Result<bool, Unreadable> {
    Ok(erasure::load_state(rows)?.has_erasures
        && erasure::load_erased(rows, user)?.is_some_and(|it| it.is_vacant))
}

/// Refuses a request that would store an erased name again.
pub(crate) fn refuse_vacant_name<T>(name: &str) -> Stepped<T> {
    let erased = format!(
        "the user {name:?} was erased: the name is unknown until somebody signs in with it, or the \
         server API sets its profile"
    );
    refuse(Code::NotFound, erased)
}

/// Whether an id belongs to this app and name. An inbox keeps the name in its `profile` for ever, even if
/// another name hashes to its id.
pub(crate) fn owns_id(profile: Option<&Profile>, app: &str, name: &str, user: UserId) -> bool {
    match profile {
        Some(profile) => profile.app == app.as_bytes() && profile.name == name.as_bytes(),
        None => UserId::of(app, name) == user,
    }
}
