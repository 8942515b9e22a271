//! Decides which messages and commits an encrypted group takes.
//!
//! The server cannot validate a commit, so it relies on the devices that the commit declares. Clients check
//! that declaration against the commit itself.
//!
//! A message or commit that is refused with STALE_EPOCH or COMMIT_NEEDED can never be accepted later,
//! because epochs only rise and only a commit clears the flag. A client may therefore encrypt it again
//! under a new id without causing a duplicate.

pub(crate) mod commit;
pub(crate) mod directory;
pub(crate) mod key_packages;
pub(crate) mod members;

use chat_proto::error::Code;

use crate::{
    features::groups::rows::Group,
    shard::view::{Stepped, refuse},
};

/// Decides whether a group takes a message. `epoch` is absent if the content is not encrypted.
pub(crate) fn admit_message(group: &Group, epoch: Option<u64>) -> Stepped<()> {
    match epoch {
        None => admit_plaintext(group),
        Some(_) if !group.is_encrypted() => not_encrypted(),
        Some(epoch) if epoch != group.epoch => stale_epoch(group, epoch),
        Some(_) if group.commit_needed => refuse(
            Code::CommitNeeded,
            "the group's devices have changed: commit what MLS_DEVICES lists, then encrypt the \
             message again under a new id",
        ),
        Some(_) => Ok(()),
    }
}

/// Refuses a readable message, edit or reaction in an encrypted group.
pub(crate) fn admit_plaintext(group: &Group) -> Stepped<()> {
    if group.is_encrypted() {
        return refuse(
            Code::NotAllowed,
            "this group is end-to-end encrypted and takes no plaintext: use a client that supports \
             encryption",
        );
    }
    Ok(())
}

pub(crate) const NOT_ENCRYPTED: &str =
    "this group is not encrypted, and cannot become so: create an encrypted group with MLS_COMMIT";

fn not_encrypted<T>() -> Stepped<T> {
    refuse(Code::Unsupported, NOT_ENCRYPTED)
}

fn stale_epoch<T>(group: &Group, named: u64) -> Stepped<T> {
    refuse(
        Code::StaleEpoch,
        format!(
            "the group is in epoch {}, not {named}: process its newer commits, then try again under a \
             new id",
            group.epoch
        ),
    )
}
