//! Tests the files that an import brings from another cluster.

use super::*;
use crate::features::media::rows::{Referred, listings};
use crate::replication::store::Range;
use crate::schema::command::app_move::{
    AppMove, Ending, InboxMask, MoveStep, Opening, Section, Sections, Stage,
};
use crate::schema::rows::app_move::{Lock, pack};

impl Shards {
    fn import_step(&self, shard: ShardId, of: &Person, step: MoveStep, rows: &Bytes) {
        let command = AppMove {
            app: of.app.into(),
            export: 1,
            step: Some(step),
        };
        assert_eq!(code(&self.world().apply(shard, command, rows)), Ok(()));
    }

    /// Imports the rows of a user in a range of `source`, as they are once their message has ended.
    fn import_range(&self, source: &Self, who: &Person, stage: Stage, range: &Range) {
        let (inbox, mut rows) = (who.user().key(), Vec::new());
        let home = self.home(inbox);
        for (key, mut row) in source.world().stores[&home].range(range).unwrap() {
            if key.family == family::FILE_REFERRER {
                let ended = Referred {
                    position: 0,
                    ..keys::decode(&key, &row).unwrap()
                };
                row.header = ended.encode_to_vec().into();
            }
            if key.family != family::MEDIA_USAGE {
                pack(&key, &row, &mut rows);
            }
        }
        let [from, to] = [range.from, range.to].map(|key| {
            let mut bytes = Vec::new();
            key.write(&mut bytes);
            Bytes::from(bytes)
        });
        let opening = Opening {
            mask: InboxMask {
                inbox: inbox.0,
                ..InboxMask::default()
            },
            ..Opening::default()
        };
        let all = vec![Section {
            inbox: inbox.0,
            stage: stage.into(),
            from,
            to,
            bytes: rows.len().try_into().unwrap(),
            opening: Some(Box::new(opening)),
            ..Section::default()
        }];
        self.import_step(home, who, MoveStep::Store(Sections { all }), &rows.into());
    }
}

#[test]
fn a_file_that_arrives_after_a_sweep_still_ends_with_its_message() {
    let ([source, target], [ann, bob, ..]) = ([7; 2].map(Shards::at), apart().1);
    let url = source.upload(&ann);
    source.say(&ann, &bob, &url);
    let everywhere = |step: MoveStep| {
        for shard in target.shards() {
            target.import_step(shard, &ann, step.clone(), &Bytes::new());
        }
    };
    everywhere(MoveStep::Lock(Lock::default()));
    let referrers = listings(bob.user().key().0, usize::MAX);
    target.import_range(&source, &bob, Stage::Referrers, &referrers);
    assert!(!target.has(&url));

    let inbox = ann.user().key().0;
    let (first, last) = (
        Key::first(inbox, family::FILE),
        Key::last(inbox, family::FILE_REFERENCE),
    );
    let files = keys::headers(first, last, usize::MAX);
    target.import_range(&source, &ann, Stage::State, &files);
    assert!(target.has(&url));
    everywhere(MoveStep::Unlock(Ending::Complete.into()));
    assert!(!target.has(&url));
}
