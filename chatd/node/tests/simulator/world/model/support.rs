//! The read paths of support and of operators: a group's log without a member, a delivery, and the list of apps.

use chat_proto::{
    ids::{ConversationId, GroupId, MsgId, UserId},
    limits::PAGE,
};
use chatd_core::features::erasure::procedure::Cluster as _;
use chatd_core::replication::router;
use chatd_core::rpc::page::HistoryFrom;
use chatd_core::rpc::request::GroupRead;
use chatd_core::rpc::service::support::{Stage, SupportQuery};
use chatd_core::rpc::service::{Call, Query, Reply};

use super::{
    reads::{all_pages, body_of},
    reference::Place,
    *,
};
use crate::world::driven::all;

impl Play<'_> {
    /// Reads the groups of both apps with the key of one.
    pub(super) async fn group_logs(&self, app: &'static str) {
        let model = &self.model;
        let of_group = async |group: &reference::Group| {
            let page = async |before| {
                let read = GroupRead::Log {
                    from: HistoryFrom::Before(MsgId(before)),
                    limit: PAGE,
                };
                body_of(self.api_read_group(app, 0, GroupId(group.id), read).await)
            };
            let events = all_pages(page).await;
            let place = model.group_of(group.id).map(Place::Group);
            for it in model.messages.iter().filter(|it| Some(it.place) == place) {
                let is_owed = group.app == app
                    && it.step > model.last_old_step
                    && it.latest.is_some()
                    && !it.may_be_missing
                    && !it.has_expired_at_home;
                assert!(
                    !is_owed || events.iter().any(|event| event.msg_id == it.id),
                    "model: a group's log lacks the message {}",
                    it.id
                );
            }
            self.check(
                "a group's log",
                Reader::Backend(app),
                &facts::in_events(events),
                &Facts::new(),
            );
        };
        all(model.newest_groups().map(of_group)).await;
    }

    /// Asks what has become of one message for every account, also for strangers.
    pub(super) async fn deliveries(&self) {
        let model = &self.model;
        let Some(message) = model
            .step
            .checked_rem(model.messages.len())
            .map(|at| &model.messages[at])
        else {
            return;
        };
        let of_account = async |who: Who| {
            let user = UserId(model.accounts[who].id);
            let query = SupportQuery {
                user,
                conversation: ConversationId(model.conversation(
                    who,
                    message.author,
                    message.place,
                )),
                msg_id: MsgId(message.id),
                sender: UserId(model.accounts[message.author].id),
                thread: MsgId(0),
                is_mention: false,
            };
            let shard = router::of_user(&self.cluster.map(), user);
            let Ok(Reply::Support(found)) = self
                .cluster
                .service(shard, Call::Read(Query::Support(query)))
                .await
            else {
                return;
            };
            let is_there = matches!(
                found.stage(),
                Stage::Stored | Stage::Delivered | Stage::Seen
            );
            let may_have = model.is_active(who)
                && (message.recipients.contains(&who) || message.author == who);
            assert!(
                found.is_channel || may_have || !is_there,
                "model: support says that u{who} has the message {}",
                message.id
            );
            assert!(
                model.is_active(who) || found.devices.is_empty(),
                "model: support shows the devices of the erased u{who}"
            );
        };
        let newest = (0..model.accounts.len())
            .filter(|it| model.account_of(model.accounts[*it].id) == Some(*it));
        all(newest.map(of_account)).await;
    }

    pub(super) async fn apps(&self) {
        if self.cluster.world().is_doubling() {
            return;
        }
        let of_shard = async |shard| match self
            .cluster
            .service(shard, Call::Read(Query::Apps { from: 0 }))
            .await
        {
            Ok(Reply::Apps { names, next: None }) => names,
            other => panic!("{other:?}"),
        };
        let listed = BTreeSet::from_iter(
            all(self.cluster.shards().into_iter().map(of_shard))
                .await
                .concat(),
        );
        let used = BTreeSet::from_iter(
            self.model
                .active()
                .map(|it| self.model.accounts[it].app.to_owned()),
        );
        assert!(used.is_subset(&listed), "model: the apps are {listed:?}");
    }
}
