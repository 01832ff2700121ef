//! Shows the backup repositories. Opcodes change them.

use gantry_model::config::backups::Repository;
use gantry_model::messages::{QueryBackupResults, QueryRepositories, cluster_path};
use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::tasks::{RepositoryTasks, TaskRecord};

use crate::{Client, ClientError};

impl Client {
    /// Returns the repositories without their secrets, and how their prunes and verifications went.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_repositories(
        &self,
    ) -> Result<Vec<(Repository, RepositoryTasks)>, ClientError> {
        self.read(&cluster_path(), &QueryRepositories {}).await
    }

    /// Returns how the latest backups to a repository went, for each instance that has had one.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the repository does not exist, and [`ClientError::GaveUp`] if
    /// there is no reply.
    pub async fn query_backup_results(
        &self,
        repository: RepositoryName,
    ) -> Result<Vec<(InstanceName, TaskRecord)>, ClientError> {
        self.read(&cluster_path(), &QueryBackupResults { repository }).await
    }
}
