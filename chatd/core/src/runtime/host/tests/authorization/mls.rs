//! The frames for encryption in the table of who may do what. Its group is not encrypted, so members get
//! UNSUPPORTED. `features::mls` tests the rules within an encrypted group.

use bytes::Bytes;
use chat_proto::frame::{self, Body, target::To};

pub(super) const MEMBERS_UNSUPPORTED: [&str; 6] = [
    "UNSUPPORTED",
    "UNSUPPORTED",
    "UNSUPPORTED",
    "NOT_MEMBER",
    "NOT_MEMBER",
    "NOT_FOUND",
];

pub(super) fn body(kind: &str, op_id: Bytes, group: u64) -> Body {
    match kind {
        "key_packages_put" => Body::KeyPackagesPut(frame::KeyPackagesPut {
            signature_key: "key".into(),
            packages: vec!["package".into()],
            ..Default::default()
        }),
        "key_packages_stored" => Body::KeyPackagesStored(frame::KeyPackagesStored::default()),
        "key_packages_claim" => Body::KeyPackagesClaim(frame::KeyPackagesClaim {
            op_id,
            user: Some(frame::Target {
                to: Some(To::User(super::user("ann"))),
            }),
            devices: Vec::new(),
        }),
        "key_packages_claimed" => Body::KeyPackagesClaimed(frame::KeyPackagesClaimed::default()),
        "mls_commit" => Body::MlsCommit(frame::MlsCommit {
            op_id,
            group,
            commit: "commit".into(),
            ..Default::default()
        }),
        "mls_join" => Body::MlsJoin(frame::MlsJoin {
            op_id,
            group,
            epoch: 0,
        }),
        "mls_devices" => Body::MlsDevices(frame::MlsDevicesGet { group }),
        "mls_devices_page" => Body::MlsDevicesPage(frame::MlsDevicesPage::default()),
        other => panic!("{other} is not a frame for encryption"),
    }
}
