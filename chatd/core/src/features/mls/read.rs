//! Lists the devices of an encrypted group.

use chat_proto::{
    error::Code,
    frame::{self, MlsDevice},
    ids::GroupId,
    limits::ENCRYPTED_GROUP_DEVICES,
};

use super::rows::{MemberDevices, all_rows};
use crate::access::GroupAccess;
use crate::access::encryption::NOT_ENCRYPTED;
use crate::replication::store::ReadRows;
use crate::schema::rows::keys;
use crate::schema::view::{Stepped, refuse};

/// Answers MLS_DEVICES for a member of the group.
pub(crate) fn devices(
    store: &impl ReadRows,
    GroupAccess { row: group, .. }: &GroupAccess,
) -> Stepped<frame::MlsDevicesPage> {
    if !group.is_encrypted() {
        return refuse(Code::Unsupported, NOT_ENCRYPTED);
    }
    let mut page = frame::MlsDevicesPage {
        group: group.group,
        epoch: group.epoch,
        commit_needed: group.commit_needed,
        ..Default::default()
    };
    for (key, row) in store.range(&all_rows(GroupId(group.group)))? {
        let member: MemberDevices = keys::decode(&key, &row)?;
        for state in member.devices {
            let device = MlsDevice {
                user: member.user,
                device: state.device,
            };
            page.devices.extend(state.is_leaf().then_some(device));
            page.to_remove.extend(state.to_remove.then_some(device));
            page.to_add.extend(state.to_add.then_some(device));
        }
    }
    // The flag outlasts a commit that leaves devices waiting, so the next page lists the rest.
    page.to_add.truncate(ENCRYPTED_GROUP_DEVICES);
    Ok(page)
}
