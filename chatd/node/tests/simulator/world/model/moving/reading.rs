//! Records every answer that the users and the backends get, so that two clusters can be compared without the model.

use std::fmt::Debug;

use chat_proto::{
    error::Code,
    frame::{self, Body, history_get::From},
    limits::PAGE,
};
use chatd_core::rpc::service::{Call, Query, Reply, media::MediaQuery};
use chatd_core::schema::command::media::MediaState;
use chatd_core::schema::rows::{directory::List, moderation::ReportId};
use chatd_core::schema::settings::subscription::Subscription;

use super::{super::reads::all_pages, *};
use crate::world::{devices::Device, driven::all};

/// The pause between two readings. Acknowledgements become marks in every shard within it.
const MARKS_SPREAD_MS: u64 = 1_500;

/// The debug form of each answer, by its reader and its request.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Reading(BTreeMap<String, String>);

impl Reading {
    fn add(&mut self, request: String, answer: &impl Debug) {
        self.0.insert(request, format!("{answer:?}"));
    }

    /// Each request whose answers differ, with both of them.
    fn differences(&self, other: &Self) -> Vec<String> {
        let requests = BTreeSet::from_iter(self.0.keys().chain(other.0.keys()));
        let differs = |request: &String| {
            let [old, new] = [self, other].map(|it| it.0.get(request).map_or("", String::as_str));
            (old != new).then(|| format!("{request}\n  before: {old}\n  after:  {new}"))
        };
        requests.into_iter().filter_map(differs).collect()
    }
}

pub(super) fn compare(source: &Reading, target: &Reading) {
    let differences = source.differences(target);
    assert!(
        differences.is_empty(),
        "move: the answer changes for {}",
        differences.join("\n")
    );
}

impl Play<'_> {
    /// Reads everything until it no longer changes.
    pub(super) async fn read_at_rest(&self) -> Reading {
        let mut last = Reading::default();
        let read = async || {
            let (mut reading, model) = (Reading::default(), &self.model);
            let users = all((0..model.accounts.len()).map(|it| self.read_as_user(it))).await;
            let backends = all(APPS.map(|it| self.read_as_backend(it.0))).await;
            (reading.0).extend(users.into_iter().chain(backends).flat_map(|it| it.0));
            let change = last.differences(&reading).pop();
            let previous = std::mem::replace(&mut last, reading);
            change.map_or(Ok(previous), |it| Err(format!("move: no rest for {it}")))
        };
        self.cluster.until(MARKS_SPREAD_MS, read).await
    }

    async fn record(&self, reading: &mut Reading, who: Who, request: Body) -> Option<Body> {
        let name = format!("u{who} {request:?}");
        let mut answer = self.cluster.ask((who, DESK), request).await;
        if let Ok(Body::DevicesPage(page)) = &mut answer {
            // The reads themselves change these times, and with them the order.
            page.devices.sort_by_key(|it| it.device);
            (page.devices.iter_mut()).for_each(|it| it.last_seen_ms = 0);
        }
        reading.add(name, &answer);
        answer.ok()
    }

    async fn read_as_user(&self, who: Who) -> Reading {
        let (model, cluster, mut reading) = (&self.model, self.cluster, Reading::default());
        let session = cluster.connect((who, DESK)).await.map(drop);
        reading.add(format!("u{who} connects"), &session);
        if !model.is_active(who) {
            cluster.disconnect((who, DESK));
            return reading;
        }
        for number in FIRST_PHONE..self.phones[who] {
            let session = self.connect_revoked(who, number).await;
            reading.add(format!("u{who} connects the phone {number}"), &session);
        }
        let mut inbox = BTreeMap::new();
        for frame in self.read_inbox(who).await {
            if let Body::Event(batch) = frame {
                inbox.extend(batch.events.into_iter().map(|it| (it.inbox_seq, it)));
            }
        }
        cluster.disconnect((who, TABLET));
        for (seq, event) in inbox {
            reading.add(format!("u{who} has the event {seq}"), &event);
        }
        let users = Vec::from_iter(model.accounts.iter().map(|it| it.id));
        for request in [
            Body::Conversations(Default::default()),
            Body::Unread(Default::default()),
            Body::UnreadThreads(Default::default()),
            Body::Permissions(Default::default()),
            Body::Blocked(Default::default()),
            Body::Devices(Default::default()),
            Body::AccountData(Default::default()),
            Body::Profiles(frame::ProfilesGet {
                users: users.clone(),
                names: Vec::new(),
            }),
        ] {
            self.record(&mut reading, who, request).await;
        }
        for group in model.newest_groups() {
            self.read_group(&mut reading, who, group.id).await;
        }
        for id in model.newest_groups().map(|it| it.id).chain(users) {
            self.read_conversation(&mut reading, who, id).await;
        }
        self.read_files(&mut reading, who).await;
        reading
    }

    async fn connect_revoked(&self, who: Who, number: u64) -> Result<(), Code> {
        let (cluster, phone) = (self.cluster, (who, number));
        let mut identity = cluster.world().devices.get((who, DESK)).identity.clone();
        identity.token_digest = number;
        let device = Device::new(identity, String::new());
        cluster.world().devices.0.insert(phone, device);
        let session = cluster.connect(phone).await;
        cluster.disconnect(phone);
        cluster.world().devices.0.remove(&phone);
        session.map(drop)
    }

    async fn read_group(&self, reading: &mut Reading, who: Who, group: u64) {
        for request in [
            Body::GroupGet(frame::GroupGet { group }),
            Body::MlsDevices(frame::MlsDevicesGet { group }),
            Body::Members(frame::MembersGet {
                group,
                ..Default::default()
            }),
            Body::Marks(frame::MarksGet {
                group,
                ..Default::default()
            }),
            Body::Sanctions(frame::SanctionsGet {
                group,
                ..Default::default()
            }),
        ] {
            self.record(reading, who, request).await;
        }
    }

    async fn read_conversation(&self, reading: &mut Reading, who: Who, conversation: u64) {
        let page = async |before| {
            let request = Body::History(frame::HistoryGet {
                conversation,
                from: Some(From::Before(before)),
                limit: PAGE,
            });
            self.cluster.ask((who, DESK), request).await.ok()
        };
        for (at, event) in all_pages(page).await.iter().rev().enumerate() {
            reading.add(format!("u{who} has in {conversation} as {at}"), event);
            if !event.reactions.is_empty() {
                let request = Body::Reactions(frame::ReactionsGet {
                    conversation,
                    msg_id: event.msg_id,
                    ..Default::default()
                });
                self.record(reading, who, request).await;
            }
        }
        let pins = Body::Pins(frame::PinsGet {
            conversation,
            before: 0,
        });
        self.record(reading, who, pins).await;
        let threads = Body::Threads(frame::ThreadsGet {
            conversation,
            ..Default::default()
        });
        let Some(Body::ThreadsPage(page)) = self.record(reading, who, threads).await else {
            return;
        };
        for thread in page.threads {
            let request = Body::Thread(frame::ThreadGet {
                conversation,
                root: thread.root,
                ..Default::default()
            });
            self.record(reading, who, request).await;
        }
    }

    async fn read_files(&self, reading: &mut Reading, who: Who) {
        let account = &self.model.accounts[who];
        let (user, after) = (account.id, 0);
        let list = Call::Read(Query::Media(MediaQuery::List { user, after }));
        let home = chat_proto::ids::UserId(user).key();
        let Ok(Reply::Media(rows)) = self.cluster.service_at_home(home, list).await else {
            panic!("move: u{who} lists no files");
        };
        reading.add(format!("u{who} uses"), &rows.usage);
        let is_stored = |it: &MediaFile| it.state() == MediaState::Stored;
        for mut file in rows.files.into_iter().filter(is_stored) {
            // It is an index in this cluster's log.
            file.changed_at = 0;
            reading.add(format!("u{who} has the file {}", file.id), &file);
        }
    }

    async fn read_as_backend(&self, name: &'static str) -> Reading {
        let (cluster, mut reading) = (self.cluster, Reading::default());
        let policy = self.mover(name).policy().await;
        let rights = (policy.denied, policy.explicit.unwrap_or(policy.denied));
        reading.add(format!("{name} has the rights"), &rights);
        let app = Subscription::hash_of(name);
        let directory = |list| Query::Directory {
            app,
            list,
            below: None,
            limit: PAGE,
        };
        let reports = Query::Reports {
            app,
            from: ReportId::default(),
            limit: PAGE,
        };
        let lists = [List::Users, List::Groups, List::Sanctioned].map(directory);
        for query in lists.into_iter().chain([reports]) {
            let of_shard = async |shard| cluster.service(shard, Call::Read(query)).await;
            for reply in cluster.everywhere(of_shard).await {
                match reply {
                    Ok(Reply::Directory(part)) => {
                        for it in part.entries {
                            reading.add(format!("{name} lists {} in {query:?}", it.id), &it);
                        }
                    }
                    Ok(Reply::Reports(page)) => {
                        for it in page.items {
                            let request = format!("{name} has {:?}", it.report.id);
                            reading.add(request, &without_doublings(&format!("{it:?}")));
                        }
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        reading
    }
}

/// The debug form of a report without the number of this cluster's doublings, which no backend is shown.
fn without_doublings(report: &str) -> String {
    let (start, rest) = report.split_once("doublings: ").unwrap();
    start.to_owned() + rest.trim_start_matches(|it: char| it.is_ascii_digit())
}
