//! Reads the body of a request whole, with a length or in chunks, within the limits of its port.

use std::time::Duration;

use axum::{
    body::Body,
    http::{Response, StatusCode, header},
    response::IntoResponse as _,
};
use http_body_util::BodyExt as _;

use super::activity::{Activity, Phase};
use super::profile::{BODY_BYTES, Profile};
use crate::telemetry::metrics::memory::Charge;

/// A body up to this size is taken however many others there are.
const SHORT_BODY_BYTES: usize = 16 * 1024;
/// For how long the body of a request that was refused for its length is read and discarded.
const LINGER: Duration = Duration::from_secs(2);

/// Each chunk is copied at once, because even a short one keeps its whole read buffer alive. Only bytes that have
/// arrived are charged, so an announced length takes no memory from others.
pub(super) async fn read_whole(
    mut body: Body,
    profile: Profile,
    charge: &mut Charge,
    activity: &Activity,
) -> Result<Vec<u8>, fn() -> Response<Body>> {
    let mut whole = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            return Err(malformed);
        };
        activity.enter(Phase::Transferring);
        let before = whole.capacity();
        whole.extend_from_slice(&frame.into_data().unwrap_or_default());
        if whole.len() > profile.body_bytes {
            activity.limit_reads(None);
            linger(body);
            return Err(too_long);
        }
        if charge.add(whole.capacity() - before) > profile.all_bodies_bytes
            && whole.len() > SHORT_BODY_BYTES
        {
            drop(whole);
            *charge = Charge::default();
            discard(body).await;
            return Err(|| StatusCode::TOO_MANY_REQUESTS.into_response());
        }
    }
    Ok(whole)
}

/// Closing a socket with unread data resets the connection, and the client would lose the response.
pub(super) fn linger(body: Body) {
    tokio::spawn(tokio::time::timeout(LINGER, discard(body)));
}

async fn discard(mut body: Body) {
    while let Some(Ok(_)) = body.frame().await {}
}

fn malformed() -> Response<Body> {
    let text = "the body is truncated, or its chunks are malformed or take more than twice the size limit\n";
    (
        StatusCode::BAD_REQUEST,
        [(header::CONNECTION, "close")],
        text,
    )
        .into_response()
}

pub(super) fn too_long() -> Response<Body> {
    let text = format!("the body is longer than {BODY_BYTES} bytes\n");
    let close = [(header::CONNECTION, "close")];
    (StatusCode::PAYLOAD_TOO_LARGE, close, text).into_response()
}
