//! A bot that repeats each text that it receives, and resumes after a restart.

use std::{env, fs, io::ErrorKind};

use chat_client::frame::{content::Kind, event::What};
use chat_client::{Client, Config, Content, Incoming, Queue, Start, Token, ids::ConversationId};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoint = env::args().nth(1).unwrap_or("ws://127.0.0.1:7443".into());
    let mut config = Config::new(endpoint.parse()?, Token::dev("echo"), 1);
    config.queue = Queue::Disk {
        path: "echo.queue".into(),
        bound: 1024,
    };
    config.start = match fs::read("echo.json") {
        Ok(saved) => Start::Saved(serde_json::from_slice(&saved)?),
        Err(error) if error.kind() == ErrorKind::NotFound => Start::From(0),
        Err(error) => return Err(error.into()),
    };
    let (client, mut events) = Client::connect(config).await?;

    while let Some(incoming) = events.recv().await {
        let event = match incoming {
            // The inbox also has the bot's own messages.
            Incoming::Event(event) if event.sender != client.user().0 => event,
            Incoming::Closed(error) => return Err(error.into()),
            _ => continue,
        };
        if let Some(What::Message(message)) = event.what
            && let Some(Kind::Text(text)) = message.content.and_then(|content| content.kind)
        {
            let to = ConversationId(event.conversation).into();
            let queued = client.send(to, Content::text(&text)).await?;
            // The reply is in the queue file, so the cursor can be saved.
            fs::write("echo.json.new", serde_json::to_vec(&client.state())?)?;
            fs::rename("echo.json.new", "echo.json")?;
            println!("{} wrote {text:?}", event.sender_name);
            if let Err(error) = queued.await {
                eprintln!("the reply was not sent: {error}");
            }
        }
    }
    Ok(())
}
