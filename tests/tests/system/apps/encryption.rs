//! Tests end-to-end encryption with real nodes and the crate `chat-e2ee`.

mod conversations;
mod page;
mod race;

use std::path::Path;

use anyhow::Result;
use chat_client::{
    Client, Config,
    frame::{content::Kind, event::What},
    ids::GroupId,
};
use chat_e2ee::{Device, Entry};
use chat_tests::wait::TIMEOUT;

/// A device whose inbox events are dropped, so that it learns of them only when the test lets it.
async fn open(mut config: Config, keys: &Path) -> Result<Device> {
    config.request_timeout = 2 * TIMEOUT;
    let (client, mut events) = Client::connect(config).await?;
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    let folder = keys.join(format!("{}-{}", client.name(), client.device().0));
    let mut device = Device::open(client, folder).await?;
    device.set_patience(2 * TIMEOUT);
    Ok(device)
}

/// The text of each message, or `?` where it cannot be read.
fn texts(entries: &[Entry]) -> Vec<String> {
    let text = |entry: &Entry| match &entry.event.what {
        Some(What::Message(message)) => match message.content.as_ref()?.kind.as_ref()? {
            Kind::Text(text) => Some(text.clone()),
            Kind::Media(file) => Some(file.name.clone()),
            _ => None,
        },
        None if entry.event.deleted => Some("deleted".to_owned()),
        None => Some("?".to_owned()),
        Some(_) => None,
    };
    entries.iter().filter_map(text).collect()
}

async fn read(device: &mut Device, group: GroupId) -> Result<Vec<String>> {
    device.sync(group).await?;
    Ok(texts(&device.transcript(group)?))
}
