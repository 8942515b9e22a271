//! Stores the bans and mutes of groups and of apps.

use chat_proto::{
    error::Code,
    frame,
    ids::{GroupId, UserId},
    limits::GROUP_SANCTIONS,
};

use crate::access::{masks, relations, sanctions};
use crate::replication::store::{Key, Range};
use crate::schema::command::sanction::SanctionChange;
use crate::schema::rows::directory::{self, Entry, List};
use crate::schema::rows::erasure::{Erased, Term, erased_key, load_erased};
use crate::schema::rows::family;
use crate::schema::rows::group::{self, Group, Member};
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::rows::moderation::{GroupSanction, sanction_key};
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::effects::{AccountNotice, Notice};

/// The rows that one request reads in search of sanctions that have ended.
const SWEPT_ROWS: usize = 128;

/// Stores or deletes a user's ban or mute in a group, and writes the group's row with the new count. The `author`
/// is `None` for the backend.
pub(crate) fn in_group(
    shard: &View<'_>,
    row: &mut Group,
    target: &frame::Member,
    change: &SanctionChange,
    author: Option<UserId>,
    changes: &mut Changes,
) -> Stepped<()> {
    let (group, user) = (GroupId(row.group), UserId(target.user));
    let account = load_erased(shard, user)?.unwrap_or_default();
    let name = match shard.load::<Member>(&group::member_key(group, user.key()))? {
        Some(member) => String::from_utf8_lossy(&member.name).into_owned(),
        None if account.is_vacant => String::new(),
        None => target.name.clone(),
    };
    let key = sanction_key(group, user, change.ban);
    let existed = shard.has(&key)?;
    if let Some(sanction) = change.result(user, &name, shard.context.ts_ms) {
        relations::check_open(shard, user.key())?;
        if !existed {
            make_room(shard, row, key, changes)?;
            row.sanctions += 1;
        }
        let mut stored = GroupSanction {
            sanction,
            erasure: account.erasure,
            by_server: author.is_none() && shard.context.rules.protects_backend_sanctions(),
            ..GroupSanction::default()
        };
        if let Some(author) = author.filter(|_| shard.context.rules.erases_group_texts()) {
            stored.author = author.0;
            stored.author_erasure = load_erased(shard, author)?.map_or(0, |it| it.erasure);
        }
        changes.put(key, &stored);
    } else if existed {
        row.sanctions -= 1;
        changes.delete(key);
    }
    changes.put(group::group_key(group), row);
    Ok(())
}

/// At the limit, deletes the bans and mutes that have ended among those that follow the new one.
fn make_room(shard: &View<'_>, row: &mut Group, from: Key, changes: &mut Changes) -> Stepped<()> {
    if row.sanctions < GROUP_SANCTIONS {
        return Ok(());
    }
    let first = keys::all(GroupId(row.group).key(), family::SANCTION, &[], SWEPT_ROWS);
    let mut rows = shard.range(&Range { from, ..first })?;
    if rows.len() < SWEPT_ROWS {
        rows = shard.range(&first)?;
    }
    for (key, stored) in rows {
        let mut stored: GroupSanction = keys::decode(&key, &stored)?;
        if !sanctions::mask(&masks::of(shard), &mut stored)?
            || !sanctions::holds(&stored.sanction, shard.context.ts_ms)
        {
            row.sanctions -= 1;
            changes.delete(key);
        }
    }
    if row.sanctions >= GROUP_SANCTIONS {
        return refuse(
            Code::LimitExceeded,
            format!("a group has at most {GROUP_SANCTIONS} bans and mutes: lift one first"),
        );
    }
    Ok(())
}

/// Stores or deletes a user's ban or mute in the app, and tells the user's sessions.
pub(crate) fn in_app(
    shard: &View<'_>,
    owner: &mut Profile,
    change: &SanctionChange,
    changes: &mut Changes,
) -> Stepped<frame::SanctionsPage> {
    let (user, now_ms) = (UserId(owner.user), shard.context.ts_ms);
    if let Some(mut erased) = load_erased(shard, user)?.filter(|it| it.ban.or(it.mute).is_some()) {
        // The profile takes them over, so that the user is listed once.
        [owner.ban, owner.mute] =
            sanctions::in_app(user, owner, &erased).map(|it| it.map(Box::new));
        (erased.ban, erased.mute) = (None, None);
        changes.put(erased_key(user.key()), &erased);
        list_erased(&String::from_utf8_lossy(&owner.app), user, &erased, changes);
    }
    let sanction = change.result(user, &String::from_utf8_lossy(&owner.name), now_ms);
    let (field, notice) = if change.ban {
        let refusal = sanctions::check(sanction.as_ref(), "this app", now_ms).err();
        (&mut owner.ban, refusal.map(AccountNotice::Banned))
    } else {
        (&mut owner.mute, Some(AccountNotice::Mute(sanction.clone())))
    };
    *field = sanction.clone().map(Box::new);
    changes.put(keys::profile(user.key()), owner);
    let entry = directory::user_key(owner, List::Sanctioned);
    if owner.ban.is_some() || owner.mute.is_some() {
        changes.put(entry, &());
    } else {
        changes.delete(entry);
    }
    if let Some(notice) = notice {
        changes.notice(Notice::Account(user, notice));
    }
    Ok(page_of(sanction))
}

/// Like [`in_app`], for an erased name without an account. Neither the name nor the reason is stored.
pub(crate) fn of_erased_name(
    shard: &View<'_>,
    app: &str,
    user: UserId,
    mut erased: Erased,
    change: &SanctionChange,
    changes: &mut Changes,
) -> frame::SanctionsPage {
    let sanction = change.result(user, "", shard.context.ts_ms);
    let field = if change.ban {
        &mut erased.ban
    } else {
        &mut erased.mute
    };
    *field = sanction.as_ref().map(Term::of);
    changes.put(erased_key(user.key()), &erased);
    list_erased(app, user, &erased, changes);
    page_of(sanction)
}

/// Copies the times of the ban and the mute of a user whose erasure begins. Only the user's own shard has any.
pub(crate) fn keep(
    shard: &View<'_>,
    user: UserId,
    erased: &mut Erased,
    changes: &mut Changes,
) -> Stepped<()> {
    if shard.owns(user.key()).is_ok()
        && let Some(owner) = shard.load::<Profile>(&keys::profile(user.key()))?
        && (owner.ban.is_some() || owner.mute.is_some())
    {
        [erased.ban, erased.mute] =
            sanctions::in_app(user, &owner, erased).map(|it| it.as_ref().map(Term::of));
        changes.delete(directory::user_key(&owner, List::Sanctioned));
        list_erased(&String::from_utf8_lossy(&owner.app), user, erased, changes);
    }
    Ok(())
}

/// Lists a user last among the sanctioned ones, as long as the row of the erasure has a ban or a mute.
fn list_erased(app: &str, user: UserId, erased: &Erased, changes: &mut Changes) {
    let entry = Entry {
        created_ms: 0,
        id: user.0,
    };
    let key = directory::key(Subscription::hash_of(app), List::Sanctioned, entry);
    if erased.ban.or(erased.mute).is_some() {
        changes.put(key, &());
    } else {
        changes.delete(key);
    }
}

fn page_of(sanction: Option<frame::Sanction>) -> frame::SanctionsPage {
    frame::SanctionsPage {
        sanctions: Vec::from_iter(sanction),
        ..Default::default()
    }
}
