//! Shows the backup repositories without running a job.

use serde::{Deserialize, Serialize};

use crate::config::backups::Repository;
use crate::errors::Fault;
use crate::names::{InstanceName, RepositoryName};
use crate::tasks::{RepositoryTasks, TaskRecord};

/// Asks for the repositories, without their secrets, and for how their tasks went.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryRepositories {}

/// Asks how the latest backups to a repository went, for each instance that has had one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryBackupResults {
    pub repository: RepositoryName,
}

super::messages! {
    QueryRepositories = "cluster.query-repositories", Read,
        Result<Vec<(Repository, RepositoryTasks)>, Fault>;
    QueryBackupResults = "cluster.query-backup-results", Read,
        Result<Vec<(InstanceName, TaskRecord)>, Fault>;
}
