//! Builds the requests that the server API makes on behalf of a user. They pass the same validation as a
//! client's frames and become the same commands, so clients see ordinary events.

use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{ConversationId, MsgId, UserId},
    limits::Limits,
};

use crate::base::level::{Feature, Level};
use crate::features::{groups, messages, operations, search, threads};
use crate::replication::placement::map::ShardMap;
use crate::replication::router;
use crate::rpc::request::{ConversationRead, Request, ToShard, operation};
use crate::rpc::session::{Identity, Origin};
use crate::schema::command::groups::{GroupData, GroupOp};
use crate::session::search_pager::Pager;
use crate::session::vouching::Vouching;

/// A user for whom the server acts.
#[derive(Debug)]
pub struct Actor<'a> {
    identity: Identity,
    limits: &'a Limits,
    map: &'a ShardMap,
    level: Level,
}

impl<'a> Actor<'a> {
    /// The user with this name, which has passed `check_name`. `level` is that of the node.
    #[must_use]
    pub fn new(app: &str, name: &str, limits: &'a Limits, map: &'a ShardMap, level: Level) -> Self {
        let identity = Identity::of(app, name);
        Self {
            identity,
            limits,
            map,
            level,
        }
    }

    /// The request for a SEND, whose `after` must be 0 or an id that the server has assigned. No permission
    /// applies to it.
    pub fn send(
        &self,
        send: frame::Send,
        origin: Origin,
        salt: [u8; 16],
    ) -> Result<ToShard, Refusal> {
        let vouching = Vouching::of(MsgId(send.after));
        let checked = messages::request::check_send(send, &self.identity, self.limits, &vouching)?;
        let shard = router::of_conversation(self.map, checked.to);
        let salt = (!self.level.has(Feature::ShortBodies)).then_some(salt);
        let mut request =
            messages::request::build_send(checked, &self.identity, None, origin, salt);
        if let Request::Send { send, .. } = &mut request {
            send.by_server = self.level.has(Feature::Permissions);
        }
        Ok(ToShard::new(self.map, shard, request))
    }

    /// The request for an EDIT, a DELETE, a REACT or a PIN, which needs [`Feature::Moderation`]. An edit must be in the name of
    /// the message's author.
    pub fn operation(&self, frame: Body, origin: Origin) -> Result<ToShard, Refusal> {
        let (conversation, operation) = operations::request::operation(frame);
        let (_, mut op, body) = operations::request::build(
            conversation,
            &operation,
            &self.identity,
            self.limits,
            None,
        )?;
        op.by_server = true;
        op.action.withdraws = op.action.verb() == crate::schema::rows::action::Verb::Unreact
            && operations::request::is_text(&op.action.emoji)
            && self.level.has(Feature::Backend);
        let shard = operation::route(self.map, &op);
        let op = Box::new(op);
        let request = Request::Operation { origin, op, body };
        Ok(ToShard::new(self.map, shard, request))
    }

    /// The actor of whom only the id is known. Its events have no sender's name.
    #[must_use]
    pub fn with_id(mut self, user: UserId) -> Self {
        (self.identity.user, self.identity.name) = (user, String::new());
        self
    }

    /// The request that takes the place of this actor's operation if that is not found.
    #[must_use]
    pub fn build_fallback(&self, first: &ToShard) -> Option<ToShard> {
        operation::build_fallback(self.map, self.level, &first.request)
    }

    /// Begins a page of SEARCH in all logs, which needs [`Feature::MergedSearch`].
    pub fn begin_search(&self, search: frame::Search) -> Result<Pager, Refusal> {
        Pager::new(search, self.limits, Encoding::Proto)
    }

    /// Plans the next round of that page, and returns what builds its request. Returns `None` if the page is complete.
    pub fn plan_round(&self, pager: &mut Pager) -> Option<impl Fn(Origin) -> ToShard> {
        let has_round = pager.plan(self.map, &self.identity);
        has_round.then_some(move |origin| pager.request(self.map, &self.identity, origin))
    }

    /// The request for a page of SEARCH in one log, which needs [`Feature::Search`].
    pub fn search(&self, search: &frame::Search, origin: Origin) -> Result<ToShard, Refusal> {
        let search = search::request::check(search, self.limits)?;
        Ok(search::request::route(
            search,
            self.map,
            origin,
            &self.identity,
            Encoding::Proto,
        ))
    }

    /// The request that reads a conversation's threads or pins.
    #[must_use]
    pub fn read(
        &self,
        conversation: ConversationId,
        read: ConversationRead,
        origin: Origin,
    ) -> ToShard {
        ToShard::read_conversation(
            self.map,
            origin,
            &self.identity,
            conversation,
            Encoding::Proto,
            read,
        )
    }

    /// The request for THREAD_MARK, which needs [`Feature::Threads`].
    pub fn mark_thread(&self, mark: frame::ThreadMark, origin: Origin) -> Result<ToShard, Refusal> {
        threads::request::marking(mark, self.map, origin, &self.identity)
    }

    /// The request that deletes a group and removes some of its members. The group takes no other change
    /// afterwards, and is gone with its last member.
    pub fn delete_group(
        &self,
        remove: &frame::GroupRemove,
        origin: Origin,
        salt: [u8; 16],
    ) -> Result<ToShard, Refusal> {
        let op = groups::request::deletion(remove, &self.identity)?;
        self.to_home(op, origin, salt)
    }

    /// Like `delete_group`, for a later step. It gets NOT_FOUND from a new group with the same id, and needs
    /// [`Feature::KeyedDeletion`].
    pub fn continue_deletion(
        &self,
        remove: &frame::GroupRemove,
        origin: Origin,
        salt: [u8; 16],
    ) -> Result<ToShard, Refusal> {
        let mut op = groups::request::deletion(remove, &self.identity)?;
        op.continues_deletion = true;
        self.to_home(op, origin, salt)
    }

    /// The request for a group frame. It needs no membership and has the rights of an owner.
    pub fn group_op(
        &self,
        frame: Body,
        origin: Origin,
        salt: [u8; 16],
    ) -> Result<ToShard, Refusal> {
        let op = groups::request::group_op(frame, &self.identity, self.limits)?;
        self.to_home(op, origin, salt)
    }

    /// Like `group_op`, for a change that an erasure makes. It does not end the import of its group.
    pub fn erasure_op(
        &self,
        frame: Body,
        origin: Origin,
        salt: [u8; 16],
    ) -> Result<ToShard, Refusal> {
        let mut op = groups::request::group_op(frame, &self.identity, self.limits)?;
        op.follows_import = self.level.has(Feature::Backend);
        self.to_home(op, origin, salt)
    }

    /// Like `group_op`, together with the group's own id or custom data, which need [`Feature::Directory`].
    pub fn group_op_with(
        &self,
        frame: Body,
        data: GroupData,
        origin: Origin,
        salt: [u8; 16],
    ) -> Result<ToShard, Refusal> {
        let op = groups::request::group_op(frame, &self.identity, self.limits)?;
        self.to_home(groups::data::with_data(op, data)?, origin, salt)
    }

    fn to_home(&self, mut op: GroupOp, origin: Origin, salt: [u8; 16]) -> Result<ToShard, Refusal> {
        if matches!(op.feature(), Some(it @ (Feature::PublicTexts | Feature::Extras)) if !self.level.has(it))
        {
            let early = "`avatar_url`, `moderate` and `delete_earlier_names` need feature level 5: upgrade all nodes, then run `chatctl cluster finalize`";
            return Err(Refusal::new(Code::Unsupported, early));
        }
        op.by_server = true;
        let shard = router::of_conversation(self.map, ConversationId(op.group));
        let body = groups::request::group_body(&op, salt);
        let op = Box::new(op);
        let request = Request::GroupOp { origin, op, body };
        Ok(ToShard::new(self.map, shard, request))
    }
}
