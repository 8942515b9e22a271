//! Prints the newest messages of a user's encrypted conversations. With a recovery key it restores them first, and with
//! `create` it archives them and prints a new key.

use std::error::Error;

use chat_app::{Chat, ChatOptions, Content, GroupKind};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [address, directory, user, rest @ ..] = &arguments[..] else {
        return Err("usage: recovery ADDRESS DIRECTORY USER [create|KEY]".into());
    };
    let chat = Chat::open(
        directory,
        user,
        ChatOptions::new(address, format!("dev:{user}")),
    )
    .await?;
    // Once the user's own notes exist, the device has published its keys.
    chat.encrypted_direct(user).await?;
    if let Some(key) = rest.first().filter(|it| *it != "create") {
        chat.restore_history(key).await?;
    }
    let (updates, mut rows) = (chat.conversations().updates(), Vec::new());
    while let Some(update) = updates.next().await? {
        update
            .changes
            .into_iter()
            .for_each(|it| it.apply(&mut rows));
        if !update.is_loading {
            break;
        }
    }
    for row in rows
        .iter()
        .filter(|it| it.kind == Some(GroupKind::Encrypted))
    {
        print(&chat, row.id, &format!("{directory}/download")).await?;
    }
    if rest == ["create"] {
        let key = chat.create_recovery_key().await?;
        chat.back_up_history().await?;
        println!("{key}");
    }
    Ok(())
}

async fn print(chat: &Chat, conversation: u64, path: &str) -> Result<(), Box<dyn Error>> {
    let (updates, mut entries) = (chat.timeline(conversation).updates(), Vec::new());
    while let Some(update) = updates.next().await? {
        update
            .changes
            .into_iter()
            .for_each(|it| it.apply(&mut entries));
        if !update.is_loading {
            break;
        }
    }
    for entry in entries {
        let (text, file) = match entry.content {
            Content::Notice { .. } => continue,
            Content::Deleted => ("(deleted)", Vec::new()),
            Content::Unreadable { .. } => ("(unreadable)", Vec::new()),
            Content::Media { .. } => {
                chat.download(conversation, entry.id, path).await?;
                (&*entry.text, std::fs::read(path)?)
            }
            _ => (&*entry.text, Vec::new()),
        };
        let reactions = Vec::from_iter(
            entry
                .reactions
                .iter()
                .map(|it| format!("{}:{}", it.emoji, it.count)),
        );
        println!(
            "{text}\t{}\t{}",
            reactions.join(","),
            String::from_utf8_lossy(&file)
        );
    }
    Ok(())
}
