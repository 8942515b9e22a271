//! Prints the message of a notification, and on Linux the process's peak memory.

use chat_app::{ChatOptions, preview};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [address, ca_file, directory, user, conversation, msg_id] =
        Vec::from_iter(std::env::args().skip(1))
            .try_into()
            .map_err(|_| "usage: preview ADDRESS CA_FILE DIRECTORY USER CONVERSATION MSG_ID")?;
    let mut options = ChatOptions::new(address, format!("dev:{user}"));
    options.ca_file = Some(ca_file);
    let payload = [
        ("conversation".to_owned(), conversation),
        ("msg_id".to_owned(), msg_id),
    ];
    if let Some(entry) = preview(&directory, &user, options, payload.into()).await? {
        println!("{}: {}", entry.sender_display_name, entry.text);
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status
        .lines()
        .filter(|it| it.starts_with("VmHWM") || it.starts_with("RssFile"))
        .for_each(|it| println!("{it}"));
    Ok(())
}
