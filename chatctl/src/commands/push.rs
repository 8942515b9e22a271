//! `chatctl push`: sets or removes this device's push subscription.

use chat_client::{
    Start,
    frame::{NativePush, push_subscribe::To},
};
use clap::Subcommand;
use serde_json::json;

use crate::{
    connect,
    device::Device,
    failure::Failure,
    options::{Format, Global},
    output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Register an APNs or FCM token, which chatd notifies itself or reports in the `push.needed` webhook.
    Subscribe {
        /// The push provider.
        #[arg(value_parser = ["apns", "fcm", "fcm-data"])]
        provider: String,
        /// The device's token at that provider. An APNs token is hexadecimal.
        push_token: String,
        /// The name of the server's push.credentials that reach this build of the app.
        #[arg(long, value_name = "NAME")]
        credentials: Option<String>,
    },
    /// Remove the subscription.
    Unsubscribe,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let subscribed = matches!(options, Options::Subscribe { .. });
    let person = connect::person(global)?;
    let device = Device::named(global, &person.name)?;
    let mut config = connect::config(global, person.token, device.id());
    config.auto_ack = false;
    config.start = device.state().map_or(Start::Fresh, Start::Saved);
    let (client, _events) = connect::connect(global, config).await?;
    let done = match options {
        Options::Subscribe {
            provider,
            push_token: token,
            credentials,
        } => {
            let provider = credentials.map_or(provider.clone(), |it| format!("{provider}:{it}"));
            client
                .push_subscribe(To::Native(NativePush { provider, token }))
                .await
        }
        Options::Unsubscribe => client.push_unsubscribe().await,
    };
    client.close().await;
    done?;
    match global.output {
        Format::Json => output::json(&json!({ "subscribed": subscribed })),
        Format::Table => output::say(if subscribed {
            "subscribed"
        } else {
            "unsubscribed"
        }),
    }
    Ok(())
}
