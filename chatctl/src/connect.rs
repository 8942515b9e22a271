//! Builds a client configuration from the global flags, and opens a session.

use std::{path::Path, pin::pin, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_client::{Client, Config, Events, Start, Token, Trust};

use crate::{
    device::Device,
    failure::{Failure, TOKEN},
    options::Global,
    output,
};

/// The self-signed certificate of `chatd --dev`, relative to its working directory.
const DEV_CERTIFICATE: &str = "./chatd-data/tls/cert.pem";

/// The heartbeat of interactive commands. It is short because on QUIC only an unanswered PING reveals
/// that the server was killed.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(3);

/// After this time without a session, the user is told that the connection is still being tried.
const CONNECTING_NOTICE_DELAY: Duration = Duration::from_secs(1);

/// The user's token, and the name under which the user's devices are stored.
pub(crate) struct Person {
    pub(crate) token: Token,
    pub(crate) name: String,
}

pub(crate) fn person(global: &Global) -> Result<Person, Failure> {
    match (&global.as_person, &global.token, &global.token_file) {
        (_, Some(token), _) => Ok(Person {
            name: global
                .as_person
                .clone()
                .or_else(|| subject(token.trim()))
                .unwrap_or_else(|| "token".to_owned()),
            token: Token::Fixed(token.clone()),
        }),
        (_, None, Some(path)) => {
            let token = chat_input::text::read(path).map_err(|error| {
                Failure::new(TOKEN, format!("the token in {}: {error}", path.display()))
            })?;
            Ok(Person {
                name: global
                    .as_person
                    .clone()
                    .or_else(|| subject(token.trim()))
                    .unwrap_or_else(|| "token".to_owned()),
                token: Token::File(path.clone()),
            })
        }
        (Some(name), None, None) => {
            let token = Token::dev(name);
            // The folder follows the token, which names the app of an email address.
            let name = match &token {
                Token::Fixed(text) => subject(text),
                _ => None,
            }
            .unwrap_or_else(|| name.clone());
            Ok(Person { token, name })
        }
        (None, None, None) => Err(
            Failure::usage("who are you? no user or token was given").hint(
                "--as NAME for a server started with --dev, \
             otherwise --token, --token-file or CHATCTL_TOKEN",
            ),
        ),
    }
}

/// The subject of a token. It is not verified, because it only selects a directory.
fn subject(token: &str) -> Option<String> {
    if let Some(name) = token.strip_prefix("dev:") {
        return Some(name.to_owned());
    }
    let payload = token.split('.').nth(1)?.trim_end_matches('=');
    let payload = URL_SAFE_NO_PAD.decode(payload).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&payload).ok()?;
    match claims.get("sub")? {
        serde_json::Value::Number(number) => Some(number.to_string()),
        other => other.as_str().map(str::to_owned),
    }
}

pub(crate) fn config(global: &Global, token: Token, device: u64) -> Config {
    let mut config = Config::new(global.server().clone(), token, device);
    config.others = global.other_servers();
    config.encoding = global.frames.into();
    config.trust = trust(global);
    config.connect_timeout = Duration::from_secs(global.timeout);
    config.request_timeout = Duration::from_secs(global.timeout);
    config
}

/// The name of the device in the user's device list. `--device-name` is ASCII, but may be too long.
pub(crate) fn device_name(global: &Global) -> String {
    let name = global.device_name.chars();
    name.take(chat_wire::limits::NAME_BYTES).collect()
}

pub(crate) fn trust(global: &Global) -> Trust {
    match &global.ca_file {
        Some(path) => Trust::CaFile(path.clone()),
        None if global.server().is_loopback() && Path::new(DEV_CERTIFICATE).is_file() => {
            Trust::CaFile(DEV_CERTIFICATE.into())
        }
        None => Trust::System,
    }
}

/// Opens a session. Attempts last for [`Global::timeout`], so a remark shows early that the server
/// does not answer.
pub(crate) async fn connect(global: &Global, config: Config) -> Result<(Client, Events), Failure> {
    let mut connecting = pin!(Client::connect(config));
    if let Ok(connected) = tokio::time::timeout(CONNECTING_NOTICE_DELAY, &mut connecting).await {
        return Ok(connected?);
    }
    output::remark(&format!(
        "(no answer from {} yet, trying for {} s)",
        global.server(),
        global.timeout
    ));
    Ok(connecting.await?)
}

/// The session of a non-interactive command. It acknowledges nothing, so it marks no message as
/// DELIVERED.
pub(crate) struct OneShot {
    pub(crate) client: Client,
    pub(crate) events: Events,
    _device: Device,
}

/// Runs a command with a session, and always closes the session. A user whose connection is dropped
/// without a close would appear online for another minute.
pub(crate) async fn one_shot<T>(
    global: &Global,
    start: Start,
    command: impl AsyncFnOnce(&mut OneShot) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut session = open(global, start).await?;
    let done = command(&mut session).await;
    session.client.close().await;
    done
}

async fn open(global: &Global, start: Start) -> Result<OneShot, Failure> {
    let person = person(global)?;
    let device = Device::spare(global, &person.name)?;
    let mut config = config(global, person.token, device.id());
    config.auto_ack = false;
    config.device_name = "chatctl command".into();
    config.start = start;
    let (client, events) = connect(global, config).await?;
    Ok(OneShot {
        client,
        events,
        _device: device,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_a_token_is_named_by_its_subject() {
        // {"alg":"none"} . {"sub":"alice"}
        let token = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSJ9.";
        assert_eq!(subject(token).as_deref(), Some("alice"));
        assert_eq!(subject("dev:bob").as_deref(), Some("bob"));
        for wrong in ["", "a.b.c", "eyJ.!!!.x"] {
            assert_eq!(subject(wrong), None);
        }
    }
}
