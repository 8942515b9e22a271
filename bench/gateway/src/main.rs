//! A conventional chat backend on PostgreSQL, used as a baseline. It is a WebSocket gateway with one commit
//! per send and in-process fan-out. `bench compare` builds and starts it.
//!
//! It implements only what the loads need. It accepts every token and has no limits, and only one instance
//! can run per database.

mod database;
mod frames;
mod inboxes;
mod online;
mod session;

use std::sync::Arc;

use anyhow::{Result, bail};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().collect();
    let (address, socket_folder, pool, has_inboxes) = match &arguments[1..] {
        [address, folder, pool] => (address, folder, pool, false),
        [address, folder, pool, flag] if flag == "--inboxes" => (address, folder, pool, true),
        _ => bail!("usage: gateway LISTEN_ADDRESS POSTGRES_SOCKET_FOLDER POOL_SIZE [--inboxes]"),
    };
    let database = database::Database::open(socket_folder, pool.parse()?, has_inboxes).await?;
    let online = Arc::new(online::Online::default());
    for (group, members) in database.groups().await? {
        online.add_group(group, members);
    }
    let listener = TcpListener::bind(address).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        let (database, online) = (database.clone(), Arc::clone(&online));
        tokio::spawn(async move {
            if let Err(error) = session::serve(stream, &database, &online).await {
                eprintln!("a session has ended: {error:#}");
            }
        });
    }
}
