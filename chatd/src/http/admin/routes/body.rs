//! Parses the JSON body of a request, whatever its content type and text encoding.

use axum::http::StatusCode;
use chat_admin::ErrorCode;
use serde::de::DeserializeOwned;

use crate::http::admin::error::ApiError;

pub(super) fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, text)
}

/// An empty body counts as `{}`. An error shows `form` as an example.
pub(super) fn parse<T: DeserializeOwned>(body: &[u8], form: &str) -> Result<T, ApiError> {
    let malformed = |cause: String| invalid(format!("the body must be like {form}: {cause}"));
    let text = chat_input::text::decode(body).map_err(|error| malformed(error.to_string()))?;
    let text = if text.trim().is_empty() { "{}" } else { &text };
    serde_json::from_str(text).map_err(|error| malformed(error.to_string()))
}
