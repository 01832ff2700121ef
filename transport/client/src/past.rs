//! What has happened in a cluster, and how it was configured earlier.

use gantry_model::ids::Revision;
use gantry_model::messages::{EventCursor, News, QueryHistory, QueryNews, cluster_path};

use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// The same client, whose tables and [`Client::cluster`] show the configuration as it was
    /// before the change with this revision. `None` shows the present one.
    #[must_use]
    pub fn at(mut self, revision: Option<Revision>) -> Self {
        self.at = revision;
        self
    }

    /// The latest changes of the configuration and of guests, oldest first.
    ///
    /// # Errors
    /// When the history cannot be read, or there is no answer.
    pub async fn history(&self, wanted: &QueryHistory) -> Result<News, ClientError> {
        self.read(&cluster_path(), wanted).await
    }

    /// What has happened since the answer that had this cursor. Answers at once, so pause between
    /// calls. Without a cursor there are no events.
    ///
    /// # Errors
    /// When the history cannot be read, or there is no answer.
    pub async fn news(&self, after: Option<EventCursor>) -> Result<News, ClientError> {
        self.read(&cluster_path(), &QueryNews { after }).await
    }
}
