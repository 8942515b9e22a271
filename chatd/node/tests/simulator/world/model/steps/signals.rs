//! The steps for typing, a backend's signals and push-to-talk. All may be lost, so a step repeats its signal until
//! everybody who is owed it has received it. The check of live delivery then judges who else has.

use chat_proto::ids::UserId;
use chatd_core::rpc::service::Call;

use super::{super::reference::Secret, *};
use crate::world::driven::{all, sleep};

/// The time for a signal to arrive.
const TRANSIT_MS: u64 = 60;

impl Play<'_> {
    /// An account, and a conversation in which it takes part.
    fn sender(&mut self) -> Option<(Who, Place)> {
        let who = self.account(|_, _| true)?;
        let place = match self.chance.permille(400) {
            true => Place::Direct(self.peer(who)?),
            false => Place::Group(self.any_group()),
        };
        self.model
            .takes_part(who, who, place)
            .then_some((who, place))
    }

    /// Fails with an account that is owed the sender's signal, and whose desk lacks it.
    fn reaches_all(
        &self,
        sender: Who,
        place: Place,
        fact: impl Fn(Who) -> Fact,
    ) -> Result<(), String> {
        let model = &self.model;
        let is_owed = |who: &Who| match place {
            Place::Direct(to) => *who == to && model.is_contact(to, sender),
            Place::Group(_) => {
                *who != sender
                    && model.takes_part(*who, sender, place)
                    && !model.are_separated(*who, sender)
            }
        };
        let lacks = |who: &Who| {
            let received = self
                .cluster
                .world()
                .devices
                .get((*who, DESK))
                .received
                .clone();
            !facts::in_frames(received).contains(&fact(*who))
        };
        let missed = model.active().filter(is_owed).find(lacks);
        missed.map_or(Ok(()), |who| {
            Err(format!(
                "model: u{who} never gets {}",
                self.describe(&fact(who))
            ))
        })
    }

    pub(super) async fn show_typing(&mut self) -> Option<()> {
        let (sender, place) = self.sender()?;
        let (model, cluster) = (&self.model, self.cluster);
        if model.kind(place) == Some(Kind::Channel) {
            return None;
        }
        self.note(format!("u{sender} types in {place:?}"));
        let (conversation, user) = (
            model.conversation(sender, sender, place),
            model.accounts[sender].id,
        );
        let attempt = async || {
            all(model.active().map(|it| cluster.connect((it, DESK)))).await;
            let typing = frame::Typing {
                conversation,
                on: true,
                user: 0,
            };
            cluster.signal((sender, DESK), Body::Typing(typing)).await;
            sleep(TRANSIT_MS).await;
            if model.has(sender, Sanction::AppMute) {
                return Ok(());
            }
            self.reaches_all(sender, place, |who| {
                let conversation = model.conversation(who, sender, place);
                Fact::Typing { conversation, user }
            })
        };
        cluster.until(200, attempt).await;
        Some(())
    }

    /// The backend sends a signal in the name of an account, which is sometimes not a member.
    pub(super) async fn signal(&mut self) -> Option<()> {
        let (mut sender, place) = self.sender()?;
        if matches!(place, Place::Group(_)) && self.tries_anything() {
            sender = self.account(|_, _| true)?;
        }
        let data = self.model.marker(Secret::Audio(sender, place));
        self.note(format!(
            "the backend signals {data} for u{sender} in {place:?}"
        ));
        let (model, cluster) = (&self.model, self.cluster);
        let signal = frame::Signal {
            conversation: model.conversation(sender, sender, place),
            user: model.accounts[sender].id,
            r#type: "stream".into(),
            data: data.to_string(),
        };
        let send = async || {
            let (app, signal) = (model.accounts[sender].app.into(), signal.clone());
            let home = UserId(signal.conversation).key();
            let call = Call::Signal { app, signal };
            let answer = cluster.service_at_home(home, call).await;
            answer.map_err(|it| it.code)
        };
        let is_plain = matches!(model.kind(place), None | Some(Kind::Group));
        if !is_plain || !model.takes_part(sender, sender, place) {
            self.judge(send().await, Expected::Refused);
            return Some(());
        }
        let attempt = async || {
            all(model.active().map(|it| cluster.connect((it, DESK)))).await;
            send().await.unwrap();
            sleep(TRANSIT_MS).await;
            self.reaches_all(sender, place, |_| Fact::Marker(data))
        };
        cluster.until(200, attempt).await;
        Some(())
    }

    /// Everybody tries to listen, and one account speaks.
    pub(super) async fn talk(&mut self) -> Option<()> {
        let (speaker, place) = self.sender()?;
        let epoch = self.epoch(place).await?;
        let audio = self.model.marker(Secret::Audio(speaker, place));
        self.note(format!("u{speaker} says {audio} in {place:?}"));
        let (model, cluster, desk) = (&self.model, self.cluster, (speaker, DESK));
        let listen = async |stop| {
            let listeners = model.active().filter(|it| *it != speaker).map(|who| {
                let conversation = model.conversation(who, speaker, place);
                cluster.ask(
                    (who, DESK),
                    Body::VoiceListen(frame::VoiceListen { conversation, stop }),
                )
            });
            all(listeners).await;
        };
        let conversation = model.conversation(speaker, speaker, place);
        let salt = if epoch == 0 {
            bytes::Bytes::new()
        } else {
            cluster.id()
        };
        let request = Body::FloorRequest(frame::FloorRequest {
            conversation,
            epoch,
            salt,
        });
        let by_role = match place {
            Place::Direct(_) => Expected::Accepted,
            Place::Group(at) => {
                model.groups[at].expects(speaker, model.groups[at].permissions.post())
            }
        };
        let expected = model.with_mute(speaker, place, by_role);
        if expected != Expected::Accepted {
            self.request(speaker, request, expected).await;
            return Some(());
        }
        let attempt = async || {
            listen(false).await;
            let answer = cluster.ask(desk, request.clone()).await;
            let Ok(Body::Floor(frame::Floor {
                mine: true,
                term,
                grant,
                ..
            })) = answer
            else {
                // An earlier attempt may still hold the floor.
                cluster.disconnect(desk);
                return Err(format!(
                    "model: u{speaker} never gets the floor, {answer:?}"
                ));
            };
            let data = audio.to_string().into();
            cluster
                .signal(
                    desk,
                    Body::Voice(frame::Voice {
                        conversation,
                        term,
                        grant,
                        seq: 0,
                        data,
                    }),
                )
                .await;
            sleep(TRANSIT_MS).await;
            let release = frame::FloorRelease {
                conversation,
                term,
                grant,
            };
            cluster
                .ask(desk, Body::FloorRelease(release))
                .await
                .unwrap();
            self.reaches_all(speaker, place, |_| Fact::Marker(audio))
        };
        cluster.until(200, attempt).await;
        listen(true).await;
        Some(())
    }
}
