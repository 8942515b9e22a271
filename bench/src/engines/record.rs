//! Runs the loads of `bench growth` and `bench mixed` against a node that writes a trace.

use std::{path::Path, sync::Arc};

use anyhow::{Result, ensure};
use chat_tests::node::binary;
use chat_wire::frame::{Body, ConversationsGet, Frame};
use serde::{Deserialize, Serialize};

use super::Plan;
use crate::{
    growth::reads::{SAMPLED_INBOXES, sender_ids},
    loads::{
        fill::{self, Fill, READERS_PER_SENDER},
        mixed::{Pace, Population},
        pages,
        text::Text,
    },
    node::{self, Node},
    service::{Chat, open_all},
    stored,
};

pub(super) const WRITES: &str = "a direct message with its merges";
pub(super) const PAGES: &str = "a first page of 50";

/// A part of the trace.
#[derive(Serialize, Deserialize)]
pub(super) struct Stretch {
    pub(super) name: String,
    /// The number of messages or requests. It is 0 for a part that only prepares the next one.
    pub(super) count: u64,
    /// The offset at which it ends.
    pub(super) end: u64,
}

pub(super) async fn run(plan: &Plan, trace: &Path) -> Result<Vec<Stretch>> {
    let inboxes = usize::try_from(plan.inboxes)?.max(SAMPLED_INBOXES);
    let fill = Fill::new(Text::Words, inboxes, &[plan.stored])?;
    let memory = format!("shards.memory_bytes={}", plan.share_bytes());
    let settings = [node::RAISED_LIMITS, &[&memory]].concat();
    let mut options = node::options(Some(&binary("recording-chatd")?), &settings)?;
    options.environment.push(("TRACE".into(), trace.into()));
    let mut node = Node::spawn(options)?;
    node::wait_ready(&mut node).await?;
    tokio::time::sleep(node::FIRST_SCAN).await;
    let chat = Arc::new(Chat::at(std::slice::from_ref(&node))?);
    let mut stretches = Vec::new();
    let mut end = async |name: &str, count: u64| {
        // That wait is also longer than the node takes to write its buffer to the trace.
        stored::wait_for_compaction(&node).await?;
        let (name, end) = (name.to_owned(), trace.metadata()?.len());
        stretches.push(Stretch { name, count, end });
        anyhow::Ok(())
    };

    fill.run(&chat, 0..plan.stored).await?;
    end(WRITES, plan.stored).await?;

    let mut devices = open_all(&*chat, &fill::inbox_names(SAMPLED_INBOXES), 0).await?;
    end("a connect", devices.len() as u64).await?;
    for device in &mut devices {
        device.link.queue(&Frame::new(
            1,
            Body::Conversations(ConversationsGet::default()),
        ));
        device.link.flush().await?;
        let answer = device.link.answer(1).await?.body;
        ensure!(
            matches!(answer, Some(Body::ConversationsPage(_))),
            "expected a conversation list, got {answer:?}"
        );
    }
    end("a conversation list", devices.len() as u64).await?;

    let senders = sender_ids(&chat).await?;
    let mut readers = open_all(&*chat, &fill::reader_names(plan.stored), 0).await?;
    end("", 0).await?;
    for (index, reader) in readers.iter_mut().enumerate() {
        pages::page_of(&mut reader.link, senders[index / READERS_PER_SENDER], 1).await?;
    }
    end(PAGES, readers.len() as u64).await?;

    drop((devices, readers));
    let users = Population::create(&chat, plan.workload).await?;
    end("", 0).await?;
    users.run(&chat, Pace::UntilStored(plan.mixed)).await?;
    end("a message of the realistic workload", users.counts()[0]).await?;
    Ok(stretches)
}
