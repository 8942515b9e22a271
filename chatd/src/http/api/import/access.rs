//! Gives an imported group the members, roles and permissions that it has in its source.

use axum::{Json, body::Bytes};
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body, Role},
    ids::{ConversationId, GroupId, MsgId, UserId},
};
use chatd_core::features::import::request::{Stamp, backdated};
use chatd_core::rpc::request::GroupRead;
use chatd_core::schema::command::groups::GroupData;
use chatd_core::schema::rows::permissions::DEFAULTS;

use super::{ImportedGroup, ImportedRange, existing, importer};
use crate::http::api::error::Error;
use crate::http::api::groups::{Group, group_of, read_of};
use crate::http::api::input::{Context, new_op_id};
use crate::shards::caller::unexpected;
use crate::workers::app_json::Content;
use crate::workers::erasure::SERVER_NAME;

/// The members that one read returns.
const PAGE: u32 = 1_000;

/// The import of one group. Its changes get ids from `past` on.
pub(super) struct GroupImport<'a> {
    pub(super) context: &'a Context,
    pub(super) source: ImportedGroup,
    pub(super) create: frame::GroupCreate,
    pub(super) data: GroupData,
    pub(super) past: MsgId,
    /// The last id of the time at which the source was exported.
    pub(super) as_of: Option<MsgId>,
}

impl GroupImport<'_> {
    pub(super) async fn run(&self) -> Result<Json<Group>, Error> {
        let mut state = self.find_or_create().await?;
        let mut changes = Vec::new();
        let mut gives_more = false;
        if let Some(range) = self.source.replace.as_ref().filter(|_| state.duplicate) {
            let members = self.read_members(state.group, range).await?;
            (changes, gives_more) = self.plan_replacement(&state, &members);
        }
        if state.duplicate && self.is_outdated(state.group).await? {
            if gives_more {
                return Err(refuse_wider_group());
            }
            return group_of(Body::GroupState(state));
        }
        let batches = self.source.members.chunks(self.batch_size());
        changes.extend(batches.map(|names| add_members(state.group, names.to_vec())));
        for name in &self.source.admins {
            changes.push(self.set_role(state.group, name));
        }
        for change in changes {
            let is_role = matches!(change, Body::GroupRole(_));
            match self.submit(SERVER_NAME, change, GroupData::default()).await {
                Ok(changed) => state = changed,
                // An erased user was not added, and so takes no role.
                Err(it) if it.code == Code::NotFound && is_role => {}
                // A group that is in use takes no change from the past, and no further message.
                Err(it) if matches!(it.code, Code::Conflict | Code::LastOwner) && gives_more => {
                    return Err(refuse_wider_group());
                }
                Err(it) if it.code == Code::Conflict => break,
                // The source's owner has left or was erased, so the current one stays.
                Err(it) if it.code == Code::LastOwner => {}
                Err(it) => return Err(it.into()),
            }
        }
        group_of(Body::GroupState(state))
    }

    /// Finds an existing group by its creator or its time of creation. A group that matches neither belongs to another source.
    async fn find_or_create(&self) -> Result<frame::GroupState, Refusal> {
        let context = self.context;
        let source = &self.source;
        let group = GroupId::of_external(&context.app, &source.external_id).0;
        let create = || Body::GroupCreate(self.create.clone());
        let mut found = self
            .submit(&source.owner, create(), self.data.clone())
            .await;
        if found.as_ref().is_err_and(|it| it.code == Code::Conflict)
            && let Some(state) = self.find_by_creation(group).await?
        {
            return Ok(state);
        }
        for owner in &source.former_owners {
            if !found.as_ref().is_err_and(|it| it.code == Code::Conflict) {
                break;
            }
            // A former owner must not create the group.
            match read_of(context, group, GroupRead::State).await {
                Ok(_) => {}
                Err(it) if it.code == Code::NotFound => break,
                Err(it) => return Err(it),
            }
            found = self.submit(owner, create(), self.data.clone()).await;
        }
        found
    }

    /// The existing group, if it was created at the same time as the source's and shares a member with it.
    async fn find_by_creation(&self, group: u64) -> Result<Option<frame::GroupState>, Refusal> {
        let context = self.context;
        let source = &self.source;
        if !source.match_created_ms
            || !existing::is_created_at(context, group, source.created_ms).await?
        {
            return Ok(None);
        }
        let state = match read_of(context, group, GroupRead::State).await {
            Ok(Body::GroupState(state)) if state.channel == source.channel => state,
            Err(it) if it.code != Code::NotFound => return Err(it),
            _ => return Ok(None),
        };
        let members = self.read_members(group, &ImportedRange::default()).await?;
        let is_named = |name: &String| {
            *name == source.owner
                || source.members.contains(name)
                || source.former_owners.contains(name)
        };
        let is_shared = members.iter().any(|it| is_named(&it.name));
        Ok(is_shared.then_some(frame::GroupState {
            duplicate: true,
            ..state
        }))
    }

    /// Whether the group has an event that is later than the export, whose members may have no right to read it.
    ///
    /// No read returns the time of a group's newest event, so this offers a message with the export's time. It
    /// follows a message that cannot exist, and is never stored. The refusal says whether it also came too late.
    async fn is_outdated(&self, group: u64) -> Result<bool, Error> {
        let Some(as_of) = self.as_of else {
            return Ok(false);
        };
        let stamp = Stamp {
            unix_ms: as_of.unix_ms(),
            ordinal: 0,
            sender: SERVER_NAME,
        };
        let message = frame::Message {
            content: Some(Content::text("?").into_frame()?),
            ..frame::Message::default()
        };
        let mut probe =
            importer(self.context)?.message(stamp, ConversationId(group), "", "", message)?;
        probe.command.msg_id = as_of.0;
        let caller = &self.context.api.caller;
        let map = caller.shards.map();
        let answer = caller
            .request(|origin| Ok(probe.request(i64::MAX, &map, origin)))
            .await;
        match answer {
            Err(it) if it.code == Code::OutOfOrder => Ok(false),
            Err(it) if it.code == Code::Conflict => Ok(true),
            Err(it) => Err(it.into()),
            Ok(_) => Err(unexpected().into()),
        }
    }

    /// The changes that take away what the source lacks, and whether the group gives more access until then.
    fn plan_replacement(
        &self,
        state: &frame::GroupState,
        members: &[frame::Member],
    ) -> (Vec<Body>, bool) {
        let group = state.group;
        let source = &self.source;
        let current = state.permissions.unwrap_or(DEFAULTS);
        let mut wanted = self.create.permissions.unwrap_or_default();
        wanted.open = Some(wanted.open());
        wanted.earlier_history = Some(wanted.earlier_history());
        let mut gives_more = current.open() && !wanted.open()
            || current.earlier_history() && !wanted.earlier_history()
            || current.post < wanted.post
            || current.add < wanted.add;
        // The owner comes before the others, because a group always needs one.
        let mut changes = vec![
            Body::GroupConfigure(frame::GroupConfigure {
                op_id: new_op_id(),
                group,
                permissions: Some(wanted),
            }),
            add_members(group, vec![source.owner.clone()]),
            self.set_role(group, &source.owner),
        ];
        let mut removed = Vec::new();
        for member in members.iter().filter(|it| it.name != source.owner) {
            let is_demoted = member.role() > self.role_of(&member.name);
            // An erasure can have made another member the owner.
            gives_more |= is_demoted && member.role() == Role::Admin;
            if !source.members.contains(&member.name) {
                gives_more |= !wanted.open();
                removed.push(member.user);
            } else if is_demoted {
                changes.push(self.set_role(group, &member.name));
            }
        }
        for batch in removed.chunks(self.batch_size()) {
            changes.push(Body::GroupRemove(frame::GroupRemove {
                op_id: new_op_id(),
                group,
                members: batch.to_vec(),
            }));
        }
        let name = Some(source.name.clone()).filter(|it| *it != state.name);
        let avatar_url = source
            .avatar_url
            .clone()
            .filter(|it| *it != state.avatar_url);
        if name.is_some() || avatar_url.is_some() {
            changes.push(Body::GroupUpdate(frame::GroupUpdate {
                op_id: new_op_id(),
                group,
                name: name.unwrap_or_default(),
                avatar_url,
            }));
        }
        (changes, gives_more)
    }

    /// The current members whose names are in the range. The size of a channel bounds them.
    async fn read_members(
        &self,
        group: u64,
        range: &ImportedRange,
    ) -> Result<Vec<frame::Member>, Refusal> {
        let mut members = Vec::new();
        let mut cursor = Bytes::new();
        loop {
            let read = GroupRead::Members {
                cursor,
                limit: PAGE,
            };
            let Body::MembersPage(page) = read_of(self.context, group, read).await? else {
                return Err(unexpected());
            };
            members.extend(page.members.into_iter().filter(|it| {
                it.name >= range.start && range.end.as_ref().is_none_or(|end| it.name < *end)
            }));
            if !page.more {
                return Ok(members);
            }
            cursor = page.next;
        }
    }

    fn batch_size(&self) -> usize {
        self.context.api.limits.group_members as usize
    }

    fn role_of(&self, name: &str) -> Role {
        if name == self.source.owner {
            Role::Owner
        } else if self.source.admins.iter().any(|it| it == name) {
            Role::Admin
        } else {
            Role::Member
        }
    }

    fn set_role(&self, group: u64, name: &str) -> Body {
        Body::GroupRole(frame::GroupRole {
            op_id: new_op_id(),
            group,
            member: UserId::of(&self.context.app, name).0,
            role: self.role_of(name).into(),
        })
    }

    async fn submit(
        &self,
        actor: &str,
        change: Body,
        data: GroupData,
    ) -> Result<frame::GroupState, Refusal> {
        let caller = &self.context.api.caller;
        let salt = rand::random();
        let map = caller.shards.map();
        let actor = self.context.actor(actor, &map);
        let answer = caller.frame(|origin| {
            let request = actor.group_op_with(change.clone(), data.clone(), origin, salt)?;
            Ok(backdated(request, self.past))
        });
        let Body::GroupState(state) = answer.await? else {
            return Err(unexpected());
        };
        Ok(state)
    }
}

fn refuse_wider_group() -> Error {
    let wider = "the group is in use or is newer than its source, and gives more access than the source: import the newest export, change the group yourself, or use another id";
    Refusal::new(Code::Conflict, wider).into()
}

fn add_members(group: u64, members: Vec<String>) -> Body {
    Body::GroupAdd(frame::GroupAdd {
        op_id: new_op_id(),
        group,
        members,
    })
}
