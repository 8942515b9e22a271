//! Tests push-to-talk in an encrypted group: the key of a grant, and what a commit does to it.

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use chat_client::{
    Client, Code,
    frame::floor::End,
    voice::{FloorError, Heard},
};
use chat_e2ee::Device;
use chat_tests::scratch;

use super::{next, play};
use crate::apps::signed_in::Cluster;

const SECRET: &[u8] = b"said to the encrypted group";

pub(super) async fn only_devices_with_the_key_hear(cluster: &Cluster) -> Result<()> {
    let (keys, mut devices) = (scratch::folder()?, Vec::new());
    for (node, name) in ["ann", "bob", "cat"].into_iter().enumerate() {
        let (client, mut events) = Client::connect(cluster.config(node, name, 1)?).await?;
        tokio::spawn(async move { while events.recv().await.is_some() {} });
        devices.push(Device::open(client, keys.path().join(name)).await?);
    }
    let [ann, bob, cat] = &mut devices[..] else {
        bail!("there are three devices");
    };
    let group = ann
        .create_group("secret", &["bob".into(), "cat".into()])
        .await?;
    let refused = async |epoch: Option<u64>, client: &Client| {
        let floor = match epoch {
            Some(epoch) => client.request_encrypted_floor(group.into(), epoch).await,
            None => client.request_floor(group.into()).await,
        };
        match floor {
            Err(FloorError::Request(error)) => error.code(),
            _ => None,
        }
    };
    ensure!(refused(None, ann.client()).await == Some(Code::NotAllowed));
    ensure!(refused(Some(99), ann.client()).await == Some(Code::StaleEpoch));

    // Bob decrypts. Cat's listener has a wrong key, and so can open nothing that the server forwards.
    let (mut hearing, mut keyless) = (
        bob.listen_to_voice(group).await?,
        cat.listen_to_voice(group).await?,
    );
    bob.sync(group).await?;
    let mut floor = ann.request_floor(group).await?;
    play(&mut floor, &vec![Bytes::from_static(SECRET); 10]).await?;
    let (Heard::Started(started), Heard::Started(_)) =
        (next(&mut hearing).await?, next(&mut keyless).await?)
    else {
        bail!("the burst has no start");
    };
    bob.decrypt_burst(group, &mut hearing, &started).await?;
    keyless.decrypt_with(&[0; 16]);
    ensure!(matches!(next(&mut hearing).await?, Heard::Packet { data, .. } if data == SECRET));

    // Cat leaves, and knows the key of the epoch. The next grant commits her removal first.
    let speaking = async {
        while play(&mut floor, &[Bytes::from_static(SECRET)])
            .await
            .is_ok()
        {}
    };
    let (left, ()) = tokio::join!(cat.client().group_leave(group), speaking);
    left?;
    ensure!(matches!(
        floor.send(Bytes::new()),
        Err(FloorError::Ended(End::Lost))
    ));
    ensure!(matches!(next(&mut keyless).await?, Heard::Ended(_)));
    ensure!(refused(Some(started.epoch), ann.client()).await == Some(Code::CommitNeeded));
    let mut floor = ann.request_floor(group).await?;
    ensure!(floor.grant().epoch > started.epoch);
    play(&mut floor, &vec![Bytes::from_static(b"later"); 10]).await?;
    loop {
        match next(&mut hearing).await? {
            Heard::Started(started) => bob.decrypt_burst(group, &mut hearing, &started).await?,
            Heard::Packet { data, .. } if data == "later" => return Ok(()),
            Heard::Packet { .. } | Heard::Ended(_) => {}
        }
    }
}
