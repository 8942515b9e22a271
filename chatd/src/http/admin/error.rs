//! Error responses of the admin port: a plain-text body, and a code in a header.

use axum::{
    http::{HeaderValue, StatusCode},
    response::{IntoResponse, Response},
};
use chat_admin::{ERROR_CODE_HEADER, ErrorCode};
use chatd_core::replication::topology::change::Refusal;

use crate::peer::{ChangeError, Refused};

/// A failed request.
#[derive(Debug)]
pub(super) struct ApiError {
    status: StatusCode,
    code: ErrorCode,
    text: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, code: ErrorCode, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { status, code, text }
    }

    pub(super) fn unavailable(code: ErrorCode, text: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code, text)
    }
}

impl From<Refused> for ApiError {
    fn from(Refused { status, text }: Refused) -> Self {
        let code = match status {
            StatusCode::BAD_REQUEST => ErrorCode::InvalidRequest,
            StatusCode::CONFLICT => ErrorCode::Conflict,
            StatusCode::BAD_GATEWAY => ErrorCode::PeerUnreachable,
            StatusCode::SERVICE_UNAVAILABLE => ErrorCode::Unavailable,
            _ => ErrorCode::Internal,
        };
        Self::new(status, code, text)
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        let (status, code) = match refusal {
            Refusal::Invalid(_) => (StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest),
            Refusal::UnknownNode(_) => (StatusCode::NOT_FOUND, ErrorCode::NotFound),
            Refusal::Stale(_) => (StatusCode::CONFLICT, ErrorCode::StaleRevision),
            Refusal::Conflict(_) => (StatusCode::CONFLICT, ErrorCode::Conflict),
        };
        Self::new(status, code, refusal.to_string())
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Refused(refusal) => refusal.into(),
            ChangeError::Failed(refused) => refused.into(),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = (self.status, self.text + "\n").into_response();
        set_code(&mut response, self.code);
        response
    }
}

/// Gives an error response that has no code, such as one from axum, the code of its status.
pub(super) fn with_code(mut response: Response) -> Response {
    let code = match response.status() {
        _ if response.headers().contains_key(ERROR_CODE_HEADER) => return response,
        StatusCode::NOT_FOUND => ErrorCode::NotFound,
        StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => ErrorCode::Timeout,
        StatusCode::CONFLICT => ErrorCode::Conflict,
        StatusCode::BAD_GATEWAY => ErrorCode::PeerUnreachable,
        status if status.is_client_error() => ErrorCode::InvalidRequest,
        status if status.is_server_error() => ErrorCode::Internal,
        _ => return response,
    };
    set_code(&mut response, code);
    response
}

fn set_code(response: &mut Response, code: ErrorCode) {
    let value = HeaderValue::try_from(code.to_string()).expect("a code is ASCII");
    response.headers_mut().insert(ERROR_CODE_HEADER, value);
}
