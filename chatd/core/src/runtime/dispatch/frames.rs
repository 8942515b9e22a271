//! Steps a session, and passes each of its client's requests to its feature.

use chat_proto::frame::Body;

use crate::base::level::Feature;
use crate::base::time::Now;
use crate::features::{
    accounts, blocks, groups, media, messages, mls, moderation, operations, permissions, pins,
    presence, queues, receipts, search, threads, unread, voice,
};
use crate::rpc::cost;
use crate::schema::command::accounts::AccountChange;
use crate::session::exchange::{Exchange, Served};
use crate::session::interface::{Input, Output};
use crate::session::state::Session;

/// Gives a session one input, and appends the resulting actions to `out`.
pub fn step_session(session: &mut Session, now: Now, input: Input, out: &mut Vec<Output>) {
    if let Some((req, body, meter)) = session.take(now, input, out) {
        let ex = &mut Exchange {
            session,
            now,
            req,
            out,
        };
        let verdict = match body {
            Body::Voice(packet) => voice::request::speak(ex, packet),
            body => {
                let served = serve(ex, body);
                session.conclude(req, served, meter, out)
            }
        };
        session.record_frame(verdict);
    }
    session.report_spending_if_due(out);
}

/// Passes a client's frame to its feature.
#[expect(clippy::too_many_lines, reason = "one pattern for each kind of frame")]
fn serve(ex: &mut Exchange<'_>, frame: Body) -> Served {
    match frame {
        Body::Send(send) => messages::request::send(ex, send),
        Body::History(get) => messages::request::history(ex, get)?,
        Body::Conversations(get) => messages::request::conversations(ex, &get)?,
        Body::Mark(mark) => receipts::request::mark(ex, mark)?,
        Body::Marks(get) => receipts::request::marks(ex, &get)?,
        Body::Typing(typing) => presence::request::typing(ex, typing)?,
        Body::PresenceSubscribe(it) => presence::request::subscribe(ex, &it)?,
        Body::GroupCreate(_)
        | Body::GroupUpdate(_)
        | Body::GroupAdd(_)
        | Body::GroupRemove(_)
        | Body::GroupLeave(_)
        | Body::GroupRole(_)
        | Body::GroupConfigure(_)
        | Body::GroupSanction(_)
        | Body::GroupJoin(_) => groups::request::change(ex, frame)?,
        Body::Permissions(_) => permissions::request::of_app(ex)?,
        Body::Report(report) => moderation::request::report(ex, report)?,
        Body::Sanctions(get) => moderation::request::sanctions(ex, &get)?,
        Body::GroupGet(get) => groups::request::state(ex, get)?,
        Body::Members(get) => groups::request::members(ex, &get)?,
        Body::Edit(_) | Body::Delete(_) | Body::React(_) | Body::Pin(_) => {
            operations::request::serve(ex, frame)
        }
        Body::Search(get) => search::request::serve(ex, get)?,
        Body::Threads(get) => threads::request::list(ex, get)?,
        Body::Thread(get) => threads::request::page(ex, get)?,
        Body::ThreadMark(mark) => threads::request::mark(ex, mark)?,
        Body::Pins(get) => pins::request::list(ex, get)?,
        Body::Unread(_) => unread::request::total(ex)?,
        Body::UnreadThreads(get) => threads::request::list_unread(ex, &get)?,
        Body::Reactions(get) => operations::request::list_reactors(ex, get)?,
        Body::Block(block) => blocks::request::block(ex, block)?,
        Body::Blocked(get) => blocks::request::list(ex, &get)?,
        Body::Devices(_) => accounts::request::devices(ex)?,
        Body::DeviceRevoke(revoke) => accounts::request::revoke(ex, revoke)?,
        Body::Profiles(get) => accounts::request::profiles(ex, &get)?,
        Body::ProfileSet(set) => accounts::request::change(ex, AccountChange::Profile(set))?,
        Body::AccountData(get) => accounts::request::data(ex, get)?,
        Body::AccountDataSet(set) => accounts::request::change(ex, AccountChange::Datum(set))?,
        Body::KeyPackagesPut(_)
        | Body::KeyPackagesClaim(_)
        | Body::MlsCommit(_)
        | Body::MlsJoin(_)
        | Body::MlsDevices(_) => serve_encryption(ex, frame)?,
        Body::MediaCreate(_) | Body::MediaFinish(_) | Body::MediaDelete(_) | Body::MediaList(_) => {
            media::request::serve(ex, frame)?
        }
        Body::PushSubscribe(it) => queues::request::subscribe(ex, Some(it))?,
        Body::PushUnsubscribe(_) => queues::request::subscribe(ex, None)?,
        Body::VoiceListen(_) | Body::FloorRequest(_) | Body::FloorRelease(_) => {
            voice::request::serve(ex, frame)?
        }
        Body::Hello(_)
        | Body::Reauth(_)
        | Body::Ping(_)
        | Body::Ack(_)
        | Body::Credit(_)
        | Body::Voice(_) => unreachable!("the session serves these frames first"),
        Body::Welcome(_)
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
        | Body::MarksPage(_)
        | Body::HistoryPage(_)
        | Body::ConversationsPage(_)
        | Body::GroupState(_)
        | Body::MembersPage(_)
        | Body::Presence(_)
        | Body::Floor(_)
        | Body::BlockedPage(_)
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
        | Body::SanctionsPage(_)
        | Body::SearchPage(_)
        | Body::ThreadsPage(_)
        | Body::ThreadPage(_)
        | Body::PinsPage(_)
        | Body::UnreadTotal(_)
        | Body::UnreadThreadsPage(_)
        | Body::ReactionsPage(_)
        | Body::Signal(_)
        | Body::Done(_) => ex
            .session
            .unexpected("only servers send such a frame", ex.out),
    }
    Ok(())
}

/// Key packages belong to an account, and commits change a group.
fn serve_encryption(ex: &mut Exchange<'_>, frame: Body) -> Served {
    let salt = ex.session.salts.draw();
    let device = ex.session.device.0;
    ex.begin(Feature::Encryption)?;
    match frame {
        Body::KeyPackagesPut(put) => {
            let change = AccountChange::PutKeyPackages(mls::request::parse_put(put, device)?);
            accounts::request::submit(ex, ex.user(), change, 0)
        }
        Body::KeyPackagesClaim(frame) => {
            let (user, claim) = mls::request::parse_claim(frame, ex.identity(), device)?;
            let change = AccountChange::ClaimKeyPackages(claim);
            accounts::request::submit(ex, user, change, cost::KEY_PACKAGE_CLAIM)
        }
        Body::MlsDevices(get) => mls::request::list_devices(ex, get.group),
        commit => groups::commits::serve(ex, commit, salt),
    }
}
