//! Requests to the gateway, with retries, and waiting for their jobs.

use std::error::Error as _;
use std::time::Duration;

use gantry_api::{Job, JobStatus, Plan, Problem, Submitted};
use gantry_http::Trust;
use gantry_http::reqwest::{self, Method, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The timeout of one request. The gateway answers all of these without waiting for a job.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a request is repeated. This outlasts a restart of the gateway or an election, and the
/// rate limit of a project's members.
const RETRY_TIME: Duration = Duration::from_secs(300);

/// How long a job may take. Converting the largest disks takes hours.
const JOB_TIMEOUT: Duration = Duration::from_hours(24);

/// The first and the longest pause between two attempts, or two looks at a job.
const PAUSES: [Duration; 2] = [Duration::from_millis(25), Duration::from_secs(2)];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}", .0.detail)]
    Refused(Problem),
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(crate) fn other(text: impl ToString) -> Self {
        Self::Other(text.to_string())
    }

    pub(crate) fn has_status(&self, status: StatusCode) -> bool {
        matches!(self, Self::Refused(problem) if problem.status == status.as_u16())
    }

    pub(crate) fn has_code(&self, code: &str) -> bool {
        matches!(self, Self::Refused(problem) if problem.code == code)
    }
}

impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        let causes = std::iter::successors(error.source(), |cause| (*cause).source());
        Self::Other(causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}")))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Request {
    method: Method,
    /// The segments after `/3/`, which may contain any character.
    path: Vec<String>,
    flags: Vec<&'static str>,
    body: Option<Value>,
}

impl Request {
    pub(crate) fn new(method: Method, path: &[&str]) -> Self {
        let path = path.iter().map(|segment| (*segment).to_owned()).collect();
        Self { method, path, flags: Vec::new(), body: None }
    }

    pub(crate) fn with_body(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    pub(crate) fn with_flag_if(mut self, name: &'static str, is_set: bool) -> Self {
        self.flags.extend(is_set.then_some(name));
        self
    }
}

pub(crate) struct Answer {
    pub(crate) body: Value,
    /// Whether it answered an earlier request with the same idempotency key.
    pub(crate) is_replayed: bool,
}

impl Answer {
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<T, Error> {
        serde_json::from_value(self.body).map_err(|error| {
            Error::other(format!(
                "cannot read the answer; use the provider of the cluster's version: {error}"
            ))
        })
    }
}

pub(crate) struct Api {
    http: reqwest::Client,
    address: Url,
    token: String,
    pub(crate) uses_bin: bool,
}

impl Api {
    /// Makes one attempt to log in, so that a wrong setting is reported at once.
    pub(crate) async fn connect(
        address: &str,
        token: &str,
        trust: &Trust,
        uses_bin: bool,
    ) -> Result<Self, Error> {
        let address =
            Url::parse(address).ok().filter(|url| ["https", "http"].contains(&url.scheme()));
        let address = address.ok_or_else(|| Error::other("address must begin with https://"))?;
        let builder = gantry_http::client_builder(trust).map_err(Error::other)?;
        let http = builder.timeout(REQUEST_TIMEOUT).build()?;
        let api = Self { http, address, token: token.to_owned(), uses_bin };
        api.attempt(&Request::new(Method::GET, &["projects"]), Uuid::nil()).await?;
        Ok(api)
    }

    /// Returns `None` if there is no such object.
    pub(crate) async fn find(&self, path: &[&str]) -> Result<Option<Value>, Error> {
        match self.send(&Request::new(Method::GET, path), Uuid::nil()).await {
            Ok(answer) => Ok(Some(answer.body)),
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &[&str]) -> Result<T, Error> {
        self.send(&Request::new(Method::GET, path), Uuid::nil()).await?.parse()
    }

    pub(crate) async fn plan(&self, request: Request) -> Result<Plan, Error> {
        self.send(&request.with_flag_if("plan", true), Uuid::nil()).await?.parse()
    }

    /// Makes a change, and waits until it is complete.
    pub(crate) async fn change(&self, request: &Request) -> Result<(), Error> {
        let submitted: Submitted = self.send(request, Uuid::new_v4()).await?.parse()?;
        match submitted.job {
            Some(id) => self.check_success(self.wait_for_job(id).await?).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn wait_for_job(&self, id: u64) -> Result<Job, Error> {
        let mut pauses = Pauses::for_at_most(JOB_TIMEOUT);
        loop {
            let job: Job = self.get(&["jobs", &id.to_string()]).await?;
            if job.item.ended.is_some() {
                return Ok(job);
            }
            if !pauses.wait().await {
                return Err(Error::other(format!("job {id} has not ended in a day")));
            }
        }
    }

    /// Checks a job that has ended, and waits for those that it has submitted.
    pub(crate) async fn check_success(&self, job: Job) -> Result<(), Error> {
        let mut jobs = vec![job];
        while let Some(job) = jobs.pop() {
            if job.item.status != JobStatus::Success {
                let failure = job.ops.iter().find_map(|op| op.error.as_ref());
                let reason = failure.map_or("it was canceled", |failure| &failure.detail);
                return Err(Error::other(format!("job {} has failed: {reason}", job.item.id)));
            }
            for id in job.follow_ups {
                jobs.push(self.wait_for_job(id).await?);
            }
        }
        Ok(())
    }

    /// Repeats a request while the gateway is busy or away. A change must have an idempotency
    /// `key`, and all other requests the nil UUID.
    pub(crate) async fn send(&self, request: &Request, key: Uuid) -> Result<Answer, Error> {
        let mut pauses = Pauses::for_at_most(RETRY_TIME);
        loop {
            let result = self.attempt(request, key).await;
            let is_transient = match &result {
                Ok(_) => false,
                Err(Error::Refused(problem)) => [429, 502, 503, 504].contains(&problem.status),
                Err(Error::Other(_)) => true,
            };
            if !is_transient || !pauses.wait().await {
                return result;
            }
        }
    }

    async fn attempt(&self, request: &Request, key: Uuid) -> Result<Answer, Error> {
        let mut url = self.address.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().push("3").extend(&request.path);
        }
        for flag in &request.flags {
            url.query_pairs_mut().append_pair(flag, "true");
        }
        let mut builder = self.http.request(request.method.clone(), url).bearer_auth(&self.token);
        if !key.is_nil() {
            builder = builder.header("Idempotency-Key", key.to_string());
        }
        if let Some(body) = &request.body {
            builder = builder.header("Content-Type", "application/json").body(body.to_string());
        }
        let response = builder.send().await?;
        let status = response.status();
        let is_replayed = response.headers().contains_key("Idempotent-Replayed");
        let bytes = response.bytes().await?;
        // The 404 of a proxy must not count as the deletion of an object.
        let not_gantry = |_| Error::other(format!("the answer {status} is not from Gantry"));
        if !status.is_success() {
            return Err(Error::Refused(serde_json::from_slice(&bytes).map_err(not_gantry)?));
        }
        Ok(Answer { body: serde_json::from_slice(&bytes).map_err(not_gantry)?, is_replayed })
    }
}

/// Pauses that grow, up to a deadline.
struct Pauses {
    next: Duration,
    deadline: Instant,
}

impl Pauses {
    fn for_at_most(time: Duration) -> Self {
        Self { next: PAUSES[0], deadline: Instant::now() + time }
    }

    /// Returns false if the deadline has passed.
    async fn wait(&mut self) -> bool {
        sleep(self.next).await;
        self.next = (self.next * 3 / 2).min(PAUSES[1]);
        Instant::now() < self.deadline
    }
}
