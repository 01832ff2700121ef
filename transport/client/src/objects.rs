//! Reads objects of any kind.

use std::time::Duration;

use gantry_model::config::bin::BinEntry;
use gantry_model::ids::JobId;
use gantry_model::messages::{
    ApplyPlan, Configuration, InstanceScope, PlanApply, PlanUndo, QueryBin, QueryConfiguration,
    QueryVersion, cluster_path,
};
use gantry_model::objects::{ObjectRef, Version};
use gantry_model::opcodes::NewJob;
use gantry_model::workflows::ApplySpec;

use crate::client::flatten_reply;
use crate::retry::RetryState;
use crate::{Client, ClientError};

/// How long the plan of a manifest may take. It asks the nodes about each of up to 2,000 changes.
const PLAN_APPLY_TIMEOUT: Duration = Duration::from_secs(300);

impl Client {
    /// Returns the current version of an object, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_version(&self, object: ObjectRef) -> Result<Option<Version>, ClientError> {
        self.read(&cluster_path(), &QueryVersion { object }).await
    }

    /// Returns the objects that a manifest can describe. The instances may be read at different
    /// moments.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_configuration(
        &self,
        instances: InstanceScope,
    ) -> Result<Configuration, ClientError> {
        let mut query = QueryConfiguration { instances, from: None };
        let mut whole: Configuration = self.read(&cluster_path(), &query).await?;
        while whole.rest.is_some() {
            query.from = whole.rest;
            let page: Configuration = self.read(&cluster_path(), &query).await?;
            whole.instances.extend(page.instances);
            whole.provenance.extend(page.provenance);
            whole.rest = page.rest;
        }
        Ok(whole)
    }

    /// Returns what the changes of a manifest would do, without making them.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if there are too many. A change that would be refused is a part of
    /// the plan.
    pub async fn plan_apply(&self, spec: ApplySpec) -> Result<ApplyPlan, ClientError> {
        let attempts = RetryState::new(PLAN_APPLY_TIMEOUT, PLAN_APPLY_TIMEOUT);
        self.ask_with_retry(&cluster_path(), &PlanApply { spec }, None, attempts, flatten_reply)
            .await
    }

    /// Returns the deleted instances and disks that can be restored, with the last deletion first.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_bin(&self) -> Result<Vec<BinEntry>, ClientError> {
        self.read(&cluster_path(), &QueryBin {}).await
    }

    /// Returns the job that reverses the changes of `job`, without submitting it. It fails if its
    /// objects change before it runs.
    ///
    /// # Errors
    /// [`ClientError::Fault`] with the reason why `job` cannot be undone.
    pub async fn plan_undo(&self, job: JobId) -> Result<NewJob, ClientError> {
        self.read(&cluster_path(), &PlanUndo { job }).await
    }
}
