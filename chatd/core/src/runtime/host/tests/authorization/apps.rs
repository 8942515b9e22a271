//! The rows and frames of the capabilities of feature levels 4 and 5.

use chat_proto::frame::{self, Body};

use super::{ADMINS, ALL_OK, MEMBERS, Row, SERVERS, user};
use crate::runtime::fixtures::simulated::Node;

const OWNERS: [&str; 6] = [
    "ok",
    "NOT_ALLOWED",
    "NOT_ALLOWED",
    "NOT_MEMBER",
    "NOT_MEMBER",
    "NOT_FOUND",
];

pub(super) const TABLE: &[Row] = &[
    ("permissions", ALL_OK),
    ("app_permissions", SERVERS),
    ("group_configure", OWNERS),
    (
        "group_join",
        ["ok", "ok", "ok", "NOT_ALLOWED", "NOT_ALLOWED", "NOT_FOUND"],
    ),
    // It names the owner's message, which was sent after `exe` was removed.
    (
        "report",
        [
            "INVALID_ARGUMENT",
            "ok",
            "ok",
            "NOT_MEMBER",
            "NOT_MEMBER",
            "NOT_FOUND",
        ],
    ),
    ("group_sanction", ADMINS),
    ("sanctions", ADMINS),
    ("sanctions_page", SERVERS),
    ("search", ALL_OK),
    ("search_page", SERVERS),
    ("threads", MEMBERS),
    ("threads_page", SERVERS),
    ("thread", MEMBERS),
    ("thread_page", SERVERS),
    ("thread_mark", MEMBERS),
    ("pin", ADMINS),
    ("pins", MEMBERS),
    ("pins_page", SERVERS),
    ("unread", ALL_OK),
    ("unread_total", SERVERS),
    ("unread_threads", ALL_OK),
    ("unread_threads_page", SERVERS),
    (
        "reactions",
        ["ok", "ok", "ok", "NOT_FOUND", "NOT_FOUND", "NOT_FOUND"],
    ),
    ("reactions_page", SERVERS),
    ("signal", SERVERS),
];

pub(super) const OF_A_GROUP: &[&str] = &[
    "group_configure",
    "group_join",
    "report",
    "group_sanction",
    "sanctions",
    "threads",
    "thread",
    "thread_mark",
    "pin",
    "pins",
];

pub(super) fn body(node: &mut Node, kind: &str, group: u64, msg_id: i64) -> Option<Body> {
    let (op_id, conversation, root) = (node.op_id(), group, msg_id);
    Some(match kind {
        "permissions" => Body::Permissions(frame::PermissionsGet {}),
        "app_permissions" => Body::AppPermissions(frame::AppPermissions::default()),
        "group_configure" => {
            let permissions = Some(frame::GroupPermissions {
                open: Some(true),
                ..Default::default()
            });
            Body::GroupConfigure(frame::GroupConfigure {
                op_id,
                group,
                permissions,
            })
        }
        "group_join" => Body::GroupJoin(frame::GroupJoin {
            op_id,
            group,
            ..Default::default()
        }),
        "report" => Body::Report(frame::Report {
            conversation: group,
            msg_id,
            ..Default::default()
        }),
        "group_sanction" => {
            let user = Some(frame::Target {
                to: Some(frame::target::To::User(user("cid"))),
            });
            Body::GroupSanction(frame::GroupSanction {
                op_id,
                group,
                user,
                ban: true,
                ..Default::default()
            })
        }
        "sanctions" => Body::Sanctions(frame::SanctionsGet {
            group,
            ..Default::default()
        }),
        "sanctions_page" => Body::SanctionsPage(frame::SanctionsPage::default()),
        "search" => Body::Search(frame::Search {
            query: "said".into(),
            ..Default::default()
        }),
        "search_page" => Body::SearchPage(frame::SearchPage::default()),
        "threads" => Body::Threads(frame::ThreadsGet {
            conversation,
            ..Default::default()
        }),
        "threads_page" => Body::ThreadsPage(frame::ThreadsPage::default()),
        "thread" => Body::Thread(frame::ThreadGet {
            conversation,
            root,
            ..Default::default()
        }),
        "thread_page" => Body::ThreadPage(Box::default()),
        "thread_mark" => Body::ThreadMark(frame::ThreadMark {
            conversation,
            root,
            seen_up_to: root,
        }),
        "pin" => Body::Pin(frame::Pin {
            op_id,
            conversation,
            msg_id,
            remove: false,
        }),
        "pins" => Body::Pins(frame::PinsGet {
            conversation,
            before: 0,
        }),
        "pins_page" => Body::PinsPage(frame::PinsPage::default()),
        "unread" => Body::Unread(frame::UnreadGet {}),
        "unread_total" => Body::UnreadTotal(frame::UnreadTotal::default()),
        "unread_threads" => Body::UnreadThreads(frame::UnreadThreadsGet::default()),
        "unread_threads_page" => Body::UnreadThreadsPage(frame::UnreadThreadsPage::default()),
        "reactions" => Body::Reactions(frame::ReactionsGet {
            conversation,
            msg_id,
            ..Default::default()
        }),
        "reactions_page" => Body::ReactionsPage(frame::ReactionsPage::default()),
        "signal" => Body::Signal(frame::Signal::default()),
        _ => return None,
    })
}
