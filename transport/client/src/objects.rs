//! Reads objects of any kind.

use gantry_model::messages::{QueryVersion, cluster_path};
use gantry_model::objects::{ObjectRef, Version};

use crate::{Client, ClientError};

impl Client {
    /// Returns the current version of an object, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_version(&self, object: ObjectRef) -> Result<Option<Version>, ClientError> {
        self.read(&cluster_path(), &QueryVersion { object }).await
    }
}
