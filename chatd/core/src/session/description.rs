//! Gives each frame that a session writes its lane and its cost.

use chat_proto::{
    frame::Body,
    ids::{ConversationId, GroupId},
};

use crate::rpc::cost;

/// How a frame is sent and charged.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Description {
    /// The frame takes the bulk lane.
    pub(super) is_bulk: bool,
    /// The rows that a page has read. For a change of a group it is 1, or 0 if nothing changed.
    pub(super) entries: usize,
    /// A group and its number of members.
    pub(super) group: Option<(GroupId, u32)>,
    /// The cost of a scan.
    pub(super) scan: u32,
}

/// Returns a frame's lane and cost. The match has no wildcard, so that a new frame cannot take a lane by accident.
#[expect(clippy::too_many_lines, reason = "one pattern for each kind of frame")]
pub(super) fn describe_frame(body: &Body) -> Description {
    let page = |entries| Description {
        is_bulk: true,
        entries,
        ..Description::default()
    };
    match body {
        Body::HistoryPage(it) => page(it.events.len()),
        Body::ConversationsPage(it) => {
            // Each entry has a head and its newest event.
            let rows = it.conversations.iter().map(|it| 2 + it.mentions as usize);
            page(rows.sum::<usize>() + usize::from(it.ranked) * cost::RANKED_ROWS)
        }
        Body::SearchPage(it) => Description {
            scan: cost::scan(it),
            ..page(it.events.len())
        },
        Body::ThreadPage(it) => page(it.events.len()),
        Body::ThreadsPage(it) => page(it.threads.len() * cost::THREAD_ROWS as usize),
        Body::PinsPage(it) => page(it.pins.len()),
        Body::UnreadThreadsPage(it) => page(it.threads.len() * cost::THREAD_ROWS as usize),
        Body::ReactionsPage(it) => page(it.reactors.len()),
        Body::MembersPage(it) => page(it.members.len()),
        Body::MarksPage(it) => page(it.marks.len()),
        Body::BlockedPage(it) => page(it.users.len()),
        Body::SanctionsPage(it) => page(it.sanctions.len()),
        Body::GroupState(it) => Description {
            entries: usize::from(!it.duplicate && it.msg_id != 0),
            group: ConversationId(it.group)
                .group()
                .map(|group| (group, cost::charged_members(it))),
            ..Description::default()
        },
        Body::Send(_)
        | Body::History(_)
        | Body::Conversations(_)
        | Body::Mark(_)
        | Body::Marks(_)
        | Body::Typing(_)
        | Body::Signal(_)
        | Body::PresenceSubscribe(_)
        | Body::GroupCreate(_)
        | Body::GroupUpdate(_)
        | Body::GroupAdd(_)
        | Body::GroupRemove(_)
        | Body::GroupLeave(_)
        | Body::GroupRole(_)
        | Body::GroupConfigure(_)
        | Body::GroupSanction(_)
        | Body::GroupJoin(_)
        | Body::Permissions(_)
        | Body::Report(_)
        | Body::Sanctions(_)
        | Body::GroupGet(_)
        | Body::Members(_)
        | Body::Edit(_)
        | Body::Delete(_)
        | Body::React(_)
        | Body::Pin(_)
        | Body::Search(_)
        | Body::Threads(_)
        | Body::Thread(_)
        | Body::ThreadMark(_)
        | Body::Pins(_)
        | Body::Unread(_)
        | Body::UnreadTotal(_)
        | Body::UnreadThreads(_)
        | Body::Reactions(_)
        | Body::Block(_)
        | Body::Blocked(_)
        | Body::Devices(_)
        | Body::DeviceRevoke(_)
        | Body::Profiles(_)
        | Body::ProfileSet(_)
        | Body::AccountData(_)
        | Body::AccountDataSet(_)
        | Body::KeyPackagesPut(_)
        | Body::KeyPackagesClaim(_)
        | Body::MlsCommit(_)
        | Body::MlsJoin(_)
        | Body::MlsDevices(_)
        | Body::MediaCreate(_)
        | Body::MediaFinish(_)
        | Body::MediaDelete(_)
        | Body::MediaList(_)
        | Body::PushSubscribe(_)
        | Body::PushUnsubscribe(_)
        | Body::VoiceListen(_)
        | Body::FloorRequest(_)
        | Body::FloorRelease(_)
        | Body::Hello(_)
        | Body::Reauth(_)
        | Body::Ping(_)
        | Body::Ack(_)
        | Body::Credit(_)
        | Body::Voice(_)
        | Body::Welcome(_)
        | Body::Resumed(_)
        | Body::Gap(_)
        | Body::Replaced(_)
        | Body::Pong(_)
        | Body::TokenExpiring(_)
        | Body::Goaway(_)
        | Body::Error(_)
        | Body::Sent(_)
        | Body::Event(_)
        | Body::Receipt(_)
        | Body::Presence(_)
        | Body::Floor(_)
        | Body::DevicesPage(_)
        | Body::MediaUpload(_)
        | Body::MediaPage(_)
        | Body::ProfilesPage(_)
        | Body::AccountDataPage(_)
        | Body::KeyPackagesStored(_)
        | Body::KeyPackagesClaimed(_)
        | Body::MlsDevicesPage(_)
        | Body::GroupHead(_)
        | Body::AppPermissions(_)
        | Body::Done(_) => Description::default(),
    }
}
