//! The admin routes for the ranking of conversations.

use chat_admin::{AppRanking, Ranking, RankingDeletion, RankingRequest};

use super::{Admin, AdminError, typed::json};

const RANKING: &str = "/v1/ranking";

impl Admin {
    /// Each app's ranking model, and its quality beside recency.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 if the cluster is not finalized.
    pub async fn ranking(&self) -> Result<Ranking, AdminError> {
        self.call("GET", RANKING, "").await
    }

    /// Sets an app's ranking mode.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 400 for a bad value and 409 if too many apps have a model.
    pub async fn set_ranking(&self, request: &RankingRequest) -> Result<AppRanking, AdminError> {
        self.call("PUT", RANKING, &json(request)).await
    }

    /// Deletes an app's model and its evaluation, and returns them.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 404 if the app has no model.
    pub async fn delete_ranking(&self, app: &str) -> Result<AppRanking, AdminError> {
        let app = app.to_owned();
        self.call("DELETE", RANKING, &json(&RankingDeletion { app }))
            .await
    }
}
