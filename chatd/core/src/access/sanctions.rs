//! Decides what bans and mutes refuse, and removes erased users from them and from reports.

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::Sanction,
    ids::{GroupId, UserId},
};

use super::masks::{self, Masks};
use crate::replication::store::Unreadable;
use crate::schema::rows::erasure::Erased;
use crate::schema::rows::group::Group;
use crate::schema::rows::keys::{Profile, Values};
use crate::schema::rows::moderation::{GroupSanction, Reported, sanction_key};
use crate::schema::view::{Stepped, refuse};

/// Whether a ban or a mute holds at this time.
pub(crate) const fn holds(sanction: &Sanction, now_ms: u64) -> bool {
    sanction.until_ms == 0 || now_ms < sanction.until_ms
}

/// Refuses the user if the ban or mute is in force. `place` names its scope in the error message.
pub(crate) fn check(sanction: Option<&Sanction>, place: &str, now_ms: u64) -> Result<(), Refusal> {
    let Some(sanction) = sanction.filter(|it| holds(it, now_ms)) else {
        return Ok(());
    };
    let (code, state) = if sanction.ban {
        (Code::Banned, "banned from")
    } else {
        (Code::Muted, "muted in")
    };
    let wait_ms = sanction.until_ms.checked_sub(now_ms);
    let time = wait_ms.map_or_else(String::new, |ms| {
        format!(" for another {} s", ms.div_ceil(1000))
    });
    let colon = if sanction.reason.is_empty() { "" } else { ": " };
    let text = format!("you are {state} {place}{time}{colon}{}", sanction.reason);
    Err(Refusal {
        retry_after_ms: wait_ms.and_then(|ms| u32::try_from(ms).ok()),
        ..Refusal::new(code, text)
    })
}

/// A user's ban or mute in a group. A group without any reads no row.
pub(super) fn in_group(
    rows: &impl Values,
    group: &Group,
    user: UserId,
    ban: bool,
) -> Result<Option<GroupSanction>, Unreadable> {
    if group.sanctions == 0 {
        return Ok(None);
    }
    let Some(mut row) =
        rows.load::<GroupSanction>(&sanction_key(GroupId(group.group), user, ban))?
    else {
        return Ok(None);
    };
    Ok(mask(&masks::of(rows), &mut row)?.then_some(row))
}

/// Refuses a user's change of a ban or a mute that the backend has set in a group, as long as it holds.
pub(crate) fn check_not_of_backend(
    rows: &impl Values,
    group: &Group,
    user: UserId,
    ban: bool,
    now_ms: u64,
) -> Stepped<()> {
    if in_group(rows, group, user, ban)?
        .is_some_and(|it| it.by_server && holds(&it.sanction, now_ms))
    {
        return refuse(
            Code::NotAllowed,
            "the app's backend has set this ban or mute, and only it may change that",
        );
    }
    Ok(())
}

/// A user's ban and mute in the app, which may have ended. `owner` is the default if the name has no account.
pub(crate) fn in_app(user: UserId, owner: &Profile, erased: &Erased) -> [Option<Sanction>; 2] {
    [
        (&owner.ban, erased.ban, true),
        (&owner.mute, erased.mute, false),
    ]
    .map(|(own, kept, ban)| {
        let kept = kept.map(|it| Sanction {
            user: user.0,
            name: String::from_utf8_lossy(&owner.name).into_owned(),
            ..it.to_sanction(ban)
        });
        own.as_deref().cloned().or(kept)
    })
}

/// Refuses a message, an edit, a reaction or speech of a member who is muted in the group.
pub(super) fn check_not_muted(
    rows: &impl Values,
    group: &Group,
    user: UserId,
    now_ms: u64,
) -> Stepped<()> {
    Ok(check(
        in_group(rows, group, user, false)?
            .as_ref()
            .map(|it| &it.sanction),
        "this group",
        now_ms,
    )?)
}

/// Removes the name and the reason if the user was erased since, and the reason with the messages of its author. Returns
/// false if the user's erasure has ended the sanction, as one before feature level 7 does.
pub(crate) fn mask(
    masks: &Masks<'_, impl Values>,
    row: &mut GroupSanction,
) -> Result<bool, Unreadable> {
    if row.author != 0 && masks.erased(UserId(row.author))?.texts_erasure > row.author_erasure {
        row.sanction.reason.clear();
    }
    let erased = masks.erased(UserId(row.sanction.user))?;
    let is_current = erased.erasure == row.erasure;
    if !is_current {
        (row.sanction.name, row.sanction.reason) = (String::new(), String::new());
    }
    Ok(is_current
        || erased
            .keeps_sanctions_from
            .is_some_and(|it| it <= row.erasure))
}

/// Removes what an erased author or reporter has contributed to a report.
pub(crate) fn mask_report(
    masks: &Masks<'_, impl Values>,
    report: &mut Reported,
    body: &mut Bytes,
) -> Result<(), Unreadable> {
    let author = masks.erased(UserId(report.author))?;
    let is_erased_since = author.is_closed || author.erasure != report.author_erasure;
    if is_erased_since && author.covers(report.id.msg_id) || author.hides(report.id.msg_id) {
        report.author_name.clear();
        body.clear();
    }
    if masks.erased(UserId(report.id.reporter))?.erasure != report.reporter_erasure {
        (report.reporter_name, report.reason) = (String::new(), String::new());
    }
    Ok(())
}
