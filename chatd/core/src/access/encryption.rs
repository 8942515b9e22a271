//! Decides which content an encrypted group takes.

use chat_proto::error::Code;

use crate::schema::rows::group::Group;
use crate::schema::view::{Stepped, refuse};

/// Decides whether a group takes a message. `epoch` is absent if the content is not encrypted.
pub(super) fn admit_message(group: &Group, epoch: Option<u64>) -> Stepped<()> {
    match epoch {
        None => admit_plaintext(group),
        Some(_) if !group.is_encrypted() => refuse_unencrypted(),
        Some(epoch) if epoch != group.epoch => refuse_epoch(group, epoch),
        Some(_) if group.commit_needed => refuse(
            Code::CommitNeeded,
            "the group's devices have changed: commit what MLS_DEVICES lists, then encrypt the \
             message again under a new id",
        ),
        Some(_) => Ok(()),
    }
}

/// Refuses a readable message, edit or reaction in an encrypted group.
pub(super) fn admit_plaintext(group: &Group) -> Stepped<()> {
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

pub(crate) fn refuse_unencrypted<T>() -> Stepped<T> {
    refuse(Code::Unsupported, NOT_ENCRYPTED)
}

pub(crate) fn refuse_epoch<T>(group: &Group, named: u64) -> Stepped<T> {
    refuse(
        Code::StaleEpoch,
        format!(
            "the group is in epoch {}, not {named}: process its newer commits, then try again under a \
             new id",
            group.epoch
        ),
    )
}
