//! Reads a file of Stream Chat.
//!
//! An export of version 1 has an object for each channel, with the lists of its members and messages. The export of
//! a user has such lists too. The other formats have one object for each record, which consists of a `type` and the record.

mod channels;
mod fields;
mod messages;

use std::{collections::BTreeMap, io::Read};

use super::{
    parts::{self, Part, Reader},
    plan::Plan,
    record::{Name, Place},
    service::{Archive, Channel},
    time::Time,
};
use crate::failure::Failure;
use channels::{ChannelRecord, MemberRecord, ReadRecord};
use fields::UserRecord;
use messages::{MessageRecord, ReactionRecord};

/// The fields that are lists, each with the type of its records.
const LISTS: [(&str, &str); 7] = [
    ("users", "user"),
    ("members", "member"),
    ("messages", "message"),
    ("pinned_messages", "message"),
    ("reactions", "reaction"),
    ("read", "read"),
    ("reads", "read"),
];
/// The fields that hold the record beside its `type`.
const WRAPPERS: [&str; 3] = ["item", "payload", "data"];
const NO_CHANNEL: &str = "the record names no channel, and does not follow one in its object";

/// A record that belongs to a channel of the same file.
enum Detail {
    Member(Box<MemberRecord>),
    Read(Box<ReadRecord>),
    /// The time of a message, up to which the file knows the channel's members.
    Message(Time),
}

/// What has been read of the current object.
#[derive(Default)]
struct Object {
    kind: Option<String>,
    wrapped: Option<Part>,
    channel: Option<Name>,
    /// They name no channel, and so belong to the object's.
    details: Vec<(Place, Detail)>,
    /// The time of the newest listed message of each channel. It dates only the object's own channel.
    newest: BTreeMap<Name, Time>,
    has_own_kind: bool,
}

struct File<'a> {
    archive: &'a mut Archive,
    object: Object,
    channels: BTreeMap<Name, (Place, Channel)>,
    /// The records that precede their channel.
    early: BTreeMap<Name, Vec<(Place, Detail)>>,
    has_records: bool,
}

/// Returns whether the file has any record.
pub(super) fn read(
    input: impl Read,
    name: &str,
    archive: &mut Archive,
    plan: &mut Plan<'_>,
) -> Result<bool, Failure> {
    let mut file = File {
        archive,
        object: Object::default(),
        channels: BTreeMap::new(),
        early: BTreeMap::new(),
        has_records: false,
    };
    parts::read(input, name, &mut file, plan)?;
    // A malformed channel would otherwise be named again for its members.
    if plan.check_errors().is_ok() {
        let needs_channel = |it: &&(Place, Detail)| !matches!(it.1, Detail::Message(_));
        for (place, _) in file
            .early
            .values()
            .filter_map(|it| it.iter().find(needs_channel))
        {
            plan.malformed(place, "the file has no record of this channel")?;
        }
    }
    for (id, (place, channel)) in file.channels {
        file.archive.add_channel(&place, id, channel);
    }
    Ok(file.has_records)
}

impl Reader for File<'_> {
    fn is_list(&self, key: &str) -> bool {
        LISTS.iter().any(|it| it.0 == key)
    }

    fn take(&mut self, part: Part, plan: &mut Plan<'_>) -> Result<(), Failure> {
        if part.key == "type" {
            self.object.kind = part.parse(plan)?;
        } else if WRAPPERS.contains(&part.key.as_str()) {
            self.object.wrapped = Some(part);
        } else {
            let listed = LISTS.iter().find(|it| it.0 == part.key);
            self.object.has_own_kind |= self.object.kind.as_ref() == Some(&part.key);
            self.take_record(listed.map_or(&part.key, |it| it.1), &part, plan)?;
        }
        Ok(())
    }

    fn end_object(&mut self, place: &Place, plan: &mut Plan<'_>) -> Result<(), Failure> {
        match (self.object.kind.take(), self.object.wrapped.take()) {
            (Some(kind), Some(part)) => {
                let is_known = self.take_record(&kind, &part, plan)?;
                plan.counts.skipped += u64::from(!is_known);
            }
            (None, None) => {}
            _ if self.object.has_own_kind => {}
            _ => plan.malformed(
                place,
                "a record needs a `type` and an `item`: request the export in version v1",
            )?,
        }
        let object = std::mem::take(&mut self.object);
        if let Some((id, time)) = object
            .channel
            .as_ref()
            .and_then(|it| object.newest.get_key_value(it))
        {
            self.add_detail(id, place.clone(), Detail::Message(*time));
        }
        for (place, detail) in object.details {
            match &object.channel {
                Some(id) => self.add_detail(id, place, detail),
                // The object's channel can be the malformed record that has been named already.
                None if plan.check_errors().is_err() => break,
                None => return plan.malformed(&place, NO_CHANNEL),
            }
        }
        Ok(())
    }
}

impl File<'_> {
    /// Returns whether the import reads records of this type.
    fn take_record(
        &mut self,
        kind: &str,
        part: &Part,
        plan: &mut Plan<'_>,
    ) -> Result<bool, Failure> {
        let place = &part.place;
        match kind {
            "user" => {
                if let Some(user) = part.parse::<UserRecord>(plan)? {
                    user.add_to(self.archive, place);
                }
            }
            "channel" => {
                if let Some(channel) = part.parse(plan)? {
                    self.take_channel(channel, place, plan)?;
                }
            }
            "member" => {
                if let Some(member) = part.parse::<Box<MemberRecord>>(plan)? {
                    let id = member.channel_id();
                    self.take_detail(id, place, Detail::Member(member), plan)?;
                }
            }
            "read" => {
                if let Some(read) = part.parse::<Box<ReadRecord>>(plan)? {
                    let id = read.channel_id();
                    self.take_detail(id, place, Detail::Read(read), plan)?;
                }
            }
            "message" => {
                if let Some(message) = part.parse::<MessageRecord>(plan)? {
                    match message.channel_id().or_else(|| self.object.channel.clone()) {
                        Some(id) => {
                            let time = message.created_at;
                            if self.is_list(&part.key) {
                                let newest = self.object.newest.entry(id.clone()).or_insert(time);
                                *newest = time.max(*newest);
                            } else {
                                self.add_detail(&id, place.clone(), Detail::Message(time));
                            }
                            message.add_to(self.archive, id, place, plan)?;
                        }
                        None => plan.malformed(place, NO_CHANNEL)?,
                    }
                }
            }
            "reaction" => {
                if let Some(reaction) = part.parse::<ReactionRecord>(plan)? {
                    reaction.add_to(self.archive, place, plan)?;
                }
            }
            _ => return Ok(false),
        }
        self.has_records = true;
        Ok(true)
    }

    fn take_channel(
        &mut self,
        mut record: ChannelRecord,
        place: &Place,
        plan: &mut Plan<'_>,
    ) -> Result<(), Failure> {
        let Some(id) = record.channel_id() else {
            return plan.malformed(place, "a channel needs a `cid`, or a `type` and an `id`");
        };
        let members = std::mem::take(&mut record.members);
        let channel = record.into_channel(&id, self.archive, place);
        // Exports that were concatenated have a channel twice, each time with its members of that time.
        if let Some((place, earlier)) = self.channels.insert(id.clone(), (place.clone(), channel)) {
            self.archive.add_channel(&place, id.clone(), earlier);
        }
        for (place, detail) in self.early.remove(&id).unwrap_or_default() {
            self.add_detail(&id, place, detail);
        }
        for member in members {
            self.take_detail(Some(id.clone()), place, Detail::Member(member.into()), plan)?;
        }
        self.object.channel = Some(id);
        Ok(())
    }

    fn take_detail(
        &mut self,
        channel: Option<Name>,
        place: &Place,
        detail: Detail,
        plan: &mut Plan<'_>,
    ) -> Result<(), Failure> {
        let user = match &detail {
            Detail::Member(member) => member.user_name(),
            Detail::Read(read) => read.user_name(),
            Detail::Message(_) => None,
        };
        match (user, channel) {
            (None, _) => plan.malformed(place, "the record needs a `user` or a `user_id`")?,
            (_, Some(id)) => self.add_detail(&id, place.clone(), detail),
            (_, None) => self.object.details.push((place.clone(), detail)),
        }
        Ok(())
    }

    fn add_detail(&mut self, id: &Name, place: Place, detail: Detail) {
        match (self.channels.get_mut(id), detail) {
            (Some((_, channel)), Detail::Member(it)) => it.add_to(channel, self.archive, &place),
            (Some((_, channel)), Detail::Read(it)) => it.add_to(channel),
            (Some((_, channel)), Detail::Message(time)) => {
                channel.as_of = channel.as_of.max(Some(time))
            }
            (None, detail) => {
                let early = self.early.entry(id.clone()).or_default();
                match (early.last_mut(), detail) {
                    (Some((_, Detail::Message(newest))), Detail::Message(time)) => {
                        *newest = time.max(*newest)
                    }
                    (_, detail) => early.push((place, detail)),
                }
            }
        }
    }
}
