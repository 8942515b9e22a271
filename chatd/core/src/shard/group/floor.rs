//! Decides who may hold the floor of a group. Audio follows the rules of messages, so an encrypted group
//! takes it only in its current epoch and while no commit is needed.

use chat_wire::{
    error::{Code, Refusal},
    frame,
    ids::{GroupId, UserId},
};

use super::read::{Answer, is_member};
use crate::{
    shard::{
        keys::{self, Group},
        mls,
        view::Stop,
    },
    store::ReadRows,
};

/// Checks whether a group takes audio under this grant, whose speaker is or was a member.
pub(crate) fn admits(store: &impl ReadRows, group: GroupId, floor: &frame::Floor) -> Answer<()> {
    let key = keys::group(group);
    let row = store
        .get(&key)?
        .map(|row| keys::decode::<Group>(&key, &row));
    let (Some(row), true) = (
        row.transpose()?,
        is_member(store, group, UserId(floor.speaker))?,
    ) else {
        return Ok(Err(Refusal::new(Code::NotMember, "only members may speak")));
    };
    let epoch = (!floor.salt.is_empty()).then_some(floor.epoch);
    match mls::admit_message(&row, epoch) {
        Ok(()) => Ok(Ok(())),
        Err(Stop::Refused(refusal)) => Ok(Err(refusal)),
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}
