//! Removes what a run has created. It needs only the run's id, so another process can do it.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_client::views::JobView;
use gantry_client::{Client, ClientError, View};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_host::{Command, SocketChild};
use gantry_model::config::backups::BackupInfo;
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{JOB_WAIT_MAX, UploadImage, UploadStep};
use gantry_model::names::{InstanceName, NodeName, RepositoryName};
use gantry_model::opcodes::{
    BackupCatalog, BackupPrune, FirewallRemove, ImageRemove, InstanceRemove,
};
use gantry_model::query::Resource;
use gantry_model::units::{Millis, Seconds};
use gantry_wire::ErrorChain;
use serde::Deserialize;
use tokio::io::AsyncReadExt as _;

use crate::image::ImageKind;
use crate::outcome::Failure;
use crate::run_id::RunId;
use crate::session::Cluster;
use crate::site::NodeRow;
use crate::trials::fencing::restore_node;

/// How often the cleaner tries, and its pause. Together they outlast the reboot of a node.
const CLEANER_ATTEMPTS: u32 = 40;
const CLEANER_PAUSE: Duration = Duration::from_secs(30);

/// The most backups that one prune takes.
const PRUNED_BACKUPS_MAX: usize = 1_000;

#[derive(Deserialize)]
struct InstanceRow {
    name: InstanceName,
    uuid: InstanceUuid,
    tags: Vec<String>,
    serial_no: u64,
}

impl InstanceRow {
    /// An operator's clone of a test guest has its tag, but another name.
    fn belongs_to(&self, run: RunId) -> bool {
        run.has_instance_name(&self.name) && self.tags.contains(&run.tag())
    }
}

impl View for InstanceRow {
    const RESOURCE: Resource = Resource::Instance;
}

/// Lists the runs that have left something, or that have not ended yet.
pub(crate) async fn find_runs(client: &Client) -> Result<BTreeSet<RunId>, ClientError> {
    let images = client.query_cluster().await?.cluster.images;
    Ok(images.iter().filter_map(|image| RunId::from_image(&image.name, &image.source)).collect())
}

/// Lists the nodes that a run has taken out of service.
pub(crate) async fn find_nodes(client: &Client, run: RunId) -> Result<Vec<NodeName>, ClientError> {
    let nodes = client.list::<NodeRow>(&[]).await?.into_iter();
    Ok(nodes.filter(|node| node.tags.contains(&run.tag())).map(|node| node.name).collect())
}

/// Removes everything of a run. Its images go last, because they mark the run as unfinished.
pub(crate) async fn clean_up(cluster: &Cluster, run: RunId) -> Result<(), Failure> {
    end_jobs(&cluster.client, run).await?;
    let mut results = Vec::new();
    for node in find_nodes(&cluster.client, run).await? {
        results.push(restore_node(cluster, run, &node).await);
    }
    let instances: Vec<InstanceRow> = cluster.client.list(&[]).await?;
    let foreign = instances.iter().filter(|row| !row.belongs_to(run)).map(|row| row.uuid).collect();
    results
        .extend(join_all(instances.into_iter().map(|row| remove_if_own(cluster, run, row))).await);
    for (repository, _) in cluster.client.query_repositories().await? {
        if repository.as_of.is_none() {
            results.push(remove_backups(cluster, run, repository.name, &foreign).await);
        }
    }
    results.into_iter().collect::<Result<(), _>>()?;

    let info = cluster.client.query_cluster().await?;
    if info.cluster.rule_sets.contains_key(&run.rule_set_name()) {
        cluster.execute(FirewallRemove { name: run.rule_set_name() }).await?;
    }
    for kind in ImageKind::ALL {
        let image_name = run.image_name(kind);
        if info.cluster.images.iter().any(|image| image.name == image_name) {
            cluster.execute(ImageRemove { image_name }).await?;
        } else {
            let discard = UploadImage { upload: run.upload_id(kind), step: UploadStep::Discard };
            cluster.client.upload_image(info.master.uuid, &discard).await?;
        }
    }
    Ok(())
}

/// Waits for the jobs that a killed run has left, which may yet create something.
async fn end_jobs(client: &Client, run: RunId) -> Result<(), ClientError> {
    let prefix = format!("({}", run.name_prefix());
    for job in client.list::<JobView>(&[]).await? {
        if !job.status.is_final() && job.summary.iter().all(|op| op.contains(&prefix)) {
            let mut watch = client.watch(job.id);
            while watch.next(JOB_WAIT_MAX).await?.is_some() {}
        }
    }
    Ok(())
}

/// Removes the guest with this number, if it exists.
pub(crate) async fn remove_instance(
    cluster: &Cluster,
    run: RunId,
    number: u32,
) -> Result<(), Failure> {
    remove_if_own(cluster, run, cluster.client.get(run.instance_name(number).as_str()).await?).await
}

async fn remove_if_own(cluster: &Cluster, run: RunId, row: InstanceRow) -> Result<(), Failure> {
    if row.belongs_to(run) {
        let op = InstanceRemove {
            shutdown_timeout: Seconds(Millis(0)),
            serial: Some(row.serial_no),
            ..InstanceRemove::new(row.name)
        };
        cluster.execute(op).await?;
    }
    Ok(())
}

/// Somebody may have backed up test guests with all others, so every repository is searched.
/// The backups of `foreign` instances and of projects stay, whatever their names are.
async fn remove_backups(
    cluster: &Cluster,
    run: RunId,
    name: RepositoryName,
    foreign: &BTreeSet<InstanceUuid>,
) -> Result<(), Failure> {
    let is_own = |backup: &BackupInfo| {
        backup.project.is_none() && backup.instance_uuid.is_none_or(|uuid| !foreign.contains(&uuid))
    };
    let repository = Some(name);
    let list = async |instance_name| {
        let op = BackupCatalog { repository: repository.clone(), instance_name, backup: None };
        cluster.execute(op).await
    };
    let latest = list(None).await?.into_iter().filter_map(|backup| backup.instance);
    let instances: BTreeSet<_> = latest.filter(|name| run.has_instance_name(name)).collect();
    let mut ids = Vec::new();
    for instance in instances {
        let own = list(Some(instance)).await?.into_iter().filter(is_own);
        ids.extend(own.map(|backup| backup.id.to_string()));
    }
    // An empty list would mean all backups that have expired, and `chunks` never returns one.
    for backups in ids.chunks(PRUNED_BACKUPS_MAX) {
        let op = BackupPrune {
            repository: repository.clone(),
            instance_name: None,
            backups: backups.to_vec(),
            scheduled: false,
        };
        cluster.execute(op).await?;
    }
    Ok(())
}

/// A second process that cleans up if this one ends in any way before [`Cleaner::dismiss`].
pub(crate) struct Cleaner {
    connection: UnixStream,
    process: SocketChild,
}

impl Cleaner {
    pub(crate) fn start(ctx: &Context<'_>, run: RunId) -> Result<Self, CommandError> {
        let failed = |error: &dyn std::error::Error| {
            let error = ErrorChain(error);
            CommandError::failure(format!("cannot start the process that cleans up: {error}"))
        };
        let program = gantry_host::own_program().map_err(|error| failed(&error))?;
        let state_dir = std::path::absolute(ctx.state_dir()).map_err(|error| failed(&error))?;
        let command = Command::new(program)
            .args(["cluster", "qualify", "--cleanup-after", &run.to_string(), "--state-dir"])
            .arg(state_dir)
            .args(ctx.globals.endpoint.iter().map(|endpoint| format!("--endpoint={endpoint}")));
        let (connection, theirs) = UnixStream::pair().map_err(|error| failed(&error))?;
        let process = SocketChild::start(&command, theirs.into(), Path::new("/dev/null"));
        Ok(Self { connection, process: process.map_err(|error| failed(&error))? })
    }

    pub(crate) async fn dismiss(mut self) {
        // A cleaner that somebody has killed needs no dismissal.
        if self.connection.write_all(b"\n").is_ok() {
            let _was_killed = self.process.wait().await;
        }
    }
}

/// The other side of [`Cleaner`].
pub(crate) async fn serve_as_cleaner(
    ctx: &mut Context<'_>,
    run: RunId,
) -> Result<(), CommandError> {
    if ctx.io.stdin.read_u8().await.is_ok() {
        return Ok(());
    }
    for _ in 0..CLEANER_ATTEMPTS {
        if let Ok(client) = ctx.client().await
            && clean_up(&Cluster { client, options: ctx.job_options() }, run).await.is_ok()
        {
            return Ok(());
        }
        tokio::time::sleep(CLEANER_PAUSE).await;
    }
    Err(CommandError::failure(format!("cannot clean up after qualification {run}")))
}
