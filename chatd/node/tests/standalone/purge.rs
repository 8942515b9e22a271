//! Tests that a purge round takes a deleted text off the disk, and rewrites only the runs that held it.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    frame::target::To,
    ids::{ShardId, UserId},
};
use chatd_core::base::level::Level;

use crate::{
    clients::{APP, block, user},
    node::{Node, data_shards},
};

const RUNS: usize = 30;
/// The runs that get the message and its edit.
const MESSAGE_RUN: usize = 7;
const EDIT_RUN: usize = 19;

const ORIGINAL: &str = "Zq7-xW3kJ9vB";
const EDITED: &str = "Hm4_pT8cR2yD";
/// The text of the message that follows the deleted one in its run.
const KEPT: &str = "Lf5+nG6sV1eU";

#[derive(Clone, Copy, PartialEq)]
enum Message {
    Direct,
    EditedDirect,
    Group,
    EditedGroup,
}

/// A node whose shards have [`RUNS`] runs each, with one message of Ann's that is to be deleted.
struct Scene {
    node: Node,
    /// The conversation and the id of that message.
    target: (u64, i64),
}

impl Scene {
    fn new(level: Level, message: Message) -> Self {
        let mut node = Node::new(level);
        node.register_webhook();
        // The sender's copy and the recipient's are in different shards.
        let home = |name: &str| node.running.map.shard_of(UserId::of(APP, name).key());
        let mut names = (0..).map(|number| format!("friend{number}"));
        let friend = names.find(|name| home(name) != home("ann")).unwrap();
        let (to, conversation) = match message {
            Message::Direct | Message::EditedDirect => (To::Name(friend.clone()), user(&friend)),
            Message::Group | Message::EditedGroup => {
                let group = node.create_group("ann", vec![friend, "cid".into()]);
                (To::Group(group), group)
            }
        };
        let mut target = (conversation, 0);
        for run in 0..RUNS {
            let mut sends = Vec::new();
            for number in 0..60 {
                let to = To::Name(format!("user{}", (number + 1) % 60));
                sends.push((
                    format!("user{number}"),
                    node.message(to, &"text ".repeat(60)),
                ));
            }
            node.act_all(sends);
            if run == MESSAGE_RUN {
                target.1 = node.send("ann", to.clone(), ORIGINAL);
                node.send("ann", to.clone(), KEPT);
            }
            if run == EDIT_RUN && matches!(message, Message::EditedDirect | Message::EditedGroup) {
                let (ann, edit) = (node.connect("ann"), node.edit(target, EDITED));
                node.ask(ann, edit);
            }
            node.flush();
        }
        for shard in data_shards() {
            assert_eq!(node.store(shard).shard().runs().len(), RUNS);
        }
        Self { node, target }
    }

    fn delete(&mut self) {
        let (ann, deletion) = (self.node.connect("ann"), self.node.deletion(self.target));
        self.node.ask(ann, deletion);
    }

    /// The paths and the contents of a shard's segments.
    fn segments(&self, shard: ShardId) -> BTreeMap<String, Vec<u8>> {
        let store = self.node.store(shard).shard();
        let paths = store.segments().map(|it| it.path(store.key().replica));
        paths
            .map(|path| (path.clone(), self.node.disk.bytes(&path).unwrap()))
            .collect()
    }

    fn is_in_every_shard(&self, text: &str) -> bool {
        data_shards().all(|it| self.segments(it).values().any(|bytes| holds(bytes, text)))
    }

    /// The files that hold a text, including the WAL and any segment that no shard names.
    fn files_with(&self, text: &str) -> BTreeSet<String> {
        let files = self.node.files().into_iter();
        files
            .filter(|(_, bytes)| holds(bytes, text))
            .map(|(path, _)| path)
            .collect()
    }

    /// Runs a purge round that must remove these texts. Returns for each shard the bytes of the files with
    /// new names, which an incremental backup uploads, in percent of the shard's bytes.
    fn purge(&mut self, removed: &[&str]) -> Vec<usize> {
        assert!(removed.iter().all(|text| self.is_in_every_shard(text)));
        let before: Vec<_> = data_shards().map(|it| self.segments(it)).collect();
        self.node.purge();
        for text in removed {
            assert_eq!(self.files_with(text), BTreeSet::new(), "{text} is kept");
        }
        // This also shows that the search finds a text in a rewritten segment.
        assert!(self.is_in_every_shard(KEPT));
        let percent = |(shard, before): (_, BTreeMap<_, Vec<u8>>)| {
            let mut new_bytes = 0;
            for (path, bytes) in self.segments(shard) {
                match before.get(&path) {
                    Some(old) => assert!(*old == bytes, "{path} has changed under its name"),
                    None => new_bytes += bytes.len(),
                }
            }
            (100 * new_bytes).div_ceil(before.values().map(Vec::len).sum())
        };
        data_shards().zip(before).map(percent).collect()
    }
}

fn holds(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

#[track_caller]
fn assert_at_most_a_tenth(percents: &[usize]) {
    println!("{percents:?} % are rewritten");
    assert!(percents.iter().all(|it| *it <= 10));
}

#[test]
fn one_deletion_rewrites_at_most_a_tenth_of_a_shard() {
    for message in [Message::Direct, Message::Group] {
        let mut scene = Scene::new(Level::SUPPORTED, message);
        scene.delete();
        assert_at_most_a_tenth(&scene.purge(&[ORIGINAL]));
    }
}

#[test]
fn the_deletion_of_an_edited_message_removes_both_texts_and_rewrites_at_most_a_tenth() {
    for message in [Message::EditedDirect, Message::EditedGroup] {
        let mut scene = Scene::new(Level::SUPPORTED, message);
        scene.delete();
        assert_at_most_a_tenth(&scene.purge(&[ORIGINAL, EDITED]));
    }
}

/// The first round forgets the ids that the edit has recorded, so the deletion must name the edit itself.
#[test]
fn a_deletion_removes_an_edit_that_an_earlier_round_has_kept() {
    for message in [Message::EditedDirect, Message::EditedGroup] {
        let mut scene = Scene::new(Level::SUPPORTED, message);
        assert_at_most_a_tenth(&scene.purge(&[ORIGINAL]));
        scene.delete();
        scene.node = scene.node.restart();
        assert_at_most_a_tenth(&scene.purge(&[EDITED]));
    }
}

#[test]
fn the_erasure_of_a_new_user_rewrites_at_most_a_tenth_of_a_shard() {
    let mut scene = Scene::new(Level::SUPPORTED, Message::Direct);
    for at in 0..8 {
        scene
            .node
            .send("newcomer", To::Name(format!("user{at}")), EDITED);
    }
    scene.node.flush();
    scene.node.erase("newcomer");
    assert_at_most_a_tenth(&scene.purge(&[EDITED]));
}

/// No row of the erased user's own shard is that old.
#[test]
fn an_erasure_removes_a_name_that_was_stored_before_its_account_existed() {
    const NAME: &str = "Kd2-yB7nQ4sW";
    let mut node = Node::new(Level::SUPPORTED);
    let ann = node.connect("ann");
    node.ask(ann, block(NAME));
    node.flush();
    for text in ["second run", "third run"] {
        node.send("ann", To::Name("bob".into()), text);
        node.flush();
    }
    node.send(NAME, To::Name("bob".into()), "hello");
    let mut scene = Scene {
        node,
        target: (0, 0),
    };
    assert!(
        scene
            .files_with(NAME)
            .iter()
            .any(|it| it.starts_with("segments"))
    );
    scene.node.erase(NAME);
    scene.node.purge();
    assert_eq!(scene.files_with(NAME), BTreeSet::new());
}

#[test]
fn one_deletion_rewrites_the_whole_shard_at_feature_level_3() {
    let mut scene = Scene::new(Level(3), Message::Direct);
    scene.delete();
    let percents = scene.purge(&[ORIGINAL]);
    assert!(percents.iter().all(|it| *it >= 90), "{percents:?}");
}

/// Level 3 records no ids, so neither the replaced text nor the edit can be found by its id.
#[test]
fn the_texts_of_a_message_that_was_edited_at_feature_level_3_are_removed_after_finalization() {
    let mut scene = Scene::new(Level(3), Message::EditedDirect);
    scene.node.finalize();
    scene.purge(&[ORIGINAL]);
    scene.delete();
    scene.purge(&[EDITED]);
}
