//! What `launch` has made in one cluster, so that it can continue and `teardown` can remove it.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gantry_client::Client;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::follow_briefly;
use gantry_framework::options::OpOptions;
use gantry_model::errors::FaultCode;
use gantry_model::ids::{ImageUuid, JobId, NetworkUuid};
use gantry_model::names::{ImageName, InstanceName, NetworkName};
use gantry_model::opcodes::{NewJob, OpRequest};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::NetworkView;
use crate::installation::disk::file_error;
use crate::ssh::profile::{Profile, create_private_dir, data_dir};

const RECORD_FILE: &str = "launch.json";

/// How often a command looks whether another one has released the lock.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until no other `launch` or `teardown` of this user is changing anything.
pub(super) async fn lock(ctx: &mut Context<'_>) -> Result<File, CommandError> {
    let dir = data_dir(ctx)?;
    create_private_dir(&dir)?;
    let file = File::open(&dir).map_err(file_error("open", &dir))?;
    let mut has_told = false;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(file_error("lock", &dir)(error)),
            Err(TryLockError::WouldBlock) if has_told => {}
            Err(TryLockError::WouldBlock) => {
                ctx.warn("Waiting for your other launch or teardown")?;
                has_told = true;
            }
        }
        tokio::time::sleep(LOCK_POLL_INTERVAL).await;
    }
}

/// What a job creates that the record must list.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Creation {
    Image(ImageName),
    Network(NetworkName),
    /// Instances carry a tag instead.
    Other,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Launches {
    #[serde(skip)]
    path: PathBuf,
    /// Tells this user's instances from those that others have launched.
    id: Uuid,
    pub(super) images: BTreeSet<ImageUuid>,
    pub(super) networks: BTreeSet<NetworkUuid>,
    /// The request that the command was submitting or waiting for when it ended.
    pending: Option<(Uuid, Creation)>,
}

impl Launches {
    pub(super) fn read(profile: &Profile) -> Result<Self, CommandError> {
        let path = profile.dir.join(RECORD_FILE);
        let record = match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| file_error("read", &path)(error.into()))?,
            Err(error) if error.kind() == ErrorKind::NotFound => Self {
                path: PathBuf::new(),
                id: Uuid::new_v4(),
                images: BTreeSet::new(),
                networks: BTreeSet::new(),
                pending: None,
            },
            Err(error) => return Err(file_error("read", &path)(error)),
        };
        Ok(Self { path, ..record })
    }

    fn write(&self) -> Result<(), CommandError> {
        let dir = self.path.parent().unwrap_or(&self.path);
        create_private_dir(dir)?;
        let write = || {
            let mut file = tempfile::NamedTempFile::new_in(dir)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            file.as_file().sync_all()?;
            file.persist(&self.path).map(drop).map_err(|error| error.error)
        };
        write().map_err(file_error("write", &self.path))
    }

    /// The tag of an instance that this user launches. It depends on the name, so that `teardown`
    /// leaves clones and renamed instances alone, although they have their original's tags.
    pub(super) fn tag(&self, name: &InstanceName) -> String {
        let digest = Sha256::digest(format!("{} {name}", self.id));
        format!("launched:{}", gantry_wire::hex(&digest[..6]))
    }

    pub(super) fn has_made(&self, name: &InstanceName, tags: &[String]) -> bool {
        tags.contains(&self.tag(name))
    }

    /// Runs a job, shows its progress, and records what it has created.
    pub(super) async fn run_job(
        &mut self,
        ctx: &mut Context<'_>,
        op: impl Into<OpRequest>,
        creation: Creation,
    ) -> Result<(), CommandError> {
        let request = Uuid::new_v4();
        self.pending = Some((request, creation));
        self.write()?;
        let job = NewJob { ops: vec![ctx.request(op, &OpOptions::default())] };
        let submitted = client_for(ctx, request).await?.submit(vec![job]).await?.pop();
        let job = submitted.ok_or_else(|| CommandError::failure("the job was not accepted"))??;
        let outcome = await_job(ctx, job).await?;
        self.end_pending(ctx, outcome.is_ok()).await?;
        outcome.map_err(|error| error.hint("when that is fixed, repeat the command to continue"))
    }

    /// Waits for the job of an earlier command. If it has failed, this command tries again.
    pub(super) async fn finish_interrupted_job(
        &mut self,
        ctx: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        let Some((request, _)) = self.pending else { return Ok(()) };
        let mut has_succeeded = false;
        if let Some(job) = client_for(ctx, request).await?.find_earlier_submission().await?.pop() {
            ctx.warn(&format!("Waiting for job {job}, which an earlier launch has started"))?;
            has_succeeded = await_job(ctx, job).await?.is_ok();
        }
        self.end_pending(ctx, has_succeeded).await
    }

    async fn end_pending(
        &mut self,
        ctx: &mut Context<'_>,
        has_succeeded: bool,
    ) -> Result<(), CommandError> {
        let Some((_, creation)) = self.pending.take() else { return Ok(()) };
        let client = ctx.client().await?;
        match creation {
            Creation::Image(name) if has_succeeded => {
                let images = client.query_cluster().await?.cluster.images;
                self.images.extend(
                    images.iter().filter(|image| image.name == name).map(|image| image.uuid),
                );
            }
            Creation::Network(name) if has_succeeded => {
                let networks: Vec<NetworkView> = client.list(&[]).await?;
                self.networks
                    .extend(networks.iter().filter(|net| net.name == name).map(|net| net.uuid));
            }
            _ => {}
        }
        self.write()
    }
}

/// A client whose next request always has the same id, by which its job can be found later.
async fn client_for(ctx: &mut Context<'_>, request: Uuid) -> Result<Client, CommandError> {
    Ok(ctx.client().await?.with_request_ids(Arc::new(move || request)))
}

/// The outer error means that the job's outcome is unknown, the inner one that it has failed.
async fn await_job(
    ctx: &mut Context<'_>,
    job: JobId,
) -> Result<Result<(), CommandError>, CommandError> {
    let client = ctx.client().await?;
    match follow_briefly(ctx, &client, job).await {
        Ok(end) => Ok(end.into_result().map(drop)),
        Err(error) if error.fault().is_some_and(|fault| fault.code == FaultCode::UnknownEntity) => {
            Ok(Err(error))
        }
        Err(error) => Err(error),
    }
}
