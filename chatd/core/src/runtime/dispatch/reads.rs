//! Passes each read and each query to its feature.

use bytes::Bytes;
use chat_proto::{
    codec::{self, Encoding},
    frame::{self, Body},
    ids::{ConversationId, GroupId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use crate::access::{Actor, Home, InGroup, UseInbox, authorize};
use crate::features::{
    accounts, app_move, blocks, channels, directory, erasure, groups, media, messages, mls,
    moderation, native_push, operations, permissions, pins, queues, ranking, receipts, threads,
    unread,
};
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::page::{Page, Space};
use crate::rpc::parts::{Part, PartRead};
use crate::rpc::request::reads::{ConversationRead, GroupRead, Read};
use crate::rpc::service::{Query, Reply};
use crate::schema::rows::group::load_join_id;
use crate::schema::rows::queue::MAX_BATCH;
use crate::schema::rows::{policy, settings};
use crate::schema::view::Stepped;
use crate::shard::backup;
use crate::shard::conversation::history;
use crate::shard::conversation::transcript::Transcript;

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
        Read::UnreadCounts { limit } => {
            let part = unread::read::list_counts(rows, user, limit as usize)?;
            return Ok(ReadAnswer::Part(part));
        }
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
        Read::Channels { ref cursor, limit } => {
            let head = history::read_head(rows, user.key())?;
            let mut page = frame::ConversationsPage {
                inbox_head: head.seq,
                marks_version: head.marks_version,
                ..Default::default()
            };
            let part =
                channels::parts::without_channels(rows, user, &[], cursor, limit, &mut page)?;
            let whole = ReadAnswer::Page(Body::ConversationsPage(page));
            return Ok(part.map_or(whole, ReadAnswer::Part));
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
        GroupRead::Log { from, limit } => {
            let page = Page::new(group, limit, &|event| {
                codec::event_len(Encoding::Proto, event)
            });
            Body::HistoryPage(crate::features::support::read::log(
                rows, actor, &access, from, page,
            )?)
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
        Query::Move { app, export } => {
            app_move::read::state(store, app, export).map(|it| Reply::Move(Box::new(it)))
        }
        Query::Endpoints => queues::read::endpoints(store),
        Query::Media(query) => media::read::query(store, query, now_ms).map(Reply::Media),
        Query::Erasure(query) => {
            erasure::read::query(store, query).map(|found| Reply::Erasure(Box::new(found)))
        }
        Query::Models => ranking::read::models(store),
        Query::NextPolicy { from } => Ok(policy::next_policies(store, from, 1)?
            .pop()
            .map_or(Reply::Done, Reply::Policy)),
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
        Query::ExpiredBefore => {
            crate::shard::compaction::expired_before_ms(store).map(Reply::Count)
        }
        Query::NeedsSweep { expired_ms } => {
            media::read::needs_sweep(store, expired_ms).map(|it| Reply::Count(it.into()))
        }
        Query::FileScan { rows } => Ok(media::scan::page(store, rows as usize)?
            .map_or(Reply::Done, |it| Reply::Scanned(it.into()))),
        Query::Support(query) => {
            crate::features::support::read::query(store, query, now_ms).map(Reply::Support)
        }
        Query::EndpointPage { app, page } => queues::read::endpoint_page(store, app, page),
        Query::Policies(page) => {
            let revision = settings::current(store)?.map_or(0, |it| it.policy_changes);
            let policies = if page.known == Some(revision) {
                Vec::new()
            } else {
                policy::next_policies(store, page.from, MAX_BATCH)?
            };
            Ok(Reply::Policies { revision, policies })
        }
        Query::Apps { from } => directory::read::apps(store, from),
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
