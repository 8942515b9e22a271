//! The frames of the samples for the capability `permissions`.

use bytes::Bytes;
use chat_proto::frame::{self, Allowed, Body, Frame};

use super::group;

pub(super) const OP_ID: Bytes =
    Bytes::from_static(b"\x01\x9b\x76\xda\xa8\x00\x70\x00\x80\x00\x00\x00\x00\x00\x00\x2c");

pub(super) fn all() -> Vec<(&'static str, Frame)> {
    let op_id = OP_ID;
    let app = frame::AppPermissions {
        create_groups: true,
        upload: true,
        set_avatar_url: true,
        ..Default::default()
    };
    let configure = frame::GroupConfigure {
        op_id: op_id.clone(),
        group: group(),
        permissions: Some(frame::GroupPermissions {
            post: Allowed::Admins.into(),
            open: Some(true),
            slow_mode_seconds: Some(0),
            ..Default::default()
        }),
    };
    let join = frame::GroupJoin {
        op_id,
        group: group(),
        ..Default::default()
    };
    vec![
        (
            "permissions",
            Frame::new(40, Body::Permissions(frame::PermissionsGet {})),
        ),
        ("app_permissions", Frame::new(40, Body::AppPermissions(app))),
        (
            "group_configure",
            Frame::new(41, Body::GroupConfigure(configure)),
        ),
        ("group_join", Frame::new(42, Body::GroupJoin(join))),
    ]
}
