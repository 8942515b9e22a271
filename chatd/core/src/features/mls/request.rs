//! Validates and submits a client's requests for end-to-end encryption.

use bytes::Bytes;
use chat_proto::{
    body,
    error::{Code, Refusal},
    frame::{self, Body, MlsDevice, target::To},
    ids::UserId,
    limits::{ENCRYPTED_GROUP_DEVICES, ENCRYPTION_DEVICES, HANDSHAKE_BYTES, Limits},
};
use prost::Message as _;

use super::command::{ClaimKeyPackages, MlsOp, PutKeyPackages};
use crate::{
    cost,
    features::{
        accounts::{self, command::AccountChange},
        groups::{self, command::GroupOp},
    },
    level::Feature,
    message::Identity,
    request::GroupRead,
    session::{
        check,
        exchange::{Exchange, Served},
    },
};

/// The longest signature key. Those of the cipher suites of RFC 9420 have up to 133 bytes.
const SIGNATURE_KEY_BYTES: usize = 256;

/// Serves KEY_PACKAGES_PUT, KEY_PACKAGES_CLAIM, MLS_COMMIT, MLS_JOIN or MLS_DEVICES.
pub(crate) fn serve(ex: &mut Exchange<'_>, frame: Body) -> Served {
    let (salt, device) = (ex.session.salts.draw(), ex.session.device.0);
    ex.begin(Feature::Encryption)?;
    let (mut op, mls) = match frame {
        Body::KeyPackagesPut(put) => {
            return accounts::request::submit(ex, ex.user(), store(put, device)?, 0);
        }
        Body::KeyPackagesClaim(frame) => {
            let (user, change) = claim(frame, ex.identity(), device)?;
            return accounts::request::submit(ex, user, change, cost::KEY_PACKAGE_CLAIM);
        }
        Body::MlsDevices(get) => {
            let to = ex.to_home(check::group("group", get.group)?, GroupRead::MlsDevices);
            return ex.ask_for(to.request.describe().units, to);
        }
        Body::MlsCommit(frame) => commit(frame, ex.identity(), device, ex.limits())?,
        Body::MlsJoin(frame) => join(&frame, ex.identity(), device)?,
        _ => unreachable!("the caller passes only frames about encryption"),
    };
    groups::request::admit(ex, &op)?;
    let change = frame::GroupChange {
        mls: Some(mls),
        ..groups::request::group_change(&op)
    };
    let encoded = change.encode_to_vec();
    op.digest = digest(&[&op.encode_to_vec(), &encoded]);
    // The commit cannot be changed, so it fails as it does for a user without encryption.
    let restrictions = ex.session.progress.restrictions();
    if restrictions.is_some_and(|it| it.omit_blockers(&mut op)) {
        return Err(super::apply::key_packages::none_left());
    }
    let body = body::seal(body::SCHEME_GROUP_CHANGE, salt, &encoded);
    let members = groups::request::known_members(ex, &op).unwrap_or(cost::UNKNOWN_MEMBERS);
    let surcharge = cost::handshake(body.len(), members);
    groups::request::submit(ex, op, body, members, surcharge);
    Ok(())
}

fn invalid<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(Code::InvalidArgument, message))
}

/// The first 8 bytes of BLAKE3 over the parts, or 1 in place of 0.
fn digest(parts: &[&[u8]]) -> u64 {
    let mut hash = blake3::Hasher::new();
    for part in parts {
        hash.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    let mut first = [0; 8];
    hash.finalize_xof().fill(&mut first);
    u64::from_be_bytes(first).max(1)
}

fn store(put: frame::KeyPackagesPut, device: u64) -> Result<AccountChange, Refusal> {
    if !(1..=SIGNATURE_KEY_BYTES).contains(&put.signature_key.len()) {
        return invalid(format!(
            "`signatureKey` must have 1 to {SIGNATURE_KEY_BYTES} bytes"
        ));
    }
    Ok(AccountChange::PutKeyPackages(PutKeyPackages {
        device,
        key_id: digest(&[&put.signature_key]),
        digest: digest(&[&put.encode_to_vec()]),
        packages: put.packages,
        last_resort: put.last_resort,
        replace: put.replace,
    }))
}

fn claim(
    claim: frame::KeyPackagesClaim,
    identity: &Identity,
    device: u64,
) -> Result<(UserId, AccountChange), Refusal> {
    let id = check::client_id("opId", &claim.op_id)?;
    let user = match claim.user.and_then(|target| target.to) {
        Some(To::User(id)) => check::user("user.user", id)?,
        Some(To::Name(name)) => {
            check::name("user.name", &name)?;
            UserId::of(&identity.app, &name)
        }
        Some(To::Group(_)) | None => return invalid("`user` must be a user's id or name"),
    };
    check_count("devices", claim.devices.len(), ENCRYPTION_DEVICES)?;
    let change = AccountChange::ClaimKeyPackages(ClaimKeyPackages {
        claimer: identity.user.0,
        claimer_device: device,
        digest: digest(&[&identity.user.0.to_be_bytes(), &id.0]),
        devices: claim.devices,
    });
    Ok((user, change))
}

fn check_count(field: &str, count: usize, limit: usize) -> Result<(), Refusal> {
    check::count(field, count, u32::try_from(limit).unwrap_or(u32::MAX))
}

fn check_devices(field: &str, devices: &[MlsDevice]) -> Result<(), Refusal> {
    check_count(field, devices.len(), ENCRYPTED_GROUP_DEVICES)?;
    for device in devices {
        check::one_user(field, device.user)?;
        if device.device == 0 {
            return invalid(format!("`{field}` contains a device without a number"));
        }
    }
    Ok(())
}

fn check_commit(commit: &frame::MlsCommit) -> Result<(), Refusal> {
    if commit.commit.is_empty() {
        return invalid("`commit` is missing: an MLS commit is needed even if it changes nothing");
    }
    let bytes = commit.commit.len() + commit.welcome.len();
    if bytes > HANDSHAKE_BYTES {
        let long = format!(
            "the commit and its welcome have {bytes} bytes; the limit is {HANDSHAKE_BYTES}: add fewer \
             devices at once"
        );
        return Err(Refusal::new(Code::ContentTooLarge, long));
    }
    if commit.welcome.is_empty() != commit.added.is_empty() {
        return invalid("`welcome` must be present exactly if `added` names devices");
    }
    check_devices("added", &commit.added)?;
    check_devices("removed", &commit.removed)?;
    check_devices("skipped", &commit.skipped)?;
    let (adds, removes) = (commit.add_members.len(), commit.remove_members.len());
    check_count("addMembers", adds, ENCRYPTED_GROUP_DEVICES)?;
    check_count("removeMembers", removes, ENCRYPTED_GROUP_DEVICES)?;
    let is_creation = commit.group == 0;
    let changes = [is_creation || adds > 0, removes > 0, commit.reset];
    if changes.into_iter().filter(|it| *it).count() > 1 || !is_creation && !commit.name.is_empty() {
        return invalid(
            "a commit does only one of these: create a group, add members, remove members, reset",
        );
    }
    Ok(())
}

fn commit(
    commit: frame::MlsCommit,
    identity: &Identity,
    device: u64,
    limits: &Limits,
) -> Result<(GroupOp, frame::MlsChange), Refusal> {
    check_commit(&commit)?;
    let (op_id, group) = (commit.op_id, commit.group);
    let of_members = |frame| groups::request::group_op(frame, identity, limits);
    let mut op = if group == 0 {
        of_members(Body::GroupCreate(frame::GroupCreate {
            op_id,
            name: commit.name,
            members: commit.add_members,
            channel: false,
            ..Default::default()
        }))?
    } else if !commit.add_members.is_empty() {
        of_members(Body::GroupAdd(frame::GroupAdd {
            op_id,
            group,
            members: commit.add_members,
        }))?
    } else if !commit.remove_members.is_empty() {
        of_members(Body::GroupRemove(frame::GroupRemove {
            op_id,
            group,
            members: commit.remove_members,
        }))?
    } else {
        same_members(&op_id, group, identity)?
    };
    op.mls = Some(MlsOp {
        device,
        epoch: commit.epoch,
        is_join: false,
        is_reset: commit.reset,
        added: commit.added.clone(),
        removed: commit.removed.clone(),
        skipped: commit.skipped,
    });
    let change = frame::MlsChange {
        device,
        epoch: commit.epoch,
        commit: commit.commit,
        welcome: commit.welcome,
        added: commit.added,
        removed: commit.removed,
        reset: commit.reset,
    };
    Ok((op, change))
}

fn join(
    join: &frame::MlsJoin,
    identity: &Identity,
    device: u64,
) -> Result<(GroupOp, frame::MlsChange), Refusal> {
    let mut op = same_members(&join.op_id, join.group, identity)?;
    op.mls = Some(MlsOp {
        device,
        epoch: join.epoch,
        is_join: true,
        ..MlsOp::default()
    });
    let change = frame::MlsChange {
        device,
        epoch: join.epoch,
        ..Default::default()
    };
    Ok((op, change))
}

/// An operation that leaves the group's members as they are.
fn same_members(op_id: &Bytes, group: u64, identity: &Identity) -> Result<GroupOp, Refusal> {
    let id = check::client_id("opId", op_id)?;
    Ok(GroupOp {
        app: identity.app.clone(),
        actor: identity.user.0,
        actor_name: identity.name.clone(),
        op_id: Bytes::copy_from_slice(&id.0),
        group: check::group("group", group)?.0,
        ..GroupOp::default()
    })
}
