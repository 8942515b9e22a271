//! The steps that change an app's policy and a group's permissions, join open groups and act on earlier
//! history, and the rules that predict what the permissions allow in the other steps.

use chat_proto::frame::{Allowed, GroupPermissions};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::permissions::{PolicyChange, home_of};
use chatd_core::schema::rows::policy::Right;
use chatd_core::schema::settings::subscription::Subscription;

use super::{
    super::reference::{Group, Message, Operation, Secret},
    *,
};
use crate::world::driven::all;

const NOT_ALLOWED: Expected = Expected::Denied(Code::NotAllowed);
/// The pause of slow mode outlasts every run.
const SLOW_MODE_SECONDS: u32 = 86_400;

/// The permissions of a new group.
pub(in super::super) const DEFAULTS: GroupPermissions = GroupPermissions {
    post: Allowed::Members as i32,
    add: Allowed::Admins as i32,
    remove: Allowed::Admins as i32,
    rename: Allowed::Admins as i32,
    manage: Allowed::Owners as i32,
    open: Some(false),
    earlier_history: Some(false),
    slow_mode_seconds: Some(0),
    pin: Allowed::Admins as i32,
    moderate: 0,
};

impl Group {
    /// The answer to a member's request that needs a role. The model has no admins.
    pub(in super::super) fn expects(&self, who: Who, allowed: Allowed) -> Expected {
        match allowed {
            Allowed::Members => Expected::Accepted,
            Allowed::Admins | Allowed::Owners if self.owners.contains(&who) => Expected::Accepted,
            _ => NOT_ALLOWED,
        }
    }

    /// The answer to a sanction, or to the deletion of another's message.
    pub(in super::super) fn expects_moderation(&self, who: Who) -> Expected {
        self.expects(who, self.permissions.moderate().max(Allowed::Admins))
    }

    /// The permissions in a GROUP_STATE.
    pub(in super::super) fn shown_permissions(&self) -> Option<GroupPermissions> {
        (self.permissions != DEFAULTS).then_some(self.permissions)
    }
}

impl Model {
    fn has_right(&self, who: Who, right: Right) -> bool {
        let denied = self.denied.get(self.accounts[who].app);
        denied.is_none_or(|bits| bits & right.bit() == 0)
    }

    /// The answer to a request that needs a right, given the answer that it gets with that right.
    pub(super) fn with_right(&self, who: Who, right: Right, expected: Expected) -> Expected {
        match expected {
            _ if self.has_right(who, right) => expected,
            Expected::Accepted => NOT_ALLOWED,
            _ => Expected::Refused,
        }
    }

    /// The answer to a device's SEND, given the answer that the server API gets.
    pub(super) fn expects_send(&self, from: Who, place: Place, expected: Expected) -> Expected {
        match place {
            Place::Direct(to) if from == to || self.has_right(from, Right::StartDirect) => expected,
            Place::Direct(to) if expected == Expected::Accepted => self.expects_direct(from, to),
            Place::Direct(_) => Expected::Refused,
            Place::Group(at) if expected == Expected::Accepted => self.expects_post(from, at),
            Place::Group(_) => expected,
        }
    }

    /// Only an existing conversation takes a message. A new account inherits none.
    fn expects_direct(&self, from: Who, to: Who) -> Expected {
        let ways = [(from, Place::Direct(to)), (to, Place::Direct(from))];
        let is_between = |it: &&Message| ways.contains(&(it.author, it.place));
        let mut between = self.messages.iter().filter(is_between).peekable();
        let is_kept =
            |it: &Message| !it.may_be_missing && (it.author == to || it.copies.contains_key(&to));
        if between.peek().is_none() {
            NOT_ALLOWED
        } else if self.opened.contains(&(from, to)) || between.any(is_kept) {
            Expected::Accepted
        } else {
            Expected::Either
        }
    }

    fn expects_post(&self, from: Who, at: usize) -> Expected {
        let group = &self.groups[at];
        let by_role = group.expects(from, group.permissions.post());
        let is_own = |it: &Message| {
            it.place == Place::Group(at) && self.accounts[it.author].id == self.accounts[from].id
        };
        if by_role != Expected::Accepted || !group.is_slow_for(from) {
            by_role
        } else if group.paused.contains(&from) && !self.has_expired {
            Expected::Denied(Code::SlowMode)
        } else if self.messages.iter().any(is_own)
            || group
                .paused
                .iter()
                .any(|it| self.accounts[*it].id == self.accounts[from].id)
        {
            // The last message is from the backend or from before slow mode, or its time has expired.
            Expected::Either
        } else {
            Expected::Accepted
        }
    }

    /// The answer to a reaction that is a text, given the answer to an emoji. The model's hooks take no such text.
    pub(super) fn expects_text_reaction(
        &self,
        from: Who,
        place: Place,
        expected: Expected,
    ) -> Expected {
        let by_group = match place {
            Place::Group(at) => self.expects_post(from, at),
            Place::Direct(_) => Expected::Accepted,
        };
        let expected = match (by_group, expected) {
            (_, Expected::Accepted) => by_group,
            (Expected::Accepted, _) | (Expected::Either, Expected::Either) => expected,
            _ if expected == Expected::NotFound => expected,
            _ => Expected::Refused,
        };
        moderation::refused_if(
            self.hooked.contains(self.accounts[from].app),
            Code::Rejected,
            expected,
        )
    }

    /// Records what an accepted message means for the next one.
    pub(super) fn note_send(&mut self, from: Who, place: Place, by_api: bool) {
        match place {
            Place::Direct(to) if by_api && !self.has_right(from, Right::StartDirect) => {
                self.opened.insert((from, to));
            }
            Place::Group(at) if !by_api && self.groups[at].is_slow_for(from) => {
                self.groups[at].paused.insert(from);
            }
            _ => {}
        }
    }
}

impl Play<'_> {
    /// Changes some rights of an app as the server API does, and asks every user for the result.
    pub(super) async fn change_policy(&mut self) -> Option<()> {
        let who = self.account(|_, _| true)?;
        let (name, cluster) = (self.model.accounts[who].app, self.cluster);
        let app = Subscription::hash_of(name);
        let (allow, deny) = (self.chance.below(128) as u32, self.chance.below(128) as u32);
        let deny = deny & !allow | deny & Right::StartDirect.bit();
        let allow = allow & !deny;
        self.note(format!("{name} allows {allow:07b} and denies {deny:07b}"));
        let version = |reply| match reply {
            Ok(Reply::Policy(policy)) => policy.version,
            other => panic!("{other:?}"),
        };
        let change = Call::Policy(PolicyChange {
            app,
            allow,
            deny,
            ..PolicyChange::default()
        });
        let newest = version(cluster.service_at_home(home_of(app), change).await);
        let await_policy = async |shard| {
            let check = async || {
                let reply = cluster
                    .service(shard, Call::Read(Query::Policy { app }))
                    .await;
                (version(reply) >= newest)
                    .then_some(())
                    .ok_or_else(|| format!("model: shard {shard} never gets the policy"))
            };
            cluster.until(20, check).await;
        };
        cluster.everywhere(await_policy).await;
        let denied = self.model.denied.entry(name).or_default();
        *denied = *denied & !allow | deny;
        let explicit = self.model.explicit.entry(name).or_default();
        *explicit |= allow | deny;
        let chain = [
            Right::StartDirect,
            Right::CreateGroups,
            Right::CreateChannels,
        ]
        .map(Right::bit);
        for pair in chain.windows(2).filter(|it| *explicit & it[1] == 0) {
            *denied = *denied & !pair[1] | (u32::from(*denied & pair[0] != 0) * pair[1]);
        }
        let model = &self.model;
        all(model.active().map(async |who| {
            let has = |right| model.has_right(who, right);
            let owed = Body::AppPermissions(frame::AppPermissions {
                start_direct: has(Right::StartDirect),
                create_groups: has(Right::CreateGroups),
                create_channels: has(Right::CreateChannels),
                upload: has(Right::Upload),
                set_display_name: has(Right::SetDisplayName),
                set_avatar_url: has(Right::SetAvatarUrl),
                set_custom: has(Right::SetCustom),
            });
            let request = Body::Permissions(frame::PermissionsGet {});
            let answer = cluster.ask((who, DESK), request).await;
            assert_eq!(answer, Ok(owed), "model: the permissions of u{who}");
        }))
        .await;
        Some(())
    }

    /// The owner, and after the upgrade sometimes any member.
    pub(super) fn owner_or_member(&mut self, at: usize, owner: Who) -> Option<Who> {
        let is_any = self.tries_anything();
        self.account(|model, it| {
            it == owner || is_any && model.groups[at].members.contains_key(&it)
        })
    }

    /// A change of some fields, and the permissions that result from it.
    fn new_permissions(&mut self, at: usize) -> (GroupPermissions, GroupPermissions) {
        use Allowed::{Admins, Backend, Members, Owners, Unspecified};
        let (group, chance) = (&self.model.groups[at], &mut self.chance);
        let (mut change, mut new) = (GroupPermissions::default(), group.permissions);
        let any = [
            Unspecified,
            Members,
            Members,
            Members,
            Admins,
            Owners,
            Backend,
        ];
        let managers = [Unspecified, Unspecified, Owners, Owners, Backend];
        for (asked, result, among) in [
            (&mut change.post, &mut new.post, &any[..]),
            (&mut change.add, &mut new.add, &any),
            (&mut change.remove, &mut new.remove, &any),
            (&mut change.pin, &mut new.pin, &any),
            (&mut change.manage, &mut new.manage, &managers),
            (&mut change.moderate, &mut new.moderate, &managers),
        ] {
            *asked = chance.pick(among).into();
            if *asked != 0 {
                *result = *asked;
            }
        }
        let flags = [
            None,
            Some(false),
            Some(true),
            Some(true),
            Some(true),
            Some(true),
        ];
        if !group.is_encrypted() || chance.permille(300) {
            (change.open, change.earlier_history) = (chance.pick(&flags), chance.pick(&flags));
        }
        change.slow_mode_seconds = chance.pick(&[None, Some(0), Some(SLOW_MODE_SECONDS)]);
        // A clock that jumps far ends the pause.
        if self.cluster.world().scenario.has(Fault::FarClockJump) {
            change.slow_mode_seconds = None;
        }
        new.open = change.open.or(new.open);
        new.earlier_history = change.earlier_history.or(new.earlier_history);
        new.slow_mode_seconds = change.slow_mode_seconds.or(new.slow_mode_seconds);
        (change, new)
    }

    pub(super) async fn configure_group(&mut self) -> Option<()> {
        let (at, owner) = self.managed_group()?;
        if self.model.groups[at].is_encrypted() && self.chance.permille(500) {
            return None;
        }
        let (actor, by_api) = (self.owner_or_member(at, owner)?, self.chance.permille(300));
        let ((change, new), group) = (self.new_permissions(at), &self.model.groups[at]);
        self.note(format!(
            "u{actor} gives g{at} {change:?}, by the server API: {by_api}"
        ));
        let roles = [
            change.post(),
            change.add(),
            change.remove(),
            change.pin(),
            change.moderate(),
        ];
        let manages = group.expects(actor, group.permissions.manage()) == Expected::Accepted
            && change.manage() != Allowed::Backend
            && group
                .reserved
                .iter()
                .all(|it| matches!(roles[*it], Allowed::Unspecified | Allowed::Backend));
        let expected = if !by_api && !manages {
            NOT_ALLOWED
        } else if group.is_encrypted() && (change.open() || change.earlier_history()) {
            Expected::Denied(Code::Unsupported)
        } else {
            Expected::Accepted
        };
        let request = Body::GroupConfigure(frame::GroupConfigure {
            op_id: self.cluster.id(),
            group: group.id,
            permissions: Some(change),
        });
        let answer = if by_api {
            let answer = self.cluster.act(group.app, "@server", request).await;
            self.judge(answer.map_err(|it| it.code), expected)
        } else {
            self.request(actor, request, expected).await
        };
        if answer.is_some() {
            let group = &mut self.model.groups[at];
            group.permissions = new;
            for (at, role) in roles.into_iter().enumerate().filter(|_| by_api) {
                match role {
                    Allowed::Unspecified => {}
                    Allowed::Backend => drop(group.reserved.insert(at)),
                    _ => drop(group.reserved.remove(&at)),
                }
            }
        }
        Some(())
    }

    /// Mostly joins an open group of the own app that has messages. No block keeps a user out.
    pub(super) async fn join_group(&mut self) -> Option<()> {
        let shares = |it: &&Group| {
            !it.is_deleted && it.permissions.open() && it.permissions.earlier_history()
        };
        let sharing: Vec<_> = self
            .model
            .newest_groups()
            .filter(shares)
            .map(|it| it.id)
            .collect();
        let at = match self.pick(sharing).filter(|_| self.chance.permille(600)) {
            Some(id) => self.model.group_of(id)?,
            None => self.any_group(),
        };
        let is_any = self.chance.permille(60);
        let is_here = |it: &Message| it.place == Place::Group(at);
        let has_history = self.model.messages.iter().any(is_here);
        let who = self.account(|model, it| {
            let group = &model.groups[at];
            let is_new = group.app == model.accounts[it].app && !group.members.contains_key(&it);
            !group.members.is_empty()
                && (is_any || is_new && group.permissions.open() && has_history)
        })?;
        let group = &self.model.groups[at];
        let expected = if group.app != self.model.accounts[who].app {
            Expected::NotFound
        } else if group.permissions.open() || group.members.contains_key(&who) {
            Expected::Accepted
        } else {
            NOT_ALLOWED
        };
        let is_banned = self.model.has(who, Sanction::Ban(at));
        let expected = moderation::refused_if(is_banned, Code::Banned, expected);
        let expected = match group.removed.get(&self.model.accounts[who].id) {
            Some(step) if *step > self.model.last_old_step => {
                moderation::refused_if(true, Code::NotAllowed, expected)
            }
            // The group's home may have been finalized before the others.
            Some(_) if expected == Expected::Accepted => Expected::Either,
            _ => expected,
        };
        // An external id names a group of the user's own app.
        let by_name = group.app == self.model.accounts[who].app;
        let external_id = if by_name && self.chance.permille(700) {
            group.external_id
        } else {
            ""
        };
        self.note(format!("u{who} joins g{at} {external_id}"));
        let join = Body::GroupJoin(frame::GroupJoin {
            op_id: self.cluster.id(),
            group: if external_id.is_empty() { group.id } else { 0 },
            external_id: external_id.into(),
        });
        if self.request(who, join, expected).await.is_some() {
            self.model.join(at, who, None);
        }
        Some(())
    }

    /// The author or a later member operates on a message from before that member's join.
    pub(super) async fn change_earlier(&mut self) -> Option<()> {
        let messages = self.model.messages.iter().enumerate();
        let readable = messages.flat_map(|(at, message)| {
            let readers = message
                .earlier
                .iter()
                .filter(|it| message.in_log(**it).is_some());
            readers.map(move |who| (at, *who))
        });
        let (at, reader) = self.pick(readable.collect::<Vec<_>>())?;
        let author = self.model.messages[at].author;
        let (actor, operation) = match self.chance.below(7) {
            0 => (reader, Operation::Hide),
            1 => (self.chance.pick(&[reader, author]), Operation::Delete),
            2 | 3 => (reader, self.reaction(reader, at)),
            _ => (author, Operation::Edit(self.model.marker(Secret::Text(at)))),
        };
        let actor = Some(actor).filter(|it| self.model.is_active(*it))?;
        self.operate(actor, at, operation).await
    }
}
