//! Chooses the requests of a device that uses a channel and an account.

use chat_proto::frame::{self, Body, history_get::From};
use chatd_core::base::time::Now;

use super::{SECOND_DEVICE, Subscriber, TWO_DEVICES, name, record::Record, user_id};
use crate::{chance::Chance, sending::uuid};

/// A text that is too long to come with a head, so that members read it from the tail cache.
const LONG_BYTES: usize = 9_000;

fn text(bytes: usize) -> Option<frame::Content> {
    let kind = Some(frame::content::Kind::Text("c".repeat(bytes)));
    Some(frame::Content { kind, extras: None })
}

const fn history(conversation: u64, from: From) -> Body {
    Body::History(frame::HistoryGet {
        conversation,
        from: Some(from),
        limit: 20,
    })
}

impl Subscriber {
    /// The read that the device needs because it is behind, if any.
    pub(super) fn catch_up(&mut self, record: &Record) -> Option<Body> {
        if std::mem::take(&mut self.is_data_stale) {
            let (since_version, limit) = (self.data_version, 2);
            return Some(Body::AccountData(frame::AccountDataGet {
                since_version,
                limit,
            }));
        }
        let cursor = self.cursor.filter(|cursor| *cursor < self.head)?;
        // A head that arrives during the read raises this again.
        self.head = cursor;
        Some(history(record.channel?, From::AfterSeq(cursor)))
    }

    /// A new request. Users who are not members make the same requests as members.
    pub(super) fn begin(&self, now: Now, chance: &mut Chance, record: &Record) -> Option<Body> {
        let op_id = uuid(now, chance);
        let Some(group) = record.channel else {
            return (self.user == 0).then(|| {
                Body::GroupCreate(frame::GroupCreate {
                    op_id,
                    name: "news".into(),
                    members: vec![name(1), name(2)],
                    channel: true,
                    ..Default::default()
                })
            });
        };
        let (conversation, other) = (group, 1 + chance.below(3));
        let own = record.recent_message(Some(self.user), chance.index(3));
        Some(match chance.below(12) {
            0..=3 if self.user == 0 && record.is_member(other, u64::MAX) => {
                let members = vec![user_id(other).0];
                Body::GroupRemove(frame::GroupRemove {
                    op_id,
                    group,
                    members,
                })
            }
            0..=5 if self.user == 0 => {
                let members = vec![name(other)];
                Body::GroupAdd(frame::GroupAdd {
                    op_id,
                    group,
                    members,
                })
            }
            0 if (self.user, self.device) == (TWO_DEVICES, 1) => {
                let device = record.revoked.last().map_or(SECOND_DEVICE, |it| it + 1);
                Body::DeviceRevoke(frame::DeviceRevoke { device })
            }
            1 if self.user == TWO_DEVICES => Body::AccountDataSet(frame::AccountDataSet {
                conversation,
                key: chance.pick(&["muted", "pinned", "draft"]).into(),
                value: chance.pick(&["", "1", "2"]).into(),
            }),
            2 => history(group, From::Before(0)),
            3 => history(
                group,
                From::AfterSeq(record.head().saturating_sub(chance.below(9))),
            ),
            4 => Body::Edit(frame::Edit {
                op_id,
                conversation,
                msg_id: own?,
                content: text(30),
                mentions: Vec::new(),
            }),
            5 => Body::Delete(frame::Delete {
                op_id,
                conversation,
                msg_id: own?,
                for_everyone: true,
            }),
            6 => Body::React(frame::React {
                op_id,
                conversation,
                msg_id: record.recent_message(None, chance.index(3))?,
                emoji: "👍".into(),
                remove: chance.permille(300),
            }),
            _ => Body::Send(frame::Send {
                client_msg_id: op_id,
                to: Some(frame::Target {
                    to: Some(frame::target::To::Group(group)),
                }),
                content: text(if chance.permille(100) {
                    LONG_BYTES
                } else {
                    100
                }),
                ..frame::Send::default()
            }),
        })
    }
}
