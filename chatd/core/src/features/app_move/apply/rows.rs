//! Stores the rows of an export. Their bodies stay where they are in the log entry.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    error::Code,
    ids::{GroupId, InboxKey, UserId},
};
use logstore_types::key::Shape;

use super::Subject;
use super::derived::{self, damaged, decode};
use super::import::{check_erasure_covered, check_erasure_stays};
use crate::features::app_move::stages::{self, is_carried};
use crate::replication::store::{BodyRef, Key, Row};
use crate::rpc::service::app_move::{Changed, MoveReply};
use crate::schema::command::app_move::{InboxMask, Opening, Section, Sections, Stage};
use crate::schema::command::media::MediaFile;
use crate::schema::rows::app_move::{self, AppImport, Origin};
use crate::schema::rows::group::{self, Group, GroupHead};
use crate::schema::rows::keys::{self, Head, Profile, Values as _};
use crate::schema::rows::moderation::{Reported, deleted_key};
use crate::schema::rows::{erasure, family};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;

/// A row, with the place of its body in the log.
type Placed = (Key, Row, Option<BodyRef>);

/// Stores all sections, or none if the reply names what has to be done before.
pub(super) fn store(
    shard: &View<'_>,
    of: Subject<'_>,
    source: u32,
    sections: &Sections,
    changes: &mut Changes,
) -> Stepped<MoveReply> {
    let (mut reply, mut origins) = (MoveReply::default(), BTreeMap::new());
    for section in &sections.all {
        let inbox = InboxKey(section.inbox);
        shard.owns(inbox)?;
        if let Some(opening) = &section.opening {
            origins.insert(inbox, open(shard, of, source, inbox, opening, &mut reply)?);
        } else if section.stage() != Stage::Reports && !origins.contains_key(&inbox) {
            let origin = shard.load::<Origin>(&Origin::key(inbox))?;
            let origin = origin.filter(|it| it.app == of.name);
            check_erasure_stays(shard, of, inbox, origin.as_ref().map_or(0, |it| it.erasure))?;
            origins.insert(inbox, origin.ok_or_else(damaged)?);
        }
    }
    if !reply.outdated.is_empty() || !reply.masks.is_empty() {
        return Ok(reply);
    }
    let mut offset = 0;
    for section in &sections.all {
        let inbox = InboxKey(section.inbox);
        let (from, to) = check_bounds(of, section)?;
        let rows = unpack(shard, of, section, (from, to), &mut offset)?;
        if let Some(origin) = origins
            .get_mut(&inbox)
            .filter(|_| section.stage() == Stage::State)
        {
            for (key, row, _) in &rows {
                match key.family {
                    family::HEAD => origin.seq = decode::<Head>(row)?.seq,
                    family::GROUP_HEAD => origin.seq = decode::<GroupHead>(row)?.seq,
                    _ => {}
                }
            }
            changes.put(Origin::key(inbox), origin);
        }
        match section.stage() {
            Stage::State | Stage::Referrers => replace(shard, section, (from, to), rows, changes)?,
            Stage::Postings | Stage::Events => add_missing(shard, rows, changes)?,
            Stage::Overlays | Stage::Reports => {
                for row in rows {
                    derived::put(shard, row, &[], changes)?;
                }
            }
        }
    }
    Ok(reply)
}

/// Compares an inbox with its source, and returns its new origin. It notes in the reply what must change first.
fn open(
    shard: &View<'_>,
    of: Subject<'_>,
    source: u32,
    inbox: InboxKey,
    opening: &Opening,
    reply: &mut MoveReply,
) -> Stepped<Origin> {
    let (profile, group) = (keys::profile(inbox), group::group_key_at(inbox));
    let (profile, group) = (
        shard.load::<Profile>(&profile)?,
        shard.load::<Group>(&group)?,
    );
    let mut apps = profile
        .iter()
        .map(|it| &it.app)
        .chain(group.iter().map(|it| &it.app));
    let (mask, old) = (opening.mask, shard.load::<Origin>(&Origin::key(inbox))?);
    if apps.any(|it| it != of.name)
        || old.as_ref().is_some_and(|it| it.app != of.name)
        || mask.inbox != inbox.0
        || mask.group != 0 && GroupId(mask.group).key() != inbox
    {
        return Err(damaged());
    }
    // Two cuts at the same time can have another order here than in the first shard.
    if (old.as_ref()).is_some_and(|it| it.source == source && it.opened_position > opening.position)
    {
        let older = "a later export of this app was imported already: export the whole app again, and import that";
        return refuse(Code::Conflict, older);
    }
    let stored = InboxMask {
        erased: shard.load(&erasure::erased_key(inbox))?,
        deleted: shard.load(&deleted_key(GroupId(mask.group)))?,
        ..mask
    };
    let erasure = mask.erased.map_or(0, |it| it.erasure);
    check_erasure_stays(shard, of, inbox, erasure)?;
    let import: AppImport = shard.load(&AppImport::key(of.app))?.unwrap_or_default();
    check_erasure_covered(&import, stored.erased, mask.erased)?;
    let restores_erased = import.lock.is_some_and(|it| it.restores_erased);
    // The inbox is stored anew to lose the events that have expired in the source, or to regain those that a purge has emptied here.
    let continues = |old: &Origin| {
        (old.source, old.erasure, old.expired_through) == (source, erasure, opening.expired_through)
            && (opening.position == old.opened_position || !restores_erased)
    };
    let any = keys::headers(Key::first(inbox.0, 0), Key::last(inbox.0, u8::MAX), 1);
    if !old.as_ref().is_some_and(continues) && !shard.range(&any)?.is_empty() {
        reply.outdated.push(Changed {
            inbox: inbox.0,
            user: profile.map_or(0, |it| it.user),
            group: mask.group,
            position: shard.context.position,
            ..Changed::default()
        });
    }
    if stored != mask {
        reply.masks.push(mask);
    }
    Ok(Origin {
        app: of.name.to_owned(),
        source,
        expired_through: opening.expired_through,
        opened_position: opening.position,
        imported_ms: shard.context.ts_ms,
        position: old
            .as_ref()
            .map_or(shard.context.position, |it| it.position),
        has_changed: old.as_ref().is_some_and(|it| it.has_changed),
        seq: old.map_or(0, |it| it.seq),
        erasure,
    })
}

/// The keys that a section covers, which must lie within its stage.
fn check_bounds(of: Subject<'_>, section: &Section) -> Stepped<(Key, Key)> {
    let (from, to) = Key::read(&section.from)
        .zip(Key::read(&section.to))
        .ok_or_else(damaged)?;
    let is_within = |is_group| {
        let (first, last) =
            stages::bounds(section.stage(), of.app, InboxKey(section.inbox), is_group);
        first <= from && to <= last
    };
    if !is_within(false) && !is_within(true) {
        return Err(damaged());
    }
    Ok((from, to))
}

/// Reads the rows of a section, which begin at `offset` in the command's body. It refuses any that the engine would.
fn unpack(
    shard: &View<'_>,
    of: Subject<'_>,
    section: &Section,
    (from, to): (Key, Key),
    offset: &mut u32,
) -> Stepped<Vec<Placed>> {
    let (context, start) = (shard.context, *offset);
    *offset = start
        .checked_add(section.bytes)
        .filter(|it| *it as usize <= context.body.len())
        .ok_or_else(damaged)?;
    let mut rest = context.body.slice(start as usize..*offset as usize);
    let (mut rows, mut previous) = (Vec::new(), None);
    while !rest.is_empty() {
        let (key, row) = app_move::unpack(&mut rest).ok_or_else(damaged)?;
        let is_valid = match key.family {
            family::ROSTER => {
                key.inbox == 0 && key.number(8) == section.inbox && section.stage() == Stage::State
            }
            _ => (from..=to).contains(&key) && previous.replace(key) < Some(key),
        };
        if !is_valid
            || !is_carried(key.family)
            || !has_shape(&key, &row)
            || !is_own(of, section, &key, &row)?
        {
            return Err(damaged());
        }
        let length = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
        let body = row.body.as_ref().map(|body| BodyRef {
            position: context.position,
            offset: context.body_offset + *offset - length(rest.len() + body.len()),
            len: length(body.len()),
            group: key.inbox,
            order: key.number(0),
        });
        rows.push((key, row, body));
    }
    Ok(rows)
}

fn has_shape(key: &Key, row: &Row) -> bool {
    match key.shape() {
        Shape::State => true,
        Shape::Append => key.sub().len() == 8 && row.body.is_some(),
        Shape::Posting => key.sub().len() == 16 && row.header.len() == 8 && row.body.is_none(),
        Shape::Dedup => key.sub().len() == 24,
    }
}

/// Whether a row that names an app or a home names those of its section.
fn is_own(of: Subject<'_>, section: &Section, key: &Key, row: &Row) -> Stepped<bool> {
    Ok(match key.family {
        family::PROFILE => {
            let it: Profile = decode(row)?;
            let user = UserId::of(of.name, &String::from_utf8_lossy(&it.name));
            it.app == of.name && it.user == user.0 && user.key().0 == section.inbox
        }
        family::GROUP => {
            let it: Group = decode(row)?;
            it.app == of.name && GroupId(it.group).key().0 == section.inbox
        }
        family::FILE => UserId(decode::<MediaFile>(row)?.user).key().0 == section.inbox,
        family::FILE_REFERRER => key.number(16) == section.inbox,
        family::REPORT => decode::<Reported>(row)?.id.home().0 == section.inbox,
        _ => true,
    })
}

/// Makes the rows between two keys those of the section. It writes them all, because replicas redact at different times.
fn replace(
    shard: &View<'_>,
    section: &Section,
    (from, to): (Key, Key),
    rows: Vec<Placed>,
    changes: &mut Changes,
) -> Stepped<()> {
    let new = BTreeSet::from_iter(rows.iter().map(|it| it.0));
    for (key, row) in shard.range(&keys::headers(from, to, usize::MAX))? {
        if new.contains(&key) {
            derived::unlist(shard, &key, &row, changes)?;
        } else if is_carried(key.family) {
            derived::remove(shard, &key, &row, changes)?;
        }
    }
    for row in rows {
        derived::put(shard, row, &section.earlier_files, changes)?;
    }
    let members = keys::all(InboxKey(section.inbox), family::MEMBER, &[], usize::MAX);
    if (from..=to).contains(&members.to) {
        let earlier = shard.range(&keys::headers(members.from, from, usize::MAX))?;
        let earlier = earlier.iter().map(|it| &it.0).filter(|it| **it < from);
        let all = earlier.chain(&new).filter(|it| it.family == family::MEMBER);
        derived::count_members(
            shard,
            InboxKey(section.inbox),
            all.map(|it| it.number(0)),
            changes,
        )?;
    }
    Ok(())
}

/// Writes the events or postings that the shard lacks. A posting in two runs would be counted twice.
fn add_missing(shard: &View<'_>, rows: Vec<Placed>, changes: &mut Changes) -> Stepped<()> {
    let stored_in = |rows: &[Placed], limit| match rows.first().zip(rows.last()) {
        Some((first, last)) => shard.range(&keys::headers(first.0, last.0, limit)),
        None => Ok(Vec::new()),
    };
    let mut stored = BTreeSet::new();
    if !stored_in(&rows, 1)?.is_empty() {
        // The older postings of other conversations lie between the new ones.
        let list = |key: &Key| {
            (
                key.family,
                (key.shape() == Shape::Posting).then(|| key.number(0)),
            )
        };
        for of_list in rows.chunk_by(|one, other| list(&one.0) == list(&other.0)) {
            stored.extend(stored_in(of_list, usize::MAX)?.into_iter().map(|it| it.0));
        }
    }
    for row in rows.into_iter().filter(|it| !stored.contains(&it.0)) {
        derived::put(shard, row, &[], changes)?;
    }
    Ok(())
}
