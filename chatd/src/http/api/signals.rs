//! The route that shows a signal, such as a piece of a streamed message, without storing it.

use axum::{body::Bytes, http::StatusCode};
use chat_proto::{
    error::{Code, Refusal},
    frame,
    limits::{CUSTOM_TYPE_BYTES, SIGNAL_BYTES},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::{Call, TYPING};
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::{
    access::{Access, MESSAGES_WRITE},
    error::Error,
    input,
    messages::Recipient,
};

/// A signal to show.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewSignal {
    /// The sender's name.
    from: String,
    to: Recipient,
    /// `stream`, `typing`, or a name of the app's own of at most 128 bytes.
    #[serde(rename = "type")]
    kind: String,
    /// Any JSON of at most 4,096 bytes. For `typing` it is true or false, and for `stream` it has `id`, `offset` and `text`.
    #[serde(default)]
    data: Value,
}

/// Shows a signal on the devices that are connected. It is never stored, and may be lost.
#[utoipa::path(post, path = "/signals", tag = "messages", security(("key" = ["messages:write"])),
    request_body = NewSignal, responses((status = NO_CONTENT, description = "The signal is on its way.")))]
pub(super) async fn send_signal(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<StatusCode, Error> {
    context.api.caller.check_feature(Feature::Backend)?;
    let too_large = || {
        let text = format!("`data` has more than {SIGNAL_BYTES} bytes as JSON: send it in pieces");
        Refusal::new(Code::ContentTooLarge, text).into()
    };
    // A parsed value can take a hundred times the memory of its text.
    if body.len() > 8 * SIGNAL_BYTES {
        return Err(too_large());
    }
    let NewSignal {
        from,
        to,
        kind,
        data,
    } = input::json(&body)?;
    let is_piece = data["id"].as_str().is_some_and(|it| !it.is_empty())
        && data["offset"].is_u64()
        && data["text"].is_string()
        && (data["thread"].is_null() || data["thread"].is_string());
    match &kind[..] {
        TYPING if !data.is_boolean() => {
            return Err(Error::invalid(
                "the `data` of `typing` must be true or false",
            ));
        }
        "stream" if !is_piece => {
            return Err(Error::invalid(
                "the `data` of `stream` needs the strings `id` and `text`, and `offset` in bytes of UTF-8; a `thread` is a string too",
            ));
        }
        _ if !(1..=CUSTOM_TYPE_BYTES).contains(&kind.len()) => {
            return Err(Error::invalid(format!(
                "`type` must have 1 to {CUSTOM_TYPE_BYTES} bytes"
            )));
        }
        _ => {}
    }
    let conversation = to.resolve(&context)?.0;
    let signal = frame::Signal {
        conversation: conversation.0,
        user: context.user("from", &from)?.0,
        r#type: kind,
        data: data.to_string(),
    };
    if signal.data.len() > SIGNAL_BYTES {
        return Err(too_large());
    }
    let app = context.app.clone();
    let call = Call::Signal { app, signal };
    context
        .api
        .caller
        .call_home(chat_proto::ids::UserId(conversation.0).key(), call)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
