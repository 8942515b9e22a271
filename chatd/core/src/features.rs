//! The chat features, one folder each, and the dispatch of frames and reads to them.
//!
//! A feature has some of these files:
//!
//! | File | Job |
//! | --- | --- |
//! | `request.rs` | Serves the client's frames in its session. |
//! | `command.rs` | Defines what is written to the Raft log. |
//! | `apply.rs`, `apply/` | Applies commands on every replica. No other file of a feature writes rows. |
//! | `rows.rs` | Builds the keys and defines the values of its rows. |
//! | `read.rs` | Answers reads from the rows. |
//! | `message.rs` | Defines its other messages between sessions and shards. |
//! | `leader.rs` | Keeps its soft state at a shard's leader. |

pub mod accounts;
pub mod acting;
pub mod blocks;
pub(crate) mod caches;
pub mod channels;
pub mod directory;
pub mod erasure;
pub(crate) mod follow_up;
pub mod groups;
pub mod import;
pub(crate) mod leader;
pub mod lookup;
pub mod media;
pub(crate) mod mentions;
pub mod messages;
pub mod mls;
pub mod moderation;
pub(crate) mod native_push;
pub mod operations;
pub(crate) mod outbox;
pub mod permissions;
pub(crate) mod pins;
pub(crate) mod presence;
pub mod queues;
pub mod ranking;
pub mod receipts;
pub mod scan;
pub(crate) mod screening;
pub mod search;
pub mod threads;
pub(crate) mod unread;
pub mod voice;

use accounts::command::AccountChange;
use bytes::Bytes;
use chat_proto::{
    codec::{self, Encoding},
    frame::{self, Body},
    ids::{ConversationId, GroupId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use crate::{
    access::{Actor, Home, InGroup, UseInbox, authorize},
    conversation::{
        group::load_join_id,
        history,
        page::{Page, Space},
        transcript::Transcript,
    },
    cost,
    level::Feature,
    message::{Part, PartRead},
    request::{ConversationRead, GroupRead, Read},
    rows::policy,
    service::{Query, Reply},
    session::{
        exchange::{Exchange, Served},
        rate_limiter::Verdict,
    },
    shard::{backup, settings, view::Stepped},
    store::{ReadRows, Unreadable},
};

/// Passes a client's frame to its feature.
#[expect(clippy::too_many_lines, reason = "one pattern for each kind of frame")]
pub(crate) fn serve(ex: &mut Exchange<'_>, frame: Body) -> Served {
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
        | Body::Done(_) => ex
            .session
            .unexpected("only servers send such a frame", ex.out),
    }
    Ok(())
}

/// Key packages belong to an account, and commits change a group.
fn serve_encryption(ex: &mut Exchange<'_>, frame: Body) -> Served {
    let (salt, device) = (ex.session.salts.draw(), ex.session.device.0);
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

/// Passes on a packet of audio, which is metered apart from other frames.
pub(crate) fn serve_audio(ex: &mut Exchange<'_>, packet: frame::Voice) -> Verdict {
    voice::request::speak(ex, packet)
}

/// The answer to a read of an inbox or a group.
pub(crate) enum ReadAnswer {
    Page(Body),
    /// The session completes the answer with other shards.
    Part(Part),
}

/// Answers a read at its user's shard. `ranker` orders the page of a [`Read::Ranked`].
pub(crate) fn read_inbox(
    rows: &impl ReadRows,
    user: UserId,
    read: &Read,
    encoding: Encoding,
    ranker: Option<&ranking::read::Ranker>,
) -> Stepped<ReadAnswer> {
    authorize(rows, Actor::owner(user), UseInbox, user)?;
    let (only, cursor, limit) = match *read {
        Read::History {
            conversation,
            from,
            limit,
        } => {
            if let Some(part) = channels::parts::redirect(rows, user, conversation, from, limit)? {
                return Ok(ReadAnswer::Part(part));
            }
            let join_id = load_join_id(rows, user.key(), conversation)?;
            if let Some(part) = permissions::earlier::redirect(conversation, join_id, from, limit) {
                return Ok(ReadAnswer::Part(part));
            }
            let mut page =
                history::read_page(rows, user, conversation, from, limit as usize, encoding)?;
            permissions::earlier::end_at_join(&mut page, join_id, from);
            return Ok(ReadAnswer::Page(Body::HistoryPage(page)));
        }
        Read::Conversation { conversation, read } => {
            let of = Transcript::of_inbox(rows, user, conversation)?;
            return read_conversation(&of, read, encoding).map(ReadAnswer::Page);
        }
        Read::Outline(ref outline) => {
            let of = Transcript::of_inbox(rows, user, outline.conversation)?;
            return threads::outline::complete_page(&of, outline, Space::new(encoding))
                .map(ReadAnswer::Page);
        }
        Read::Evidence {
            ref report,
            ref body,
        } => {
            return Ok(ReadAnswer::Part(moderation::read::add_own_copy(
                rows,
                report.clone(),
                body.clone(),
            )?));
        }
        Read::Search(_) => unreachable!("a search has a lookup of its own"),
        Read::Permissions { app } => {
            let policy = policy::load_policy(rows, app)?;
            return Ok(ReadAnswer::Page(Body::AppPermissions(policy.into())));
        }
        Read::Blocked { ref cursor, limit } => {
            let page = blocks::read::page(rows, user, cursor, limit as usize)?;
            return Ok(ReadAnswer::Page(Body::BlockedPage(page)));
        }
        Read::Account(ref read) => {
            return accounts::read::read(rows, user, read).map(ReadAnswer::Page);
        }
        Read::Unread => return Ok(ReadAnswer::Part(unread::read::count_inbox(rows, user)?)),
        Read::UnreadThreads(query) => {
            let part = threads::unread::find_in_inbox(rows, user, query)?;
            return Ok(ReadAnswer::Part(part));
        }
        Read::FoundThreads(ref found) => {
            let page =
                threads::unread::complete_page(rows, user, found.clone(), Space::new(encoding))?;
            return Ok(ReadAnswer::Page(Body::UnreadThreadsPage(page)));
        }
        Read::Reactions {
            conversation,
            ref query,
        } => {
            let of = Transcript::of_inbox(rows, user, conversation)?;
            if let Some(part) = operations::read::redirect(&of, query)? {
                return Ok(ReadAnswer::Part(part));
            }
            let page = operations::read::list_reactors(&of, query)?;
            return Ok(ReadAnswer::Page(Body::ReactionsPage(page)));
        }
        Read::Selected {
            ref only,
            ref cursor,
            limit,
        } => (&only[..], cursor, limit),
        Read::Conversations { ref cursor, limit } => (&[][..], cursor, limit),
        Read::Ranked { limit } => (&[][..], &Bytes::new(), limit),
    };
    list_conversations(rows, user, only, cursor, limit, encoding, ranker)
}

/// The inbox's share of a page of CONVERSATIONS.
fn list_conversations(
    rows: &impl ReadRows,
    user: UserId,
    only: &[ConversationId],
    cursor: &Bytes,
    limit: u32,
    encoding: Encoding,
    ranker: Option<&ranking::read::Ranker>,
) -> Stepped<ReadAnswer> {
    let measure =
        |it: &frame::Conversation| messages::conversations::conversation_len(encoding, it);
    let mut page = messages::conversations::conversations(
        rows,
        user,
        only,
        cursor,
        limit as usize,
        EVENT_BATCH_BYTES,
        measure,
    )?;
    let mut part = channels::parts::without_channels(rows, user, only, cursor, limit, &mut page)?;
    match (ranker, &mut part) {
        (None, _) => {}
        (Some(ranker), Some(Part::Inbox { page, .. })) => ranker.rank_part(rows, user, page)?,
        (Some(ranker), _) => ranker.rank(rows, user, &mut page)?,
    }
    Ok(part.map_or(
        ReadAnswer::Page(Body::ConversationsPage(page)),
        ReadAnswer::Part,
    ))
}

/// Answers a read at a group's home.
pub(crate) fn read_group(
    rows: &impl ReadRows,
    actor: Actor<'_>,
    group: GroupId,
    read: &GroupRead,
) -> Stepped<ReadAnswer> {
    let action = match read {
        GroupRead::Sanctions { .. } => InGroup::ReadSanctions,
        GroupRead::Members { .. } => InGroup::ReadMembers,
        _ => InGroup::Read,
    };
    let (_, access) = authorize(rows, actor, action, Home::load(rows, group)?)?;
    Ok(ReadAnswer::Page(match *read {
        GroupRead::State => Body::GroupState(groups::read::state(rows, &access)?),
        GroupRead::Members { ref cursor, limit } => Body::MembersPage(groups::read::members(
            rows,
            &access,
            cursor,
            limit as usize,
            EVENT_BATCH_BYTES,
        )?),
        GroupRead::Marks {
            ref cursor, limit, ..
        } => Body::MarksPage(receipts::read::member_marks(
            rows,
            &access,
            cursor,
            limit as usize,
        )?),
        GroupRead::Sanctions {
            ref cursor,
            limit,
            now_ms,
        } => Body::SanctionsPage(moderation::read::sanctions(
            rows,
            &access,
            cursor,
            limit as usize,
            now_ms,
        )?),
        GroupRead::Conversation { read, encoding } => {
            let of = Transcript::of_group(rows, &access, actor.user);
            let page = read_conversation(&of, read, encoding)?;
            let is_encrypted = access.row.is_encrypted();
            if !actor.is_server
                && of.can_ask_inbox()?
                && (is_encrypted || threads::outline::lacks_message(&of, &page)?)
            {
                let outline = threads::outline::reduce_page(&of, page, is_encrypted)?;
                return Ok(ReadAnswer::Part(Part::AskInbox(Box::new(outline))));
            }
            page
        }
        GroupRead::Search { .. } => unreachable!("a search has a lookup of its own"),
        GroupRead::Reactions(ref query) => {
            let of = Transcript::of_group(rows, &access, actor.user);
            Body::ReactionsPage(operations::read::list_reactors(&of, query)?)
        }
        GroupRead::MlsDevices => Body::MlsDevicesPage(mls::read::devices(rows, &access)?),
        GroupRead::History {
            from,
            limit,
            encoding,
        } => {
            let measure = |event: &frame::Event| codec::event_len(encoding, event);
            let page = Page::new(group, limit, &measure);
            Body::HistoryPage(if access.row.channel || !access.member.sees_earlier {
                channels::read::history(rows, access, actor.user, from, page)?
            } else {
                permissions::earlier::history(rows, &access, actor.user, from, page)?
            })
        }
    }))
}

fn read_conversation(
    of: &Transcript<'_, impl ReadRows>,
    read: ConversationRead,
    encoding: Encoding,
) -> Stepped<Body> {
    let space = Space::new(encoding);
    Ok(match read {
        ConversationRead::Threads {
            before,
            after,
            limit,
        } => Body::ThreadsPage(threads::read::list(
            of,
            before,
            after,
            limit as usize,
            space,
        )?),
        ConversationRead::Thread { root, from, limit } => Body::ThreadPage(Box::new(
            threads::read::page(of, root, from, limit as usize, space)?,
        )),
        ConversationRead::Pins { before } => Body::PinsPage(pins::read::page(of, before, space)?),
    })
}

/// Answers this shard's part of a read that several shards answer.
pub(crate) fn read_part(
    rows: &impl ReadRows,
    actor: Actor<'_>,
    read: &PartRead,
) -> Result<Part, Unreadable> {
    Ok(match read {
        PartRead::Search(_) => unreachable!("a search has a lookup of its own"),
        PartRead::Profiles(users) => {
            Part::Profiles(accounts::read::profiles(rows, actor.app, users)?)
        }
        PartRead::Channels(list) => Part::Channels(channels::read::list(rows, actor, list)?),
        PartRead::Unread(channels) => {
            Part::Unread(unread::read::count_channels(rows, actor, channels)?)
        }
        PartRead::Threads(query) => {
            Part::Threads(threads::unread::find_in_groups(rows, actor, *query)?)
        }
    })
}

/// Answers a query at the time `now_ms`.
pub(crate) fn query(store: &impl ReadRows, query: Query, now_ms: u64) -> Result<Reply, Unreadable> {
    match query {
        Query::ApiKeys(id) => queues::read::api_keys(store, id),
        Query::Backups { with_progress } => backup::query(store, with_progress),
        Query::Endpoints => queues::read::endpoints(store),
        Query::Media(query) => media::read::query(store, query, now_ms).map(Reply::Media),
        Query::Erasure(query) => {
            erasure::read::query(store, query).map(|found| Reply::Erasure(Box::new(found)))
        }
        Query::Models => ranking::read::models(store),
        Query::NextPolicy { from } => {
            Ok(policy::next_policy(store, from)?.map_or(Reply::Done, Reply::Policy))
        }
        Query::Policy { app } => policy::load_policy(store, app).map(Reply::Policy),
        Query::Reports { app, from, limit } => {
            moderation::read::reports(store, app, from, limit as usize).map(Reply::Reports)
        }
        Query::Directory {
            app,
            list,
            below,
            limit,
        } => directory::read::page(store, app, list, below, limit as usize).map(Reply::Directory),
        Query::Reactions {
            group,
            msg_id,
            after,
        } => operations::read::list_reactions(store, group, msg_id, after).map(Reply::Reactions),
        Query::Unlisted => directory::read::unlisted(store).map(Reply::Unlisted),
        Query::Badge { user } => native_push::read::badge(store, user).map(Reply::Count),
        Query::Settings => Ok(Reply::Settings(Box::new(
            settings::current(store)?.unwrap_or_default(),
        ))),
        Query::Queues => queues::read::queues(store),
        Query::DeadLetters {
            queue,
            after,
            limit,
        } => queues::read::dead_letters(store, queue, after, limit).map(Reply::Batch),
        Query::Due { queue, limit } => {
            queues::read::due(store, queue, limit, now_ms).map(Reply::Batch)
        }
        Query::UnclaimedTokens => queues::read::unclaimed_tokens(store).map(Reply::UnclaimedTokens),
    }
}
