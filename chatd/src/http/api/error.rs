//! The errors of the server API: an HTTP status, and a JSON body with a stable code.

use axum::{
    Json,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use chat_proto::error::{Code, Refusal};
use serde::Serialize;
use utoipa::ToSchema;

/// Why a request, or an item of a batch, has failed.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Error {
    #[serde(skip)]
    status: StatusCode,
    /// The header Retry-After of a 429 or a 503.
    #[serde(skip)]
    retry_after_s: u32,
    /// A stable name, such as `NOT_FOUND`.
    #[schema(value_type = String)]
    code: &'static str,
    /// The cause and the fix, for people.
    message: String,
    /// Whether the same request can succeed later.
    retryable: bool,
    /// For an imported message that is stored, what is missing of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub lost: Option<Lost>,
}

/// The parts of an imported message that are not stored.
#[derive(Clone, Copy, Debug, Default, Serialize, ToSchema)]
pub(super) struct Lost {
    pub reactions: u32,
    pub pin: bool,
}

/// The body of every error response.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ErrorResponse {
    error: Error,
}

impl Error {
    pub(super) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self {
            status,
            retry_after_s: 1,
            lost: None,
            code,
            message: message.into(),
            retryable: matches!(
                status,
                StatusCode::SERVICE_UNAVAILABLE
                    | StatusCode::REQUEST_TIMEOUT
                    | StatusCode::GATEWAY_TIMEOUT
                    | StatusCode::TOO_MANY_REQUESTS
            ),
        }
    }

    pub(super) fn rate_limited(wait_ms: u32) -> Self {
        let text =
            "this app has exceeded api.requests_per_second at this node: wait for Retry-After";
        Self {
            retry_after_s: wait_ms.div_ceil(1000),
            ..Self::new(StatusCode::TOO_MANY_REQUESTS, "RATE_LIMITED", text)
        }
    }

    pub(super) fn low_on_memory() -> Self {
        let text = "this node has no memory for the request now, so it had no effect: wait for Retry-After, and send fewer requests at once";
        Self::new(StatusCode::TOO_MANY_REQUESTS, "OVERLOADED", text)
    }

    pub(super) const fn is_retryable(&self) -> bool {
        self.retryable
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Refusal::new(Code::InvalidArgument, message).into()
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let Refusal {
            code,
            message,
            retry_after_ms,
            ..
        } = refusal;
        let status = match code {
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::ContentTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Code::Conflict
            | Code::LastOwner
            | Code::NameCollision
            | Code::NotMember
            | Code::NotAllowed
            | Code::Banned
            | Code::MessageDeleted
            | Code::Unsupported => StatusCode::CONFLICT,
            Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Code::RateLimited => StatusCode::TOO_MANY_REQUESTS,
            code if code.retryable() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        // A backend sees no WELCOME, to which the messages for clients refer.
        let message = message
            .replace("see `limits` of WELCOME", "see the cluster.* settings")
            .replace("`seenUpTo`", "`seen_up_to`")
            .replace(
                "date ids by `serverTimeMs` of WELCOME",
                "check this machine's clock",
            );
        Self {
            retry_after_s: retry_after_ms.unwrap_or(0).div_ceil(1000).max(1),
            ..Self::new(status, code.name(), message)
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let extra = match self.status {
            StatusCode::UNAUTHORIZED => {
                Some((header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")))
            }
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                Some((header::RETRY_AFTER, self.retry_after_s.into()))
            }
            _ => None,
        };
        let mut response = (self.status, Json(ErrorResponse { error: self })).into_response();
        if let Some((name, value)) = extra {
            response.headers_mut().insert(name, value);
        }
        response
    }
}

/// Gives the errors of the listener and the router the same body as those of the routes.
pub(super) fn as_json(response: Response) -> Response {
    let status = response.status();
    let kind = response.headers().get(header::CONTENT_TYPE);
    if status.is_success() || kind.is_some_and(|kind| kind == "application/json") {
        return response;
    }
    let (code, message) = match status {
        StatusCode::TOO_MANY_REQUESTS => return Error::low_on_memory().into_response(),
        StatusCode::NOT_FOUND => (
            "NOT_FOUND",
            "there is no such route: see /server/v1/openapi.json",
        ),
        StatusCode::METHOD_NOT_ALLOWED => (
            "METHOD_NOT_ALLOWED",
            "the header Allow lists this route's methods",
        ),
        StatusCode::PAYLOAD_TOO_LARGE => (
            "BODY_TOO_LARGE",
            "the body is longer than 2 MiB: send smaller batches",
        ),
        StatusCode::REQUEST_TIMEOUT => (
            "TIMEOUT",
            "the body took too long to arrive: repeat the request",
        ),
        StatusCode::GATEWAY_TIMEOUT => (
            "TIMEOUT",
            "the request took too long, and may have taken effect: repeat it",
        ),
        _ => ("INVALID_ARGUMENT", "the request is malformed or truncated"),
    };
    let mut json = Error::new(status, code, message).into_response();
    *json.extensions_mut() = response.extensions().clone();
    for name in [header::ALLOW, header::CONNECTION] {
        if let Some(value) = response.headers().get(&name) {
            json.headers_mut().insert(name, value.clone());
        }
    }
    json
}
