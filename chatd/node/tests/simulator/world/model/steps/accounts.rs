//! The steps that create accounts, and change their blocks, profiles and phones.

use chat_proto::{
    frame::{push_subscribe, target::To},
    ids::UserId,
};
use chatd_core::rpc::session::Identity;
use chatd_core::schema::rows::policy::Right;

use super::{
    super::reference::{Account, Secret},
    *,
};
use crate::world::{devices::Device, driven::all};

impl Play<'_> {
    pub(super) async fn create_accounts(&mut self) {
        for app in APPS
            .into_iter()
            .flat_map(|(app, users)| std::iter::repeat_n(app, users))
        {
            let name = self.model.marker(Secret::Name(0));
            self.add_account(app, name);
        }
        all(self.model.active().map(|who| self.sign_in(who))).await;
    }

    /// Adds an account to the model, and gives it devices with a new token.
    pub(super) fn add_account(&mut self, app: &'static str, name: Marker) -> Who {
        let (who, id) = (
            self.model.accounts.len(),
            UserId::of(app, &name.to_string()).0,
        );
        self.model.secrets.insert(name, Secret::Name(id));
        let [emoji, device_name] =
            [Secret::Emoji(who), Secret::Private(who)].map(|it| self.model.marker(it));
        self.model.accounts.push(Account {
            app,
            name,
            id,
            erased: None,
            emoji,
            profile: None,
            private: BTreeSet::from([device_name]),
            token: None,
            blocks: BTreeMap::new(),
        });
        self.phones.push(FIRST_PHONE);
        self.note(format!("u{who} is {name} of {app}, with the id {id}"));
        let mut world = self.cluster.world();
        let identity = Identity {
            issued_ms: Some(world.now.unix_ms),
            ..Identity::of(app, &name.to_string())
        };
        for number in [DESK, TABLET, FIRST_PHONE] {
            let mut device = Device::new(identity.clone(), device_name.to_string());
            device.identity.token_digest = number;
            world.devices.0.insert((who, number), device);
        }
        who
    }

    /// Connects the desk of a new account, and stores its key packages.
    pub(super) async fn sign_in(&self, who: Who) {
        {
            let mut world = self.cluster.world();
            let desk = world.devices.get((who, DESK));
            (desk.acks, desk.subscription) = (true, Some(self.presence_subscription(who)));
        }
        let put = frame::KeyPackagesPut {
            signature_key: vec![who as u8; 32].into(),
            last_resort: self.model.accounts[who]
                .private
                .first()
                .unwrap()
                .to_string()
                .into(),
            ..frame::KeyPackagesPut::default()
        };
        self.cluster
            .ask((who, DESK), Body::KeyPackagesPut(put))
            .await
            .unwrap();
    }

    /// The request for the presence of all other users of both apps.
    pub(in super::super) fn presence_subscription(&self, who: Who) -> Body {
        let mut ids: BTreeSet<_> = self.model.accounts.iter().map(|it| it.id).collect();
        ids.remove(&self.model.accounts[who].id);
        let users = ids.into_iter().collect();
        Body::PresenceSubscribe(frame::PresenceSubscribe { users })
    }

    pub(super) async fn block(&mut self) -> Option<()> {
        let who = self.account(|_, _| true)?;
        let other = self.peer(who).filter(|it| !self.model.blocks(who, *it))?;
        self.block_account(who, other).await
    }

    pub(super) async fn block_account(&mut self, who: Who, other: Who) -> Option<()> {
        self.note(format!("u{who} blocks u{other}"));
        let (id, name) = (
            self.model.accounts[other].id,
            self.model.accounts[other].name,
        );
        self.set_block(who, To::Name(name.to_string()), true).await;
        self.model.accounts[who].blocks.insert(id, self.model.step);
        Some(())
    }

    pub(super) async fn unblock(&mut self) -> Option<()> {
        let who = self.account(|model, it| !model.accounts[it].blocks.is_empty())?;
        let id = *self.model.accounts[who].blocks.keys().next()?;
        self.unblock_id(who, id).await
    }

    pub(super) async fn unblock_id(&mut self, who: Who, id: u64) -> Option<()> {
        self.model.accounts[who].blocks.remove(&id)?;
        self.note(format!("u{who} unblocks u{}", self.model.account_of(id)?));
        self.set_block(who, To::User(id), false).await;
        Some(())
    }

    pub(super) async fn set_block(&self, who: Who, other: To, blocked: bool) {
        let user = Some(frame::Target { to: Some(other) });
        self.request(
            who,
            Body::Block(frame::Block { user, blocked }),
            Expected::Accepted,
        )
        .await;
    }

    /// Sets the display name, and a new key of the account data.
    pub(super) async fn set_profile(&mut self) -> Option<()> {
        let who = self.account(|_, _| true)?;
        let [name, draft] =
            [Secret::Profile(who), Secret::Private(who)].map(|it| self.model.marker(it));
        self.note(format!(
            "u{who} sets the profile {name} and the draft {draft}"
        ));
        let profile = frame::ProfileSet {
            display_name: Some(name.to_string()),
            ..frame::ProfileSet::default()
        };
        let datum = frame::AccountDataSet {
            conversation: 0,
            key: format!("draft {}", self.model.step),
            value: draft.to_string().into(),
        };
        let expected = self
            .model
            .with_right(who, Right::SetDisplayName, Expected::Accepted);
        let expected = self.model.with_app_mute(who, expected);
        if self
            .request(who, Body::ProfileSet(profile), expected)
            .await
            .is_some()
        {
            self.model.accounts[who].profile = Some(name);
        }
        self.request(who, Body::AccountDataSet(datum), Expected::Accepted)
            .await;
        self.model.accounts[who].private.insert(draft);
        Some(())
    }

    /// A phone registers a new token, or that of another user who has had this phone before.
    pub(super) async fn subscribe(&mut self) -> Option<()> {
        let who = self.account(|_, _| true)?;
        // The clocks of the nodes decide which subscription of a token is the last.
        let clock_faults = [Fault::ClockJump, Fault::FarClockJump];
        let has_true_clocks = !clock_faults
            .iter()
            .any(|it| self.cluster.world().scenario.has(*it));
        let takes_over = self.model.is_finalized && has_true_clocks && self.chance.permille(600);
        let previous = self.peer(who).filter(|_| takes_over);
        let taken = previous.and_then(|it| self.model.accounts[it].token.take());
        let token = taken.unwrap_or_else(|| self.model.marker(Secret::Token(who)));
        self.model.secrets.insert(token, Secret::Token(who));
        self.model.moved_tokens.extend(taken);
        self.note(format!(
            "u{who} subscribes with {token}, which another user had: {}",
            taken.is_some()
        ));
        let native = frame::NativePush {
            provider: "fcm".into(),
            token: token.to_string(),
        };
        let to = Some(push_subscribe::To::Native(native));
        let phone = (who, self.phones[who]);
        self.cluster
            .ask(phone, Body::PushSubscribe(frame::PushSubscribe { to }))
            .await
            .unwrap();
        self.cluster.disconnect(phone);
        self.model.accounts[who].token = Some(token);
        Some(())
    }

    /// A read-only session of each desk reads what the desk reads, and does not replace it.
    pub(in super::super) async fn preview(&self) {
        let cluster = self.cluster;
        for who in self.model.active() {
            let (desk, reader) = ((who, DESK), (who, TABLET));
            cluster.disconnect(reader);
            {
                let mut world = cluster.world();
                world.devices.get(desk).received.clear();
                let device = world.devices.get(reader);
                (device.reads_as, device.subscription) = (Some(DESK), None);
            }
            let peers = self.model.accounts.iter().map(|it| it.id);
            for conversation in self.model.newest_groups().map(|it| it.id).chain(peers) {
                let read = async |key| {
                    cluster
                        .ask(
                            key,
                            Body::History(frame::HistoryGet {
                                conversation,
                                ..frame::HistoryGet::default()
                            }),
                        )
                        .await
                };
                // Retention can go on between the reads.
                let (before, seen) = (read(desk).await, read(reader).await);
                assert!(
                    seen == before || read(desk).await != before,
                    "model: a preview of u{who} shows {seen:?}"
                );
            }
            let write = Body::PushUnsubscribe(frame::PushUnsubscribe {});
            assert_eq!(cluster.ask(reader, write).await, Err(Code::NotAllowed));
            let is_replaced = cluster
                .world()
                .devices
                .get(desk)
                .received
                .iter()
                .any(|it| matches!(it, Body::Replaced(_)));
            assert!(!is_replaced, "model: a preview replaces u{who}");
            cluster.disconnect(reader);
        }
    }

    pub(super) async fn revoke_phone(&mut self) -> Option<()> {
        let who = self.account(|model, it| model.accounts[it].token.is_some())?;
        let device = self.phones[who];
        self.note(format!("u{who} revokes its phone"));
        // A token is known from its first use after the upgrade.
        let mut session = None;
        if self.model.is_finalized {
            session = Some(self.cluster.connect((who, device)).await.unwrap());
        }
        self.request(
            who,
            Body::DeviceRevoke(frame::DeviceRevoke { device }),
            Expected::Accepted,
        )
        .await;
        // The desk's answer may pass the message that closes the phone's session on another node.
        let is_closed = async || match self.cluster.connect((who, device)).await {
            Ok(old) if Some(old) == session => Err("model: a revoked phone stays".to_owned()),
            returned => Ok(returned),
        };
        let returned = self.cluster.until(20, is_closed).await;
        assert_eq!(
            returned,
            Err(Code::BadToken),
            "model: a revoked phone connects"
        );
        self.phones[who] += 1;
        self.cluster.disconnect((who, device));
        let next = (who, device + 1);
        let phone = self.cluster.world().devices.0.remove(&(who, device))?;
        self.cluster.world().devices.0.insert(next, phone);
        if self.model.is_finalized {
            let returned = self.cluster.connect(next).await;
            assert_eq!(
                returned,
                Err(Code::BadToken),
                "model: a revoked phone's token connects"
            );
            self.cluster.disconnect(next);
        }
        self.cluster.world().devices.get(next).identity.token_digest = next.1;
        self.model.accounts[who].token = None;
        Some(())
    }
}
