//! The group that all simulated users write to, and what each has seen of its log. The first user creates
//! the group, and adds and removes the others.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chat_proto::frame::{self, Body, Frame, group_change::Kind};
use chatd_core::base::time::Now;

use crate::{
    chance::Chance,
    person::{PEOPLE, Person, name, user},
    sending::{Asked, uuid},
};

/// An event of the group's log, as a user received it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Heard {
    msg_id: i64,
    what: What,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum What {
    Said { from: u64, number: u64 },
    Changed(Change),
}

/// A change of the group's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    come: bool,
    who: BTreeSet<u64>,
}

impl Change {
    pub(crate) fn of(change: &frame::GroupChange) -> Self {
        let come = match change.kind() {
            Kind::Created | Kind::Added => true,
            Kind::Removed => false,
            kind => panic!("nobody asked for {kind:?}"),
        };
        let number = |member: &frame::Member| {
            let mut people = 0..PEOPLE;
            people.find(|number| user(*number).0 == member.user)
        };
        Self {
            come,
            who: change
                .members
                .iter()
                .map(|it| number(it).unwrap())
                .collect(),
        }
    }
}

/// A group operation that awaits its answer.
#[derive(Clone, Debug)]
struct Changing {
    op_id: Bytes,
    /// Who comes or goes; none: the group is made.
    whom: Option<u64>,
    asked: Asked,
}

/// What one person knows of the group.
#[derive(Debug, Default)]
pub(crate) struct Member {
    number: u64,
    pub(crate) group: Option<u64>,
    heard: BTreeMap<u64, Heard>,
    /// Places in the group's log, and numbers, as its own messages were acknowledged.
    pub(crate) sent: BTreeMap<u64, u64>,
    /// Its own messages that were refused for good. Those that it had sent before, with the last msgId that it had
    /// seen of the group then.
    pub(crate) refused: BTreeMap<u64, Option<i64>>,
    /// Of who made it: who is in it.
    members: BTreeSet<u64>,
    changing: Option<Changing>,
    /// Where its last change stands in the log.
    changed_at: u64,
}

impl Member {
    pub(crate) fn new(number: u64) -> Self {
        Self {
            number,
            ..Self::default()
        }
    }

    pub(crate) const fn is_quiet(&self) -> bool {
        self.changing.is_none()
    }

    pub(crate) fn asked(&mut self) -> Option<&mut Asked> {
        self.changing.as_mut().map(|changing| &mut changing.asked)
    }

    pub(crate) fn disconnected(&mut self) {
        if let Some(asked) = self.asked() {
            *asked = Asked::default();
        }
    }

    /// The next operation on the group, or the one that is not answered again.
    pub(crate) fn changes(
        &mut self,
        now: Now,
        chance: &mut Chance,
        begins: bool,
        req: &mut u32,
    ) -> Option<Frame> {
        let begins = begins && self.number == 0 && self.changing.is_none();
        if begins && (self.group.is_none() || chance.permille(300)) {
            self.changing = Some(Changing {
                op_id: uuid(now, chance),
                whom: self.group.map(|_| 1 + chance.below(PEOPLE - 1)),
                asked: Asked::default(),
            });
        }
        let changing = self.changing.as_mut().filter(|it| it.asked.is_due(now))?;
        *req += 1;
        changing.asked.ask(*req);
        let op_id = changing.op_id.clone();
        let group = self.group.unwrap_or(0);
        let body = match changing.whom {
            None => Body::GroupCreate(frame::GroupCreate {
                op_id,
                name: "all".into(),
                members: (1..PEOPLE - 1).map(name).collect(),
                channel: false,
                ..Default::default()
            }),
            Some(whom) if self.members.contains(&whom) => Body::GroupRemove(frame::GroupRemove {
                op_id,
                group,
                members: vec![user(whom).0],
            }),
            Some(whom) => Body::GroupAdd(frame::GroupAdd {
                op_id,
                group,
                members: vec![name(whom)],
            }),
        };
        Some(Frame::new(*req, body))
    }

    pub(crate) fn changed(&mut self, req: u32, state: &frame::GroupState) {
        let Some(Changing { whom, .. }) = self.changing.take_if(|it| it.asked.req == req) else {
            return;
        };
        self.changed_at = state.group_seq;
        match whom {
            None => {
                self.group = Some(state.group);
                self.members = (0..PEOPLE - 1).collect();
            }
            Some(whom) if self.members.remove(&whom) => {}
            Some(whom) => drop(self.members.insert(whom)),
        }
        assert_eq!(
            state.members as usize,
            self.members.len(),
            "rule 6: the group has other members"
        );
    }

    /// An event of the group: later ones stand later in its log, and have higher numbers.
    pub(crate) fn hears(&mut self, event: &frame::Event, what: What) {
        let msg_id = event.msg_id;
        assert_eq!(
            *self.group.get_or_insert(event.conversation),
            event.conversation
        );
        if let Some((seq, last)) = self.heard.last_key_value() {
            let rises = *seq < event.group_seq && last.msg_id < msg_id;
            assert!(
                rises,
                "rule 4: p{} has the group's events out of order\n{last:?}, then {event:?}",
                self.number
            );
        }
        self.heard.insert(event.group_seq, Heard { msg_id, what });
    }
}

/// Rules 1, 2, 4 and 6: everybody was told the same; what was acknowledged stands in the log and what
/// was refused does not; messages of one person stand in their order; and each entry is with those who were members there, and with nobody else.
/// How many entries there are.
pub(crate) fn compare(people: &[Person]) -> Result<u64, String> {
    let mut log: BTreeMap<u64, &Heard> = BTreeMap::new();
    for member in people.iter().map(|person| &person.member) {
        for (seq, heard) in &member.heard {
            let known = *log.entry(*seq).or_insert(heard);
            if known != heard {
                return Err(format!("at {seq} stand {known:?} and {heard:?}"));
            }
        }
    }
    for member in people.iter().map(|person| &person.member) {
        let from = member.number;
        if member.changed_at > log.len() as u64 {
            return Err(format!("nobody has the change at {}", member.changed_at));
        }
        for (seq, number) in &member.sent {
            let number = *number;
            if log.get(seq).map(|heard| &heard.what) != Some(&What::Said { from, number }) {
                return Err(format!("{from} was told that {number} stands at {seq}"));
            }
        }
    }
    let mut last: BTreeMap<u64, u64> = BTreeMap::new();
    // The msgId with which each has come in last.
    let mut came: BTreeMap<u64, i64> = BTreeMap::new();
    for heard in log.values() {
        match &heard.what {
            What::Changed(Change { come: true, who }) => {
                came.extend(who.iter().map(|who| (*who, heard.msg_id)))
            }
            What::Changed(_) => {}
            What::Said { from, number } => {
                match people[*from as usize].member.refused.get(number) {
                    // An earlier try was unknown (R33), and has arrived when its sender was a member again.
                    Some(Some(after)) if came.get(from) > Some(after) => {}
                    Some(_) => {
                        return Err(format!(
                            "message {number} of p{from} was refused, and is in the group"
                        ));
                    }
                    None if last.insert(*from, *number) >= Some(*number) => {
                        return Err(format!("{heard:?} comes too late"));
                    }
                    None => {}
                }
            }
        }
    }
    let mut members: BTreeSet<u64> = BTreeSet::new();
    for (place, (seq, heard)) in (1..).zip(&log) {
        if place != *seq {
            return Err(format!("nobody has {place}"));
        }
        // Who comes has the event that says so, and who goes too.
        let mut goes: BTreeSet<u64> = BTreeSet::new();
        match &heard.what {
            What::Changed(Change { come: true, who }) => members.extend(who),
            What::Changed(Change { come: false, who }) => goes.extend(who),
            What::Said { .. } => {}
        }
        for member in people.iter().map(|person| &person.member) {
            let has = member.heard.contains_key(seq);
            if has != members.contains(&member.number) {
                return Err(format!("{} has {seq}: {has}, {heard:?}", member.number));
            }
        }
        members.retain(|member| !goes.contains(member));
    }
    Ok(log.len() as u64)
}
