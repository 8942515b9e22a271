//! Measures what a channel's message costs: the bytes logged for it, and the CPU of a delivery.

use anyhow::{Result, bail};
use chat_wire::frame::target::To;
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::{
    loads::{
        channel::{self, Large},
        group,
    },
    node::{self, Node},
    report::{Threshold, print_median},
    service::{Chat, Device, Received, Service as _, Session as _, names},
};

/// The members of the channel against which a large one is compared.
const FEW_MEMBERS: u32 = 100;
/// Each write of the WAL is padded to 4 KiB, which would hide the size of a single message.
const IN_FLIGHT: u32 = 200;

/// The command line of `bench channel-bytes`.
#[derive(clap::Args)]
pub(crate) struct BytesPlan {
    /// Members of the large channel.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    members: u32,
    /// Messages to each channel.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..))]
    messages: u32,
}

/// Prints the bytes logged per message in a small and a large channel, and their ratio.
///
/// # Errors
/// If a request is refused.
pub(crate) async fn bytes(plan: &BytesPlan) -> Result<()> {
    let mut logged = Vec::new();
    for members in [FEW_MEMBERS, plan.members] {
        let node = node::start(None, &[]).await?;
        let chat = Chat::at(std::slice::from_ref(&node))?;
        let names = names("member", members as usize);
        let to = To::Group(channel::create(&chat, &names).await?);
        let mut sender = chat.open(&names[0], 0).await?;
        let before = channel::logged_at_rest(&node).await?;
        send(&mut sender, &to, plan.messages).await?;
        let each = (channel::logged_at_rest(&node).await? - before) / f64::from(plan.messages);
        print_median(
            &format!("channel of {members}: logged per message"),
            "bytes",
            &[each],
        );
        logged.push(each);
    }
    let name = format!(
        "logged per message, channel of {} against {FEW_MEMBERS}",
        plan.members
    );
    Threshold::at_most(name, "×", (1.2, 1.0)).print(&[logged[1] / logged[0]]);
    Ok(())
}

/// Sends messages, with [`IN_FLIGHT`] of them unanswered at a time.
async fn send(sender: &mut Device, to: &To, messages: u32) -> Result<()> {
    let (mut sent, mut answered) = (0, 0);
    while answered < messages {
        while sent < messages.min(answered + IN_FLIGHT) {
            sender.send(to, sent.into());
            sent += 1;
        }
        sender.flush().await?;
        let mut next = Some(sender.next().await?);
        while let Some(received) = next {
            match received {
                Received::Sent => answered += 1,
                Received::Refused(why) => bail!("a send was refused: {why}"),
                Received::Messages(..) | Received::Other => {}
            }
            next = sender.arrived()?;
        }
    }
    Ok(())
}

/// The command line of `bench channel-delivery`.
#[derive(clap::Args)]
pub(crate) struct DeliveryPlan {
    /// Members of the channel.
    #[arg(long, default_value_t = 100_000)]
    members: usize,
    /// Members who are online.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(2..))]
    online: u16,
    /// Seconds of load on each system.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// A built gateway, instead of one that this command builds.
    #[cfg(feature = "compare")]
    #[arg(long, value_name = "PATH")]
    gateway: Option<std::path::PathBuf>,
}

/// Prints the server's CPU for a delivery to one online member. With the feature `compare`, it
/// measures PostgreSQL with the gateway too, and prints the ratio.
///
/// # Errors
/// If a member does not get a message.
pub(crate) async fn delivery(plan: &DeliveryPlan) -> Result<()> {
    // Servers inherit the limit.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files)?;
    let node = node::start(None, &[]).await?;
    let chat = Chat::at(std::slice::from_ref(&node))?;
    let own = measure("chatd", plan, chat, Some(&node)).await;
    drop(node);
    #[cfg(feature = "compare")]
    return compare(plan, own?).await;
    #[cfg(not(feature = "compare"))]
    own.map(drop)
}

async fn measure(
    system: &str,
    plan: &DeliveryPlan,
    chat: Chat,
    node: Option<&Node>,
) -> Result<f64> {
    let members = plan.members;
    let large = Large {
        chat,
        members,
        node,
    };
    let found = group::round(&large, plan.online.into(), plan.seconds).await?;
    let work = format!("{system}, channel of {members} with {} online", plan.online);
    print_median(
        &format!("{work}: CPU a delivery"),
        "µs",
        &[found.cost.cpu_us],
    );
    print_median(
        &format!("{work}: last member has it, p50"),
        "ms",
        &[found.last_ms],
    );
    Ok(found.cost.cpu_us)
}

#[cfg(feature = "compare")]
async fn compare(plan: &DeliveryPlan, own_us: f64) -> Result<()> {
    use crate::compare::{
        postgres::{Layout, Postgres, Programs},
        system::System as _,
    };
    /// Connections of the gateway to PostgreSQL, as in `bench compare`.
    const POOL: usize = 16;
    let programs = Programs::find(plan.gateway.as_deref())?;
    let postgres = Postgres::start(&programs, Layout::OneRow, POOL, None).await?;
    let other_us = measure(
        "PostgreSQL with the gateway",
        plan,
        postgres.service()?,
        None,
    )
    .await?;
    let name = "CPU a channel delivery, against PostgreSQL with the gateway";
    Threshold::at_most(name, "×", (1.0, 1.0)).print(&[own_us / other_us]);
    Ok(())
}
