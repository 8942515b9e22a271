//! The steps that create groups and change their members. MLS data is opaque to the server, so a
//! commit only has to declare the right devices.

use chat_proto::{frame::Role, ids::GroupId};
use chatd_core::schema::rows::policy::Right;

use super::{
    super::reference::{Group, Secret},
    *,
};

/// Every account reads every group after each step, so their number is small.
const MAX_GROUPS: usize = 7;

impl Play<'_> {
    pub(super) fn has_room_for_group(&self) -> bool {
        self.model.newest_groups().count() < MAX_GROUPS
    }

    pub(super) async fn create_any_group(&mut self) -> Option<()> {
        let owner = self
            .account(|_, _| true)
            .filter(|_| self.has_room_for_group())?;
        let kinds = [
            Kind::Group,
            Kind::Channel,
            Kind::Encrypted,
            Kind::EncryptedDirect,
        ];
        let kind = self.chance.pick(&kinds);
        self.create_group(owner, kind).await
    }

    pub(super) async fn create_group(&mut self, owner: Who, kind: Kind) -> Option<()> {
        let (at, peer) = (self.model.groups.len(), self.peer(owner)?);
        let is_direct = kind == Kind::EncryptedDirect;
        let others = BTreeSet::from([peer, if is_direct { peer } else { self.peer(owner)? }]);
        let name_of = |who: Who| self.model.accounts[who].name.to_string();
        let members: Vec<_> = others.iter().copied().map(name_of).collect();
        let (one, other) = (name_of(owner), name_of(peer));
        let named_by = self.model.is_finalized.then_some(owner);
        let name = match is_direct {
            true => format!("{} & {}", (&one).min(&other), (&one).max(&other)),
            false => self.model.marker(Secret::Title(at, named_by)).to_string(),
        };
        self.note(format!("u{owner} creates g{at}, {kind:?}, with {others:?}"));
        let op_id = self.cluster.id();
        let erasures = self.model.count_erasures(owner) + self.model.count_erasures(peer);
        let number = (erasures * GroupId::DIRECT_NUMBERS as usize + at + 1) as u32;
        let create = match kind {
            Kind::Group | Kind::Channel => {
                let channel = kind == Kind::Channel;
                Body::GroupCreate(frame::GroupCreate {
                    op_id,
                    name,
                    members,
                    channel,
                    ..Default::default()
                })
            }
            Kind::Encrypted | Kind::EncryptedDirect => Body::MlsCommit(frame::MlsCommit {
                op_id,
                name,
                add_members: members,
                commit: "commit".into(),
                // Before level 6, a direct chat is an ordinary group. No number is used twice.
                direct: u32::from(is_direct && self.model.is_finalized) * number,
                ..frame::MlsCommit::default()
            }),
        };
        let is_blocked = others.iter().any(|it| self.model.blocks(*it, owner));
        let expected = match create {
            Body::MlsCommit(_) if is_blocked => Expected::Refused,
            _ => Expected::Accepted,
        };
        let right = match kind {
            Kind::Channel => Right::CreateChannels,
            _ => Right::CreateGroups,
        };
        let expected = self.model.with_right(owner, right, expected);
        let expected = self.model.with_app_mute(owner, expected);
        let Some(Body::GroupState(state)) = self.request(owner, create, expected).await else {
            return Some(());
        };
        self.note(format!("  g{at} has the id {}", state.group));
        let app = self.model.accounts[owner].app;
        self.model.groups.push(Group::new(app, &state, kind, owner));
        for who in others.into_iter().chain([owner]) {
            self.model.join(at, who, Some(owner));
        }
        if is_direct {
            let role = frame::GroupRole {
                op_id: self.cluster.id(),
                group: state.group,
                member: self.model.accounts[peer].id,
                role: Role::Owner.into(),
            };
            self.request(owner, Body::GroupRole(role), Expected::Accepted)
                .await;
            self.model.groups[at].owners.insert(peer);
        }
        Some(())
    }

    /// A group whose members may change, with its owner.
    pub(super) fn managed_group(&mut self) -> Option<(usize, Who)> {
        let at = self.any_group();
        let owner = self.account(|model, it| model.groups[at].owners.contains(&it))?;
        (self.model.groups[at].kind != Kind::EncryptedDirect).then_some((at, owner))
    }

    pub(super) async fn add_member(&mut self) -> Option<()> {
        let (at, owner) = self.managed_group()?;
        let who = self.account(|model, it| {
            let group = &model.groups[at];
            group.app == model.accounts[it].app && !group.members.contains_key(&it)
        })?;
        let actor = self.owner_or_member(at, owner)?;
        self.add(at, actor, who).await;
        Some(())
    }

    /// A member or the backend adds an account to a group.
    pub(super) async fn add(&mut self, at: usize, actor: Who, who: Who) {
        let (group, by_api) = (&self.model.groups[at], self.chance.permille(200));
        let add = Body::GroupAdd(frame::GroupAdd {
            op_id: self.cluster.id(),
            group: group.id,
            members: vec![self.model.accounts[who].name.to_string()],
        });
        self.note(format!(
            "u{actor} adds u{who} to g{at}, by the server API: {by_api}"
        ));
        let is_banned = self.model.has(who, Sanction::Ban(at));
        let with_ban = |expected| moderation::refused_if(is_banned, Code::Banned, expected);
        let answer = if by_api {
            let answer = self.cluster.act(group.app, "@server", add).await;
            self.judge(answer.map_err(|it| it.code), with_ban(Expected::Accepted))
        } else {
            let expected = match group.expects(actor, group.permissions.add()) {
                // A blocker is left out silently, which may come before the ban.
                Expected::Accepted if is_banned && self.model.blocks(who, actor) => {
                    Expected::Ignored
                }
                // Without the blocker, the request has no name that a mute could cover.
                expected if self.model.blocks(who, actor) => with_ban(expected),
                expected => self
                    .model
                    .with_mute(actor, Place::Group(at), with_ban(expected)),
            };
            self.request(actor, add, expected).await
        };
        if answer.is_some() {
            self.model.join(at, who, (!by_api).then_some(actor));
        }
    }

    pub(super) async fn remove_member(&mut self) -> Option<()> {
        let (at, owner) = self.managed_group()?;
        let who =
            self.account(|model, it| it != owner && model.groups[at].members.contains_key(&it))?;
        let actor = match self.chance.permille(500) {
            true => who,
            false => self.owner_or_member(at, owner)?,
        };
        self.remove(at, actor, who).await
    }

    pub(super) async fn remove(&mut self, at: usize, actor: Who, who: Who) -> Option<()> {
        let (op_id, group) = (self.cluster.id(), self.model.groups[at].id);
        let members = vec![self.model.accounts[who].id];
        let (request, expected) = if actor == who {
            (
                Body::GroupLeave(frame::GroupLeave { op_id, group }),
                Expected::Accepted,
            )
        } else {
            let (remove, of) = (
                frame::GroupRemove {
                    op_id,
                    group,
                    members,
                },
                &self.model.groups[at],
            );
            (
                Body::GroupRemove(remove),
                of.expects(actor, of.permissions.remove()),
            )
        };
        self.note(format!("u{actor} removes u{who} from g{at}"));
        if self.request(actor, request, expected).await.is_some() {
            self.model.leave(at, who);
            if actor != who {
                let id = self.model.accounts[who].id;
                self.model.groups[at].removed.insert(id, self.model.step);
            }
        }
        Some(())
    }

    /// The epoch of an encrypted group after the commits that it needs, or 0 for any other place. It is
    /// `None` if no member can commit.
    pub(super) async fn epoch(&self, place: Place) -> Option<u64> {
        let group = match place {
            Place::Group(at) if self.model.groups[at].is_encrypted() => &self.model.groups[at],
            _ => return Some(0),
        };
        let members = || {
            group
                .members
                .keys()
                .copied()
                .filter(|it| self.model.is_active(*it))
        };
        loop {
            let request = Body::MlsDevices(frame::MlsDevicesGet { group: group.id });
            let Ok(Body::MlsDevicesPage(page)) =
                self.cluster.ask((members().next()?, DESK), request).await
            else {
                panic!("model: MLS_DEVICES of a member is refused");
            };
            if !page.commit_needed {
                return Some(page.epoch);
            }
            let has_keys =
                |device| page.devices.contains(&device) && !page.to_remove.contains(&device);
            let desk = |who: Who| frame::MlsDevice {
                user: self.model.accounts[who].id,
                device: DESK,
            };
            let mut committer = members().find(|it| has_keys(desk(*it)))?;
            let mut commit = frame::MlsCommit {
                op_id: self.cluster.id(),
                group: group.id,
                epoch: page.epoch,
                commit: "commit".into(),
                added: page.to_add.clone(),
                removed: page.to_remove.clone(),
                ..frame::MlsCommit::default()
            };
            // In every other epoch, a waiting device adds itself with a reset.
            let waiting = members().find(|it| page.to_add.contains(&desk(*it)));
            if let Some(waiting) =
                waiting.filter(|_| self.model.is_finalized && page.epoch % 2 == 0)
            {
                (committer, commit.reset, commit.removed) = (waiting, true, Vec::new());
                commit.added.retain(|it| *it != desk(waiting));
                commit
                    .added
                    .extend(page.devices.iter().filter(|it| has_keys(**it)));
            }
            if !commit.added.is_empty() {
                commit.welcome = "welcome".into();
            }
            self.note(format!(
                "u{committer} commits in {place:?}, with a reset: {}",
                commit.reset
            ));
            self.request(committer, Body::MlsCommit(commit), Expected::Accepted)
                .await;
            self.cluster.settle().await;
        }
    }
}
