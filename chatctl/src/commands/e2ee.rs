//! `chatctl e2ee`: end-to-end encrypted conversations. Each `--device-name` has its own encrypting device,
//! with its own keys and inbox cursor.

mod session;
mod show;

use std::{
    fs,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use chat_client::{
    Content, Target,
    frame::MediaReference,
    ids::{GroupId, MsgId, UserId},
};
use chat_e2ee::{ATTACHMENT_BYTES, Device, Plaintext};
use clap::Subcommand;
use serde_json::json;

use self::session::Session;
use super::{media, send::typed_text};
use crate::{
    failure::{FAILED, Failure, UNKNOWN},
    names::{self, Typed},
    options::Global,
    output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Create this device's keys and publish key packages, so that others can add it.
    Init,
    /// Create an encrypted group. Each member must have used encryption before.
    Create {
        /// The group's name, which the server sees.
        name: String,
        /// The other members, by name.
        members: Vec<String>,
    },
    /// Encrypt and send one message, and wait until it is durable.
    Send {
        /// A user's name, `group:NAME` or a group id.
        to: Typed,
        /// The text, or the file's caption; `-` reads it from standard input.
        #[arg(required_unless_present = "attach")]
        text: Vec<String>,
        /// A file of up to 100 MiB to encrypt and upload.
        #[arg(long, value_name = "FILE")]
        attach: Option<PathBuf>,
        /// The id of the message that this one replies to.
        #[arg(long, value_name = "MSG_ID", default_value_t = 0)]
        reply_to: i64,
        /// Reply in the thread of this message. The server sees that id.
        #[arg(long, value_name = "MSG_ID")]
        thread: Option<i64>,
    },
    /// Replace the text of a message that you sent.
    Edit {
        /// A user's name, `group:NAME` or a group id.
        with: Typed,
        /// The id of the message.
        msg_id: i64,
        /// The new text; `-` reads it from standard input.
        #[arg(required = true)]
        text: Vec<String>,
    },
    /// Add or remove a reaction to a message.
    React {
        /// A user's name, `group:NAME` or a group id.
        with: Typed,
        /// The id of the message.
        msg_id: i64,
        /// An emoji or a short name.
        emoji: String,
        /// Take the reaction back.
        #[arg(long)]
        remove: bool,
    },
    /// Report a message, which shows its decrypted content to the app's backend.
    Report {
        /// A user's name, `group:NAME` or a group id.
        with: Typed,
        /// The id of the message.
        msg_id: i64,
        /// Why you report it, for the app's moderators.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Print the decrypted messages and the device changes of a conversation.
    History {
        /// A user's name, `group:NAME` or a group id.
        with: Typed,
        /// Print only this message and the replies in its thread.
        #[arg(long, value_name = "MSG_ID")]
        thread: Option<i64>,
    },
    /// Find messages in this device's copy of the encrypted conversations, newest first.
    Search(super::search::Options),
    /// Print new messages of all encrypted conversations, and add devices that ask for it.
    Listen {
        /// Exit after this many messages.
        #[arg(long, value_name = "N", value_parser = crate::options::count::<u64>)]
        count: Option<u64>,
    },
    /// Download and decrypt the file of a message.
    Download {
        /// A user's name, `group:NAME` or a group id.
        with: Typed,
        /// The id of the message.
        msg_id: i64,
        /// Where to write the file. It must not exist.
        file: PathBuf,
    },
    /// Push-to-talk: talk from a file, or listen into one.
    #[command(subcommand)]
    Voice(super::voice::Options),
    /// Show the devices that can read a conversation, and its safety number.
    Devices {
        /// A user's name, `group:NAME` or a group id.
        with: Typed,
    },
    /// Add members with all their devices, as an admin.
    Add {
        /// `group:NAME` or a group id.
        group: Typed,
        /// The users, by name.
        #[arg(required = true)]
        members: Vec<String>,
    },
    /// Remove members with all their devices, as an admin.
    Remove {
        /// `group:NAME` or a group id.
        group: Typed,
        /// The users, by name.
        #[arg(required = true)]
        members: Vec<String>,
    },
    /// Replace this device's keys in a conversation.
    UpdateKeys {
        /// A user's name, `group:NAME` or a group id.
        with: Typed,
    },
    /// Give all devices of a stuck conversation new keys, as an admin.
    Reset {
        /// A user's name, `group:NAME` or a group id.
        with: Typed,
    },
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let listens = matches!(options, Options::Listen { .. });
    let mut session = Session::open(global, listens).await?;
    let done = match (options, session.catch_up().await) {
        (_, Err(failure)) => Err(failure),
        (Options::Listen { count }, Ok(())) => session.listen(global.output, count).await,
        (options, Ok(())) => Box::pin(command(global, options, &mut session.device)).await,
    };
    session.device.client().close().await;
    done
}

#[expect(clippy::too_many_lines, reason = "it has one arm for each command")]
async fn command(global: &Global, options: Options, device: &mut Device) -> Result<(), Failure> {
    match options {
        Options::Init | Options::Listen { .. } => {
            for conversation in device.conversations().await? {
                device.sync(GroupId(conversation.conversation)).await?;
            }
            let id = device.client().device().0.to_string();
            let line = format!("device {id} is ready for encrypted conversations");
            report(global, &line, &json!({"device": id}));
        }
        Options::Create { name, members } => {
            let group = device.create_group(&name, &members).await?.0.to_string();
            let line = format!("created the encrypted group {name}, id {group}");
            report(global, &line, &json!({"group": group}));
        }
        Options::Send {
            to,
            text,
            attach,
            reply_to,
            thread,
        } => {
            let text = typed_text(&text)?;
            let group = match &to {
                Typed::Person(name) => device.direct(name).await?,
                _ => find(device, &to).await?,
            };
            let plaintext = match attach {
                Some(path) => upload(device, path, text).await?,
                None if text.is_empty() => return Err(Failure::usage("the text is empty")),
                None => Plaintext::text(text),
            };
            let plaintext = plaintext.reply_to(reply_to).in_thread(thread.unwrap_or(0));
            send(global, device, group, plaintext).await?;
        }
        Options::Edit { with, msg_id, text } => {
            let group = find(device, &with).await?;
            let edit = edit(device, group, msg_id, &text)?;
            send(global, device, group, edit).await?;
        }
        Options::React {
            with,
            msg_id,
            emoji,
            remove,
        } => {
            let group = find(device, &with).await?;
            entry(device, group, msg_id)?;
            let reaction = Plaintext::reaction(msg_id, emoji, remove);
            send(global, device, group, reaction).await?;
        }
        Options::Report {
            with,
            msg_id,
            reason,
        } => {
            let group = find(device, &with).await?;
            entry(device, group, msg_id)?;
            device
                .report(group, msg_id, reason.unwrap_or_default())
                .await?;
            super::reports::reported(global, msg_id);
        }
        Options::Search(options) => {
            let within = match &options.within {
                Some(with) => Some(find(device, with).await?.into()),
                None => None,
            };
            let query = options.query(device.client(), within).await?;
            let mut found = device.search(&query).await?;
            found.truncate(options.limit);
            show::results(global.output, device, &found).await?;
            options.conclude(global.output, found.len());
        }
        Options::History {
            with,
            thread: Some(root),
        } => {
            let group = find(device, &with).await?;
            let entries = device.thread(group, root).await?;
            show::entries(global.output, device, group, &entries, "").await?;
        }
        Options::History { with, thread: None } => {
            let group = find(device, &with).await?;
            show::entries(global.output, device, group, &device.transcript(group)?, "").await?;
            device.take_new(group)?;
        }
        Options::Download { with, msg_id, file } => {
            let group = find(device, &with).await?;
            download(global, device, &entry(device, group, msg_id)?, &file).await?;
        }
        Options::Voice(options) => {
            let group = find(device, options.conversation()).await?;
            let talks = matches!(options, super::voice::Options::Talk(_));
            Box::pin(super::voice::run_encrypted(global, options, device, group)).await?;
            if talks {
                show::unreadable_by(device, group).await;
            }
        }
        Options::Devices { with } => {
            let group = find(device, &with).await?;
            show::devices(global.output, device, group).await?;
        }
        Options::Add { group, members } => {
            let group = find(device, &group).await?;
            device.add_members(group, &members).await?;
            show::devices(global.output, device, group).await?;
        }
        Options::Remove { group, members } => {
            let group = find(device, &group).await?;
            let users = member_ids(device, group, &members).await?;
            device.remove_members(group, &users).await?;
            show::devices(global.output, device, group).await?;
        }
        Options::UpdateKeys { with } => {
            let group = find(device, &with).await?;
            let epoch = device.update_keys(group).await?.to_string();
            let line = format!("this device has new keys from epoch {epoch} on");
            report(global, &line, &json!({"epoch": epoch}));
        }
        Options::Reset { with } => {
            let group = find(device, &with).await?;
            device.reset(group).await?;
            show::devices(global.output, device, group).await?;
        }
    }
    Ok(())
}

fn edit(
    device: &Device,
    group: GroupId,
    msg_id: i64,
    text: &[String],
) -> Result<Plaintext, Failure> {
    if entry(device, group, msg_id)?.event.sender != device.client().user().0 {
        return Err(Failure::new(FAILED, "only its author may edit a message"));
    }
    Ok(Plaintext::edit(msg_id, Content::text(typed_text(text)?)))
}

async fn download(
    global: &Global,
    device: &Device,
    entry: &chat_e2ee::Entry,
    file: &Path,
) -> Result<(), Failure> {
    let bytes = device.download(entry).await?;
    write_new(file, &bytes)
        .map_err(|error| Failure::new(FAILED, format!("{}: {error}", file.display())))?;
    let line = format!("wrote {} bytes to {}", bytes.len(), file.display());
    report(global, &line, &json!({"bytes": bytes.len()}));
    Ok(())
}

/// Writes a decrypted file, which only its owner can read.
fn write_new(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options.open(path)?.write_all(bytes)
}

fn report(global: &Global, line: &str, value: &serde_json::Value) {
    output::result(global.output, line, value);
}

/// Resolves an existing encrypted conversation, and brings it up to date.
async fn find(device: &mut Device, typed: &Typed) -> Result<GroupId, Failure> {
    let group = match names::target(device.client(), typed).await? {
        Target::Group(group) => group,
        Target::Name(name) => device.find_direct(&name).await?.ok_or_else(|| {
            let none = format!("you have no encrypted conversation with {name}");
            Failure::new(FAILED, none).hint(
                "`chatctl e2ee send` starts one; after an erasure the old one has no name, so pass \
                 the id that `chatctl conversations` shows",
            )
        })?,
        Target::User(_) => return Err(Failure::usage("name the user instead of the user's id")),
    };
    device.sync(group).await?;
    Ok(group)
}

fn entry(device: &Device, group: GroupId, msg_id: i64) -> Result<chat_e2ee::Entry, Failure> {
    let mut history = device.transcript(group)?.into_iter();
    history.find(|it| it.event.msg_id == msg_id).ok_or_else(|| {
        Failure::new(FAILED, format!("the conversation has no message {msg_id}"))
            .hint("`chatctl e2ee history` shows the ids")
    })
}

async fn member_ids(
    device: &Device,
    group: GroupId,
    names: &[String],
) -> Result<Vec<UserId>, Failure> {
    let members = device.members(group).await?;
    let id = |name: &String| {
        let member = members.iter().find(|member| member.name == *name);
        let missing = || Failure::new(FAILED, format!("{name} is not a member of the group"));
        member.map(|it| UserId(it.user)).ok_or_else(missing)
    };
    names.iter().map(id).collect()
}

/// Uploads a file. A picture or a video loses its metadata, such as its location, as in `chatctl media`.
async fn upload(device: &Device, path: PathBuf, caption: String) -> Result<Plaintext, Failure> {
    let unusable = |why: String| Failure::usage(format!("{}: {why}", path.display()));
    let size = path.metadata().map_err(|it| unusable(it.to_string()))?;
    if !size.is_file() || size.len() > ATTACHMENT_BYTES {
        return Err(unusable("it is not a regular file of up to 100 MiB".into()));
    }
    let mut about = MediaReference {
        name: path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into(),
        mime_type: media::file_type::of(&path).into(),
        caption,
        ..MediaReference::default()
    };
    let bytes = match media::picture(&path).map_err(unusable)? {
        Some(picture) => {
            (about.mime_type, about.dimensions) = (picture.mime_type.into(), picture.dimensions);
            picture.bytes
        }
        None => {
            let cleaned = fs::read(&path).and_then(|bytes| {
                let mut file = std::io::Cursor::new(bytes);
                chat_picture::clean_movie(&mut file).map(|()| file.into_inner())
            });
            cleaned.map_err(|it| unusable(it.to_string()))?.into()
        }
    };
    Ok(device.upload(&bytes, about).await?)
}

async fn send(
    global: &Global,
    device: &mut Device,
    group: GroupId,
    plaintext: Plaintext,
) -> Result<(), Failure> {
    // The device's own patience ends first, and says why it could not send.
    let limit = Duration::from_secs(global.timeout.saturating_mul(2));
    let sending = tokio::time::timeout(limit, media::send_encrypted(device, group, plaintext));
    let sent = sending.await.map_err(|_| {
        Failure::new(UNKNOWN, format!("no answer within {} s", limit.as_secs()))
            .hint(media::SEND_AGAIN)
    })??;
    let time = output::time(MsgId(sent.msg_id).unix_ms());
    let value = json!({
        "msgId": sent.msg_id.to_string(),
        "conversation": group.0.to_string(),
        "unreadableBy": show::unreadable_by(device, group).await,
    });
    report(
        global,
        &format!("sent at {time}, message {}", sent.msg_id),
        &value,
    );
    Ok(())
}

impl From<chat_e2ee::Error> for Failure {
    fn from(error: chat_e2ee::Error) -> Self {
        use chat_e2ee::Error;
        let failure = Self::new(FAILED, error.to_string());
        match error {
            Error::Request(error) => error.into(),
            Error::Send(error) => error.into(),
            Error::Media(error) => error.into(),
            Error::NoKeyPackage(_) => failure.hint(
                "unless the name is wrong or the user was erased, that user runs `chatctl e2ee init`",
            ),
            Error::NotJoined => {
                failure.hint("any member's `chatctl e2ee listen` or `send` adds this device")
            }
            Error::Diverged => failure.hint("an admin runs `chatctl e2ee reset`"),
            _ => failure,
        }
    }
}
