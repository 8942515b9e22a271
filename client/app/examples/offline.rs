//! Queues a message, and prints its conversation until the server has accepted it.

use chat_app::{Chat, ChatError, ChatOptions};

#[tokio::main]
async fn main() -> Result<(), ChatError> {
    let address = std::env::args()
        .nth(1)
        .unwrap_or("ws://127.0.0.1:7443".into());
    let options = ChatOptions::new(address, "dev:alice".to_owned());
    let chat = Chat::open("chat-alice", "alice", options).await?;

    let bob = chat.direct("bob").await?;
    let key = chat.send(bob, "Hello, Bob").await?;

    let (updates, mut entries) = (chat.timeline(bob).updates(), Vec::new());
    while let Some(update) = updates.next().await? {
        for change in update.changes {
            change.apply(&mut entries);
        }
        match entries
            .iter()
            .find(|it| it.key == key)
            .and_then(|it| it.unsent.as_ref())
        {
            Some(item) => println!(
                "{}: {}",
                item.text,
                item.failure.as_deref().unwrap_or("queued")
            ),
            None => break,
        }
    }
    println!("The message is sent.");
    Ok(())
}
