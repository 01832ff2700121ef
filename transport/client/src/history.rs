//! Queries for a cluster's events and its earlier configurations.

use gantry_model::ids::Revision;
use gantry_model::messages::{EventBatch, EventCursor, QueryEvents, QueryHistory, cluster_path};
use gantry_model::units::Millis;

use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// Makes table queries and [`Client::query_cluster`] return the configuration as it was before
    /// the change with this revision. `None` selects the current configuration.
    #[must_use]
    pub fn at(mut self, revision: Option<Revision>) -> Self {
        self.at = revision;
        self
    }

    /// Returns the latest changes to the configuration and to guests, oldest first.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the history cannot be read, and [`ClientError::GaveUp`] if there
    /// is no reply.
    pub async fn query_history(&self, query: &QueryHistory) -> Result<EventBatch, ClientError> {
        self.read(&cluster_path(), query).await
    }

    /// Returns the events after the cursor of an earlier reply. This does not block, unlike
    /// [`Client::watch_events`]. Without a cursor, the reply has no events.
    ///
    /// # Errors
    /// As [`Client::query_history`].
    pub async fn poll_events(&self, after: Option<EventCursor>) -> Result<EventBatch, ClientError> {
        self.read(&cluster_path(), &QueryEvents { after, wait: Millis(0) }).await
    }
}
