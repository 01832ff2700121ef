//! Creates objects, and takes over those whose creation an interrupted run has begun.

use std::sync::PoisonError;

use gantry_api::{IssuedToken, Job, JobStatus, Submitted};
use gantry_http::reqwest::Method;
use serde_json::json;
use tf_provider::Diagnostics;
use tf_provider::value::ValueAny;
use uuid::Uuid;

use super::{Managed, id_of};
use crate::api::{Error, Request};
use crate::kinds::Creation;
use crate::values::to_json;

/// Maximum number of earlier jobs with the same request that are examined. Each costs three
/// requests, and the cluster forgets them when it archives the jobs.
const EARLIER_JOBS_MAX: usize = 20;

impl Managed {
    pub(super) fn creation_request(&self, config: &ValueAny) -> Request {
        let body = self.kind.creation_body(to_json(config));
        Request::new(Method::POST, &[self.kind.collection()]).with_body(body)
    }

    /// Returns the attributes of the new object.
    pub(super) async fn create_object(
        &self,
        diags: &mut Diagnostics,
        config: &ValueAny,
    ) -> Result<ValueAny, Error> {
        let api = self.connection.api()?;
        let (request, wanted) = (self.creation_request(config), to_json(config));
        let created = match self.kind.creation() {
            Creation::Job => self.run_or_resume(diags, config).await,
            Creation::Complete => api.change(&request).await,
            Creation::Object => {
                let issued: IssuedToken = api.send(&request, Uuid::new_v4()).await?.parse()?;
                let known = json!({ "secret": issued.secret });
                return self.fetch_existing(&issued.token.id.to_string(), &known).await;
            }
        };
        match created {
            Ok(()) => {
                self.fetch_existing(wanted["name"].as_str().unwrap_or_default(), &wanted).await
            }
            Err(error) if error.has_code("already_exists") => {
                Err(Error::other(format!("{error}; to manage it here, run `tofu import`")))
            }
            Err(error) => Err(error),
        }
    }

    /// The idempotency key follows from the configuration, so a later run finds the job of one that
    /// was killed. If that job has failed, or its object is gone, the next key follows from it.
    async fn run_or_resume(&self, diags: &mut Diagnostics, config: &ValueAny) -> Result<(), Error> {
        let api = self.connection.api()?;
        let request = self.creation_request(config);
        let description = json!([self.kind.noun(), to_json(config)]).to_string();
        let mut key = Uuid::new_v5(&Uuid::NAMESPACE_OID, description.as_bytes());
        if !self.created.lock().unwrap_or_else(PoisonError::into_inner).insert(key) {
            return Err(Error::other("another resource has the same name"));
        }
        for _ in 0..EARLIER_JOBS_MAX {
            let answer = api.send(&request, key).await?;
            let is_replayed = answer.is_replayed;
            let Some(id) = answer.parse::<Submitted>()?.job else { return Ok(()) };
            let job = api.wait_for_job(id).await?;
            if !is_replayed {
                return api.check_success(job).await;
            }
            if self.still_exists(&job, config).await? {
                let detail =
                    format!("Job {id} of an earlier run has created it with these values.");
                diags.root_warning(format!("Took over {}", self.label(config)), detail);
                return Ok(());
            }
            key = Uuid::new_v5(&key, &id.to_be_bytes());
        }
        api.change(&request).await
    }

    /// Whether the object with the name in `config` is the one that `job` has created.
    async fn still_exists(&self, job: &Job, config: &ValueAny) -> Result<bool, Error> {
        if job.item.status != JobStatus::Success {
            return Ok(false);
        }
        let wanted = to_json(config);
        let found = self.fetch(wanted["name"].as_str().unwrap_or_default(), &wanted).await?;
        let uuids = job.created.iter().filter_map(|created| created.uuid);
        let is_same = self.kind.id_field() != "uuid"
            || uuids.map(|uuid| uuid.to_string()).any(|uuid| uuid == id_of(&found));
        Ok(found != ValueAny::Null && is_same)
    }
}
