//! `chatctl voice`: talks from an Ogg Opus file, and listens into one. The packets pass unchanged between
//! the file and the network, so chatctl needs no codec.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    time::Duration,
};

use chat_client::{
    Client, Content, Start,
    frame::{MediaReference, Sent, floor::End},
    ids::GroupId,
    media::Upload,
    voice::{Floor, FloorError, Heard, Listener},
};
use chat_e2ee::Device;
use chat_voice::{Capture, MIME_TYPE, PACKET_MS, Recording};
use chat_wire::limits::{FLOOR_MS, VOICE_BYTES_A_SECOND};
use clap::{Args, Subcommand};
use serde_json::json;

use super::media;
use crate::{
    connect,
    failure::{FAILED, Failure, UNKNOWN},
    names::{self, Typed},
    options::{Format, Global},
    output,
};

/// A file is read up to here, which is far more than a minute at the highest bit rate.
const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;
const FILE_NAME: &str = "voice.opus";
const CONVERT: &str = "convert it with `opusenc --bitrate 24 --downmix-mono IN.wav OUT.opus`";

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Take the floor, play a file to the listeners, and send it as a voice message.
    Talk(Talk),
    /// Wait for the next speaker, and write what is said to a file.
    Listen(Listen),
}

#[derive(Args, Debug)]
pub(crate) struct Talk {
    /// The conversation: a user's name, `user:ID`, `group:NAME`, or a group id.
    to: Typed,
    /// An Ogg Opus file of at most 60 seconds, in packets of 20 ms.
    file: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct Listen {
    /// The conversation: a user's name, `user:ID`, `group:NAME`, or a group id.
    to: Typed,
    /// The Ogg Opus file to write.
    file: PathBuf,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    match options {
        Options::Talk(options) => {
            let (recording, ogg) = read(&options.file)?;
            connect::one_shot(global, Start::Fresh, async |session| {
                talk(global, &session.client, &options, &recording, ogg).await
            })
            .await
        }
        Options::Listen(options) => {
            connect::one_shot(global, Start::Fresh, async |session| {
                let conversation = names::conversation(&session.client, &options.to).await?;
                let listener = session.client.listen_to_voice(conversation).await?;
                // The server closes a session that takes no events while it waits for a speaker.
                let discard = async {
                    while session.events.recv().await.is_some() {}
                    std::future::pending().await
                };
                tokio::select! {
                    arrived = listen(global, listener, None, &options.file) => arrived,
                    never = discard => never,
                }
            })
            .await
        }
    }
}

impl Options {
    pub(super) const fn conversation(&self) -> &Typed {
        match self {
            Self::Talk(Talk { to, .. }) | Self::Listen(Listen { to, .. }) => to,
        }
    }
}

/// `chatctl e2ee voice`: the same commands in an encrypted group.
pub(super) async fn run_encrypted(
    global: &Global,
    options: Options,
    device: &mut Device,
    group: GroupId,
) -> Result<(), Failure> {
    match options {
        Options::Talk(options) => {
            let (recording, ogg) = read(&options.file)?;
            let played = play(device.request_floor(group).await?, &recording).await;
            let about = MediaReference {
                name: FILE_NAME.into(),
                mime_type: MIME_TYPE.into(),
                duration_ms: recording.duration_ms(),
                ..MediaReference::default()
            };
            let message = device.upload(&ogg, about).await;
            let sending = media::send_encrypted(device, group, message.map_err(not_stored)?);
            report(global, &recording, played, Box::pin(sending)).await
        }
        Options::Listen(options) => {
            let listener = device.listen_to_voice(group).await?;
            listen(global, listener, Some((device, group)), &options.file).await
        }
    }
}

/// Reads a file, and checks that it fits into one grant. Returns its packets and the voice message, which
/// has the file's output gain but not its tags.
fn read(path: &Path) -> Result<(Recording, Vec<u8>), Failure> {
    let wrong = |why: String| Failure::usage(format!("{}: {why}", path.display()));
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| wrong(error.to_string()))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(wrong(format!("it has more than {MAX_FILE_BYTES} bytes")).hint(CONVERT));
    }
    let (recording, gain) =
        Recording::from_ogg_with_gain(&bytes).map_err(|it| wrong(it.to_string()).hint(CONVERT))?;
    let duration_ms = u64::from(recording.duration_ms());
    if duration_ms > FLOOR_MS {
        let long = format!("it lasts {duration_ms} ms, and a grant {FLOOR_MS} ms at most");
        return Err(wrong(long).hint("split it into shorter files"));
    }
    let audio_bytes: u64 = recording.packets.iter().map(|it| it.len() as u64).sum();
    if audio_bytes * 1_000 > VOICE_BYTES_A_SECOND * duration_ms {
        let limit = VOICE_BYTES_A_SECOND * 8 / 1_000;
        return Err(wrong(format!("its bit rate is above {limit} kbit/s")).hint(CONVERT));
    }
    let ogg = recording.to_ogg_with_gain(gain);
    Ok((recording, ogg))
}

fn floor_failure(error: FloorError) -> Failure {
    match error {
        FloorError::Request(error) => error.into(),
        other => Failure::new(FAILED, other.to_string()),
    }
}

async fn talk(
    global: &Global,
    client: &Client,
    options: &Talk,
    recording: &Recording,
    ogg: Vec<u8>,
) -> Result<(), Failure> {
    let conversation = names::conversation(client, &options.to).await?;
    let floor = client.request_floor(conversation).await;
    let played = play(floor.map_err(floor_failure)?, recording).await;
    let upload = Upload::bytes(ogg, MIME_TYPE).name(FILE_NAME);
    let file = MediaReference {
        duration_ms: recording.duration_ms(),
        ..client.upload(upload).await.map_err(not_stored)?
    };
    let files = media::files_of(&file);
    let sending = async {
        let to = names::target(client, &options.to).await?;
        Ok(client.send(to, Content::Media(file)).await?.await?)
    };
    let sent = report(global, recording, played, sending).await;
    media::delete_if_refused(client, &files, sent).await
}

/// Explains that only the voice message has failed.
fn not_stored(error: impl Into<Failure>) -> Failure {
    let hint = "the listeners have heard the file, but it was not stored as a voice message";
    error.into().hint(hint)
}

/// Waits until the voice message is durable, and prints it.
async fn report(
    global: &Global,
    recording: &Recording,
    played: u32,
    sending: impl Future<Output = Result<Sent, Failure>>,
) -> Result<(), Failure> {
    let sent = tokio::time::timeout(Duration::from_secs(global.timeout), sending).await;
    let unknown = "no answer in time: whether the voice message was committed is not known";
    let sent = sent.map_err(|_| Failure::new(UNKNOWN, unknown))?;
    let (msg_id, live_ms) = (sent?.msg_id, played * PACKET_MS);
    match global.output {
        Format::Json => output::json(&json!({
            "msgId": msg_id.to_string(),
            "durationMs": recording.duration_ms(),
            "liveMs": live_ms,
        })),
        Format::Table => output::say(&format!("talked for {live_ms} ms, voice message {msg_id}")),
    }
    Ok(())
}

/// Sends the packets in real time, and returns how many were sent before the grant ended.
async fn play(mut floor: Floor, recording: &Recording) -> u32 {
    let mut ticks = tokio::time::interval(Duration::from_millis(PACKET_MS.into()));
    let mut played = 0;
    for packet in &recording.packets {
        ticks.tick().await;
        if let Err(error) = floor.send(packet.clone()) {
            output::remark(&format!("({error})"));
            break;
        }
        played += 1;
    }
    // The last packet plays to its end, so that the release does not overtake it.
    ticks.tick().await;
    if let Err(error) = floor.release().await {
        output::remark(&format!("(the floor becomes free by itself: {error})"));
    }
    played
}

/// Writes the next burst to a file. In an encrypted group, `keys` has the device that decrypts it.
async fn listen(
    global: &Global,
    mut listener: Listener,
    mut keys: Option<(&mut Device, GroupId)>,
    path: &Path,
) -> Result<(), Failure> {
    let unwritable = |error| Failure::new(FAILED, format!("{}: {error}", path.display()));
    // A path that cannot be written must fail now, and an existing file must survive an interruption.
    let opened = File::options().append(true).create(true).open(path);
    opened.map_err(unwritable)?;
    output::remark("(listening)");
    let (mut capture, mut speaker) = (Capture::default(), String::new());
    let end = loop {
        let arrived = tokio::select! {
            arrived = listener.next() => arrived?,
            signal = tokio::signal::ctrl_c() => {
                signal?;
                break End::None;
            }
        };
        match arrived {
            Heard::Started(floor) => {
                output::remark(&format!("({} is speaking)", floor.speaker_name));
                if let Some((device, group)) = &mut keys {
                    Box::pin(device.decrypt_burst(*group, &mut listener, &floor)).await?;
                } else if !floor.salt.is_empty() {
                    let encrypted = Failure::new(FAILED, "the group is end-to-end encrypted");
                    return Err(encrypted.hint("use `chatctl e2ee voice listen`"));
                }
                speaker = floor.speaker_name;
            }
            Heard::Packet { seq, data } => capture.add(seq, data),
            Heard::Ended(end) if capture.received() > 0 => break end,
            Heard::Ended(_) => {}
        }
    };
    let received = capture.received();
    if received == 0 {
        return Err(Failure::new(FAILED, "nobody has spoken"));
    }
    let recording = capture.finish();
    std::fs::write(path, recording.to_ogg()).map_err(unwritable)?;
    let (duration_ms, lost) = (recording.duration_ms(), recording.packets.len() - received);
    match global.output {
        Format::Json => output::json(&json!({
            "speaker": speaker,
            "durationMs": duration_ms,
            "lostPackets": lost,
            "end": end.as_str_name(),
        })),
        Format::Table => output::say(&format!(
            "{speaker} spoke for {duration_ms} ms, {lost} packets were lost"
        )),
    }
    Ok(())
}
