//! Serves PUSH_SUBSCRIBE and PUSH_UNSUBSCRIBE in a session.

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, push_subscribe::To},
};

use crate::base::level::Feature;
use crate::rpc::cost;
use crate::rpc::request::Request;
use crate::rpc::service::Call;
use crate::schema::command::queues::split_provider;
use crate::schema::command::queues::{FCM_DATA, PushChange};
use crate::session::exchange::{Exchange, Served};
use crate::session::interface::WebPushSettings;

/// The longest APNs or FCM token. Real ones have fewer than 300 bytes.
const MAX_TOKEN_BYTES: usize = 2048;
/// The longest provider, with the name of its credentials.
const MAX_PROVIDER_BYTES: usize = 64;

fn check(
    subscribe: &frame::PushSubscribe,
    settings: Option<&WebPushSettings>,
) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(Code::InvalidArgument, message));
    match (&subscribe.to, settings) {
        (None, _) => invalid("the subscription is missing: set `web` or `native`".into()),
        (Some(To::Web(_)), None) => Err(Refusal::new(
            Code::Unsupported,
            "this server has no Web Push key: its operator must set push.vapid_key_file",
        )),
        (Some(To::Web(web)), _) if web.p256dh.len() != 65 || web.p256dh[0] != 4 => {
            invalid("`web.p256dh` must be an uncompressed P-256 point of 65 bytes".into())
        }
        (Some(To::Web(web)), _) if web.auth.len() != 16 => {
            invalid("`web.auth` must have 16 bytes".into())
        }
        (Some(To::Web(web)), Some(settings)) => match settings.policy.url(&web.endpoint) {
            Ok(_) => Ok(()),
            Err(reason) => invalid(format!("`web.endpoint` is not allowed: {reason}")),
        },
        (Some(To::Native(native)), _)
            if !matches!(split_provider(native).0, "apns" | "fcm" | FCM_DATA) =>
        {
            invalid("`native.provider` must be \"apns\", \"fcm\" or \"fcm-data\"".into())
        }
        (Some(To::Native(native)), _) if native.provider.len() > MAX_PROVIDER_BYTES => invalid(
            format!("`native.provider` must have at most {MAX_PROVIDER_BYTES} bytes"),
        ),
        (Some(To::Native(native)), _) => {
            let is_printable = native.token.bytes().all(|it| it.is_ascii_graphic());
            if is_printable && (1..=MAX_TOKEN_BYTES).contains(&native.token.len()) {
                return Ok(());
            }
            invalid(format!(
                "`native.token` must have 1 to {MAX_TOKEN_BYTES} printable ASCII characters"
            ))
        }
    }
}

/// Sets the device's push subscription, or removes it if there is none.
pub(crate) fn subscribe(
    ex: &mut Exchange<'_>,
    subscription: Option<frame::PushSubscribe>,
) -> Served {
    ex.begin(Feature::Push)?;
    if let Some(subscription) = &subscription {
        if matches!(&subscription.to, Some(To::Native(it)) if it.provider == FCM_DATA) {
            ex.begin(Feature::Previews)?;
        }
        if matches!(&subscription.to, Some(To::Native(it)) if it.provider.contains(':')) {
            ex.begin(Feature::Backend)?;
        }
        check(subscription, ex.session.settings.web_push.as_ref())?;
    }
    let (origin, user) = (ex.origin(), ex.user());
    let call = Box::new(Call::Push(PushChange {
        user: user.0,
        device: ex.session.device.0,
        subscription,
    }));
    ex.ask_for(
        cost::SEND,
        ex.to_own_shard(Request::Service { origin, user, call }),
    )
}
