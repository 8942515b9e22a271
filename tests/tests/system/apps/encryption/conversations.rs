//! Tests encrypted conversations on one node: what devices can read, what is refused, and what the server
//! stores.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use chat_client::{
    Client, Code, Config, Content, Encoding, HistoryFrom, Incoming, Start, Target, Token,
    frame::{self, Body, content::Kind, event::What},
    ids::{DeviceId, GroupId},
};
use chat_e2ee::{Device, Error, Plaintext, safety_number};
use chat_objects::object_store::ObjectStoreExt as _;
use chat_tests::{
    node::{Node, Options},
    s3::S3Server,
    scratch,
    wait::TIMEOUT,
};
use futures_util::{FutureExt as _, TryStreamExt as _};

use super::{open, read, texts};
use crate::messages::next;

struct Server {
    node: Node,
    keys: tempfile::TempDir,
}

impl Server {
    /// A node that keeps its media in the bucket, if there is one, and otherwise in its data directory.
    fn start(bucket: Option<&S3Server>) -> Result<Self> {
        let settings = bucket.map(|bucket| {
            let media = serde_json::json!({
                "url": bucket.url("media"),
                "s3_endpoint": bucket.endpoint(),
                "s3_access_key_file": bucket.access_key_file(),
                "s3_secret_key_file": bucket.secret_key_file(),
            });
            format!("media: {media}\n")
        });
        let options = Options {
            settings,
            ..Options::default()
        };
        let (node, keys) = (Node::start_with(options)?, scratch::folder()?);
        Ok(Self { node, keys })
    }

    fn config(&self, name: &str, device: u64) -> Result<Config> {
        Ok(Config::new(
            self.node.websocket().parse()?,
            Token::dev(name),
            device,
        ))
    }

    async fn open(&self, name: &str, device: u64) -> Result<Device> {
        open(self.config(name, device)?, self.keys.path()).await
    }
}

fn op_id(client: &Client) -> Bytes {
    Bytes::copy_from_slice(&client.new_id().0)
}

/// Random text, which compression cannot shorten and therefore leaves as it is.
fn marker() -> String {
    let letters = std::iter::repeat_with(|| char::from(b'!' + rand::random::<u8>() % 94));
    letters
        .filter(char::is_ascii_alphanumeric)
        .take(32)
        .collect()
}

/// The files below a folder that contain a third of the marker.
fn files_with(folder: &Path, marker: &str) -> Result<Vec<String>> {
    let mut grep = std::process::Command::new("grep");
    let parts = [&marker[..10], &marker[10..20], &marker[20..]].join("\n");
    let output = grep
        .env("LC_ALL", "C")
        .args(["-rlaF", &parts])
        .arg(folder)
        .output()?;
    ensure!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
    Ok(String::from_utf8(output.stdout)?
        .lines()
        .map(str::to_owned)
        .collect())
}

/// Waits until a change of devices has reached the group's home.
async fn flagged(client: &Client, group: GroupId) -> Result<()> {
    let get = Body::MlsDevices(frame::MlsDevicesGet { group: group.0 });
    let asking = async {
        while !matches!(client.request(get.clone()).await?, Body::MlsDevicesPage(it) if it.commit_needed)
        {
        }
        Ok(())
    };
    tokio::time::timeout(TIMEOUT, asking).await?
}

#[tokio::test(flavor = "multi_thread")]
async fn only_current_devices_read_and_the_server_stores_no_plaintext() -> Result<()> {
    let bucket = S3Server::start();
    let (mut server, secret, control) = (Server::start(bucket.as_ref())?, marker(), marker());
    let (mut ann, mut bob) = (server.open("ann", 1).await?, server.open("bob", 1).await?);
    let (mut eve, mut phone) = (server.open("eve", 1).await?, server.open("bob", 2).await?);
    let group = ann.create_group("team", &["bob".into()]).await?;
    let first = ann.send(group, Plaintext::text(&secret)).await?.msg_id;
    ann.add_members(group, &["eve".into()]).await?;
    let about = frame::MediaReference {
        name: secret.clone(),
        ..Default::default()
    };
    let file = bob.upload(secret.repeat(100).as_bytes(), about).await?;
    let file = bob.send(group, file.reply_to(first)).await?.msg_id;
    bob.send(group, Plaintext::reaction(first, &secret, false))
        .await?;
    ann.send(
        group,
        Plaintext::edit(first, Content::text(format!("{secret}!"))),
    )
    .await?;
    ensure!(read(&mut phone, group).await? == [format!("{secret}!"), secret.clone()]);
    ensure!(read(&mut eve, group).await? == [secret.as_str()]);
    let attached = eve
        .transcript(group)?
        .into_iter()
        .find(|it| it.event.msg_id == file);
    ensure!(eve.download(&attached.context("no file")?).await? == secret.repeat(100).as_bytes());
    let number = safety_number(&eve.devices(group)?);
    ensure!(safety_number(&phone.devices(group)?) == number && eve.devices(group)?.len() == 4);

    // One device is revoked and one member is removed. Both keep their keys.
    bob.client().revoke_device(DeviceId(2)).await?;
    flagged(ann.client(), group).await?;
    let before = ann
        .transcript(group)?
        .last()
        .context("no entry")?
        .event
        .msg_id;
    ann.send(group, Plaintext::text("without the phone"))
        .await?;
    ann.remove_members(group, &[eve.client().user()]).await?;
    ann.send(group, Plaintext::text("without eve")).await?;
    ensure!(read(&mut bob, group).await?[2..] == ["without the phone", "without eve"]);
    let removed = bob.transcript(group)?.into_iter().flat_map(|it| it.removed);
    let removed: Vec<_> = removed.map(|it| (it.user, it.device)).collect();
    ensure!(removed == [(bob.client().user().0, 2), (eve.client().user().0, 1)]);
    ensure!(safety_number(&bob.devices(group)?) != number);
    // A faulty server hands them everything that followed.
    let later = bob
        .client()
        .history(group.into(), HistoryFrom::After(before), 0)
        .await?;
    phone.client().close().await;
    for event in &later.events {
        eve.receive(event).await?;
        // The revoked device stores the event, and then fails to ask to be added.
        drop(phone.receive(event).await);
    }
    ensure!(texts(&eve.transcript(group)?)[1..] == ["without the phone", "?"]);
    ensure!(texts(&phone.transcript(group)?)[2..] == ["?", "?"]);

    // A deletion also removes the plaintext from the device.
    let (doomed, folder) = (marker(), server.keys.path().join("bob-1"));
    let id = ann.send(group, Plaintext::text(&doomed)).await?.msg_id;
    ensure!(read(&mut bob, group).await?.contains(&doomed));
    ensure!(!files_with(&folder, &doomed)?.is_empty());
    let (_laptop, mut events) = Client::connect(server.config("bob", 3)?).await?;
    let delete = frame::Delete {
        op_id: op_id(ann.client()),
        conversation: group.0,
        msg_id: id,
        for_everyone: true,
    };
    ann.client().request(Body::Delete(delete)).await?;
    let deletion = next(&mut events, variant!(Incoming::Event));
    bob.receive(&deletion.await?).await?;
    ensure!(read(&mut bob, group).await?[4] == "deleted");
    ensure!(files_with(&folder, &doomed)?.is_empty());

    // The search finds a plain message and a plain file, so it would find the others too.
    let plain = Content::text(&control);
    ann.client().send(Target::name("bob"), plain).await?.await?;
    let upload = chat_client::media::Upload::bytes(control.clone(), "text/plain");
    ann.client().upload(upload).await?;
    server.node.kill();
    // The node's folder holds its log and its data directory. The S3 server compresses, so its objects
    // are fetched.
    if let Some(bucket) = &bucket {
        let store = bucket.objects("media")?.store();
        let objects: Vec<_> = store.list(None).try_collect().await?;
        for (number, object) in objects.iter().enumerate() {
            let bytes = store.get(&object.location).await?.bytes().await?;
            fs::write(server.node.folder().join(format!("media-{number}")), bytes)?;
        }
    }
    let controls = files_with(server.node.folder(), &control)?;
    ensure!(
        [true, false]
            .iter()
            .all(|is_file| controls.iter().any(|it| it.contains("/media") == *is_file)),
        "{controls:?}"
    );
    let leaks = files_with(server.node.folder(), &secret)?;
    ensure!(leaks.is_empty(), "{leaks:?}");
    Ok(())
}

/// One thread keeps the client from receiving an answer while `now_or_never` polls its send.
#[tokio::test]
async fn refusals_name_their_cause_and_devices_recover() -> Result<()> {
    let server = Server::start(None)?;
    let (mut ann, mut bob) = (server.open("ann", 1).await?, server.open("bob", 1).await?);
    let missing = ann.direct("cid").await.unwrap_err();
    ensure!(
        matches!(&missing, Error::NoKeyPackage(name) if name == "cid"),
        "{missing}"
    );
    // More groups than Bob has key packages: the rest use his last resort.
    let mut groups = Vec::new();
    for _ in 0..22 {
        groups.push(ann.create_group("many", &["bob".into()]).await?);
    }
    for group in &groups[20..] {
        bob.send(*group, Plaintext::text("last resort")).await?;
        ensure!(read(&mut ann, *group).await? == ["last resort"]);
    }
    let group = ann.direct("bob").await?;
    bob.sync(group).await?;
    ensure!(bob.direct("ann").await? == group);

    // Bob encrypts in an epoch that has ended, and so does it again.
    ann.update_keys(group).await?;
    bob.send(group, Plaintext::text("stale")).await?;

    // A client that knows nothing of encryption reads its inbox, and cannot add plaintext.
    let mut config = server.config("bob", 9)?;
    (config.encoding, config.start) = (Encoding::Json, Start::From(0));
    let (old, mut events) = Client::connect(config).await?;
    let ciphertext = next(&mut events, |incoming| match incoming {
        Incoming::Event(event) if event.conversation == group.0 => match event.what? {
            What::Message(message) => Some((event.msg_id, message.content?.kind?)),
            _ => None,
        },
        _ => None,
    });
    let (msg_id, Kind::Encrypted(mut encrypted)) = ciphertext.await? else {
        anyhow::bail!("the message is not encrypted");
    };
    let plain = old.send(group.into(), Content::text("plain")).await?.await;
    ensure!(plain.unwrap_err().code() == Some(Code::NotAllowed));
    let react = frame::React {
        op_id: op_id(&old),
        conversation: group.0,
        msg_id,
        emoji: "+".into(),
        remove: false,
    };
    let reacted = old.request(Body::React(react)).await;
    ensure!(reacted.unwrap_err().code() == Some(Code::NotAllowed));
    encrypted.epoch -= 1;
    let stale = old.send_encrypted(old.new_id(), group, encrypted, false);
    let stale = stale.await?.await.unwrap_err();
    ensure!(stale.code() == Some(Code::StaleEpoch) && stale.to_string().contains("epoch 2, not 1"));
    old.send(Target::name("ann"), Content::text("plain"))
        .await?
        .await?;

    // Ann's process ends after the ciphertext is stored. Her next one sends it, once.
    ensure!(
        ann.send(group, Plaintext::text("crash"))
            .now_or_never()
            .is_none()
    );
    ann.client().close().await;
    drop(ann);
    let mut ann = server.open("ann", 1).await?;
    ann.sync(group).await?;
    ensure!(read(&mut ann, group).await? == ["stale", "crash"]);

    // Bob loses his keys. He cannot send until Ann's device has added him again.
    bob.client().close().await;
    drop(bob);
    fs::remove_dir_all(server.keys.path().join("bob-1"))?;
    let mut bob = server.open("bob", 1).await?;
    ensure!(read(&mut bob, group).await? == ["?", "?"]);
    bob.set_patience(Duration::ZERO);
    let early = bob.send(group, Plaintext::text("early")).await;
    ensure!(matches!(early, Err(Error::NotJoined)), "{early:?}");
    bob.set_patience(TIMEOUT);
    ann.sync(group).await?;
    bob.send(group, Plaintext::text("back")).await?;
    ensure!(read(&mut ann, group).await? == ["stale", "crash", "back"]);

    // A faulty client sends one commit that is too long and one that is invalid. A reset recovers.
    let mut commit = frame::MlsCommit {
        op_id: op_id(ann.client()),
        group: group.0,
        epoch: ann.client().group(group).await?.epoch,
        commit: vec![0; 192 * 1024 + 1].into(),
        ..Default::default()
    };
    let long = ann.client().request(Body::MlsCommit(commit.clone())).await;
    ensure!(long.unwrap_err().code() == Some(Code::ContentTooLarge));
    commit.commit.truncate(192 * 1024);
    ann.client().request(Body::MlsCommit(commit)).await?;
    for device in [&mut ann, &mut bob] {
        device.sync(group).await?;
        ensure!(
            device
                .transcript(group)?
                .iter()
                .any(|it| it.problem.is_some())
        );
        ensure!(matches!(device.devices(group), Err(Error::NotJoined)));
    }
    bob.reset(group).await?;
    ann.send(group, Plaintext::text("reset")).await?;
    ensure!(read(&mut bob, group).await? == ["?", "?", "back", "reset"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_keys_are_replaced_and_a_device_that_signs_out_is_missed() -> Result<()> {
    let server = Server::start(None)?;
    let (mut ann, mut bob) = (server.open("ann", 1).await?, server.open("bob", 1).await?);
    let group = ann.direct("bob").await?;
    let epoch = async |device: &Device| anyhow::Ok(device.client().group(group).await?.epoch);
    ann.send(group, Plaintext::text("new keys")).await?;
    bob.sync(group).await?;
    ensure!(epoch(&ann).await? == 1 && ann.unreadable_by(group).await?.is_empty());
    // The sender updates before it encrypts, and the reader after it has read.
    for device in [&mut ann, &mut bob] {
        device.set_key_update_interval(Duration::ZERO);
    }
    ann.send(group, Plaintext::text("old keys")).await?;
    ensure!(epoch(&ann).await? == 2);
    ensure!(read(&mut bob, group).await? == ["new keys", "old keys"]);
    ensure!(epoch(&ann).await? == 3);

    bob.sign_out().await?;
    let left = fs::read_dir(server.keys.path().join("bob-1"))?;
    ensure!(left.map(|it| it.unwrap().file_name()).eq(["lock"]));
    flagged(ann.client(), group).await?;
    ann.send(group, Plaintext::text("for nobody")).await?;
    let unreadable = ann.unreadable_by(group).await?;
    ensure!(unreadable.iter().map(|it| &it.name).eq(["bob"]));
    Ok(())
}
