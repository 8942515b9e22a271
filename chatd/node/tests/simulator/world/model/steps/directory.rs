//! The steps that create groups under an app's own ids and set their custom data, and the reads of an app's
//! lists. A group that is created again is a new group of the model, with the id of the deleted one.

use chat_proto::{
    error::Refusal,
    frame::{GroupPermissions, target::To},
    ids::MsgId,
    limits::{Limits, PAGE},
};
use chatd_core::features::erasure::procedure::Cluster as _;
use chatd_core::features::import::request::backdated;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::runtime::dispatch::acting::Actor;
use chatd_core::schema::command::groups::GroupData;
use chatd_core::schema::rows::directory::List;
use chatd_core::schema::settings::subscription::Subscription;

use super::{
    super::reference::{Group, Secret},
    *,
};
use crate::world::driven::all;

/// Both apps use these ids.
const EXTERNAL_IDS: [&str; 2] = ["order-1", "order-2"];

impl Group {
    /// Checks the fields of a GROUP_STATE that only the backend sets.
    pub(in super::super) fn check_data(&self, state: &frame::GroupState) {
        let custom = self.custom.map(|it| it.to_string()).unwrap_or_default();
        assert_eq!(
            (state.group, &*state.external_id, &state.custom),
            (self.id, self.external_id, &custom),
            "model: the data of a group"
        );
    }
}

impl Play<'_> {
    /// Changes a group as the server API does, together with its data. `imported` is 0 outside an import.
    async fn act_with(
        &self,
        app: &str,
        name: &str,
        frame: Body,
        data: GroupData,
        imported: MsgId,
    ) -> Result<frame::GroupState, Refusal> {
        let (limits, cluster) = (Limits::default(), self.cluster);
        let map = cluster.map();
        let actor = Actor::new(app, name, &limits, &map, Level::SUPPORTED);
        let request = |origin| actor.group_op_with(frame.clone(), data.clone(), origin, [0; 16]);
        match cluster
            .request(|origin| backdated(request(origin).unwrap(), imported))
            .await?
        {
            ToSession::Answer {
                body: Body::GroupState(state),
                ..
            } => Ok(state),
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn create_external(&mut self) -> Option<()> {
        let owner = self.account(|_, _| true)?;
        let external_id = self.chance.pick(&EXTERNAL_IDS);
        self.ensure(owner, external_id, None).await
    }

    pub(super) async fn import_group(&mut self) -> Option<()> {
        let owner = self.account(|_, _| true)?;
        let (external_id, unix_ms) = (self.chance.pick(&EXTERNAL_IDS), self.old_time());
        self.ensure(owner, external_id, Some(unix_ms)).await
    }

    pub(super) async fn create_again(&mut self) -> Option<()> {
        let is_free = |it: &&Group| it.is_deleted && !it.external_id.is_empty();
        let deleted = self.model.newest_groups().find(is_free)?;
        let (app, external_id) = (deleted.app, deleted.external_id);
        let owner = self.account(|model, it| model.accounts[it].app == app)?;
        self.ensure(owner, external_id, None).await
    }

    /// The backend creates a group unless one has the id. It then often names that one's first or current members.
    /// With `imported_ms`, a new group and its first thread are imported with that time.
    async fn ensure(
        &mut self,
        owner: Who,
        external_id: &'static str,
        imported_ms: Option<u64>,
    ) -> Option<()> {
        let (app, at) = (self.model.accounts[owner].app, self.model.groups.len());
        let has_id = |it: &&Group| (it.app, it.external_id) == (app, external_id);
        let earlier = self.model.groups.iter().rfind(has_id).cloned();
        if earlier.is_none() && !self.has_room_for_group()
            || earlier.is_some() && imported_ms.is_some()
        {
            return None;
        }
        let existing = earlier.filter(|it| !it.is_deleted);
        let mut named = BTreeSet::from([owner, self.peer(owner)?, self.peer(owner)?]);
        let mut kind = self.chance.pick(&[Kind::Group, Kind::Channel]);
        let mut known = Vec::new();
        if let Some(group) = &existing {
            let newest = |it: &Who| self.model.account_of(self.model.accounts[*it].id);
            known.push(group.founders.iter().filter_map(newest).collect());
            known.push(group.members.keys().copied().collect());
            named = known.get(self.chance.index(3)).cloned().unwrap_or(named);
            kind = self.chance.pick(&[group.kind, group.kind, kind]);
        }
        let is_covered = |who: Who| imported_ms.is_some() && self.model.was_erased(who);
        if named
            .iter()
            .any(|it| !self.model.is_active(*it) || is_covered(*it))
        {
            return None;
        }
        let owner = self.pick(named.iter().copied())?;
        let [title, custom] =
            [Secret::Title(at, None), Secret::Custom(at)].map(|it| self.model.marker(it));
        let custom = self.chance.permille(600).then_some(custom);
        let permissions = GroupPermissions {
            open: Some(self.chance.permille(800)),
            earlier_history: Some(self.chance.permille(700)),
            ..permissions::DEFAULTS
        };
        self.note(format!(
            "{app} ensures {external_id}, {kind:?}, of u{owner} with {named:?} and {custom:?}"
        ));
        let name_of = |who: &Who| self.model.accounts[*who].name.to_string();
        let create = Body::GroupCreate(frame::GroupCreate {
            op_id: self.cluster.id(),
            name: title.to_string(),
            members: named.iter().map(name_of).collect(),
            channel: kind == Kind::Channel,
            permissions: Some(permissions),
        });
        let data = GroupData {
            external_id: Some(external_id.into()),
            custom: custom.map(|it| it.to_string()),
            ..GroupData::default()
        };
        let id = imported_ms.map_or(MsgId(0), |it| MsgId::imported(it - 500, 0));
        let answer = self.act_with(app, &name_of(&owner), create, data, id).await;
        let answer = answer.map_err(|it| it.code);
        if let Some(group) = existing {
            let differs = group.kind != kind || !known.contains(&named);
            let expected = moderation::refused_if(differs, Code::Conflict, Expected::Accepted);
            if let Some(state) = self.judge(answer, expected) {
                assert!(state.duplicate, "model: {external_id} is created twice");
                group.check_data(&state);
            }
            return Some(());
        }
        let state = self.judge(answer, Expected::Accepted)?;
        self.note(format!("  g{at} has the id {}", state.group));
        self.model.groups.push(Group {
            permissions,
            external_id,
            custom,
            founders: named.clone(),
            ..Group::new(app, &state, kind, owner)
        });
        self.model.groups[at].check_data(&state);
        for who in named {
            self.model.join(at, who, None);
        }
        self.cluster.settle().await;
        if let Some(unix_ms) = imported_ms {
            return self.import_thread(owner, Place::Group(at), unix_ms).await;
        }
        let to = To::Group(state.group);
        self.send(owner, Place::Group(at), to, Expected::Accepted)
            .await
    }

    pub(super) async fn set_custom(&mut self) -> Option<()> {
        let at = self.any_group();
        let custom = self.model.marker(Secret::Custom(at));
        self.note(format!("g{at} gets the custom data {custom}"));
        let group = &self.model.groups[at];
        let change = Body::GroupConfigure(frame::GroupConfigure {
            op_id: self.cluster.id(),
            group: group.id,
            permissions: None,
        });
        let data = GroupData {
            external_id: None,
            custom: Some(custom.to_string()),
            ..GroupData::default()
        };
        let answer = self
            .act_with(group.app, "@server", change, data, MsgId(0))
            .await;
        let expected = moderation::refused_if(group.is_deleted, Code::NotFound, Expected::Accepted);
        if let Some(state) = self.judge(answer.map_err(|it| it.code), expected) {
            self.model.groups[at].custom = Some(custom);
            self.model.groups[at].check_data(&state);
        }
        Some(())
    }

    pub(super) async fn delete_external(&mut self) -> Option<()> {
        let at = self.any_group();
        if self.model.groups[at].external_id.is_empty() {
            return None;
        }
        self.delete_group(at).await
    }

    /// Lists the users and groups from before the upgrade, as the daemon does in the background.
    pub(super) async fn backfill(&self) {
        let cluster = self.cluster;
        all(cluster.shards().into_iter().map(async |shard| {
            let next = || cluster.service(shard, Call::Read(Query::Unlisted));
            while let Reply::Unlisted(Some(page)) = next().await.unwrap() {
                cluster.service(shard, Call::Backfill(page)).await.unwrap();
            }
        }))
        .await;
    }

    /// The shards list exactly the model's users or groups, each once. An erased user stays until the stage `removed`.
    pub(in super::super) async fn list(&self, app: &str, list: List) {
        let (model, cluster) = (&self.model, self.cluster);
        let query = Query::Directory {
            app: Subscription::hash_of(app),
            list,
            below: None,
            limit: PAGE,
        };
        let of_shard = async |shard| match cluster.service(shard, Call::Read(query)).await {
            Ok(Reply::Directory(part)) if !part.is_incomplete => part.entries,
            other => panic!("model: shard {shard} lists {other:?}"),
        };
        let parts = cluster.everywhere(of_shard).await;
        let mut seen: Vec<_> = parts.iter().flatten().map(|it| it.id).collect();
        let mut owed: Vec<_> = if list == List::Groups {
            let is_listed = |it: &&Group| it.app == app && !it.is_deleted;
            let groups = model.groups.iter().filter(is_listed);
            groups.map(|it| it.id).collect()
        } else if list == List::Users {
            let users = model.active().chain(self.erasure.iter().map(|it| it.0));
            let users = users.map(|it| &model.accounts[it]);
            users.filter(|it| it.app == app).map(|it| it.id).collect()
        } else {
            let is_listed = |who: &Who| {
                let has = |sanction| model.has(*who, sanction);
                model.accounts[*who].app == app
                    && model.account_of(model.accounts[*who].id) == Some(*who)
                    && (has(Sanction::AppMute) || has(Sanction::AppBan))
            };
            let users = (0..model.accounts.len()).filter(is_listed);
            users.map(|it| model.accounts[it].id).collect()
        };
        seen.sort_unstable();
        owed.sort_unstable();
        assert_eq!(seen, owed, "model: the list {list:?} of {app}");
    }
}
