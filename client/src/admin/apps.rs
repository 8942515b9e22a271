//! The admin routes for apps.

use chat_admin::{AppLimits, Apps};

use super::{Admin, AdminError, typed::json};

const APPS: &str = "/v1/apps";

impl Admin {
    /// Lists the apps.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 below feature level 6.
    pub async fn apps(&self) -> Result<Apps, AdminError> {
        self.call("GET", APPS, "").await
    }

    /// Limits, suspends or resumes an app, and returns all its limits.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 400 for a bad name and 409 below feature level 6.
    pub async fn set_app_limits(&self, limits: &AppLimits) -> Result<AppLimits, AdminError> {
        self.call("PUT", APPS, &json(limits)).await
    }
}
