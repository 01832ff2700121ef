//! Whether a disk is in use on this node, and its release after its backend has hung.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::config::Volume;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_runtime::Context;
use gantry_storage::StorageError;
use tokio::sync::oneshot;

use super::DiskActor;
use crate::disk::find_hypervisor_using;
use crate::env::NodeEnv;
use crate::faults::disk_fault;
use crate::storage::command::Attachment;
use crate::storage::{Admission, Release};

/// How long a release waits for the hypervisors. Other commands for the disk wait meanwhile, and
/// with a much longer time the backend would count as stuck.
const GUEST_QUERY_TIMEOUT: Duration = Duration::from_secs(20);

impl DiskActor {
    /// Records the result of a command. The actor stays alive while one of its volumes is in use.
    pub(crate) fn record_attachment(
        &mut self,
        volume: DiskUuid,
        attachment: Attachment,
        ctx: &mut Context<Self>,
    ) {
        self.is_rebuilding = false;
        if attachment.is_in_use() {
            self.in_use.insert(volume, attachment);
        } else {
            self.in_use.remove(&volume);
        }
        if self.in_use.is_empty() {
            self.keep_alive = None;
        } else if self.keep_alive.is_none() {
            let (keep_alive, unused) = oneshot::channel();
            self.keep_alive = Some(keep_alive);
            ctx.spawn_then(unused, |_, _, _| {});
        }
    }

    /// Detaches a disk, or demotes its replica, when its backend answers again.
    pub(crate) fn release(&mut self, release: Release, ctx: &mut Context<Self>) {
        let Release { disk, admission, undoes_attach } = release;
        if undoes_attach && self.in_use.contains_key(&disk.uuid) {
            // The abandoned command has changed nothing: somebody else had attached the disk.
            return;
        }
        let uuid = disk.uuid;
        ctx.spawn_then(release_unused(Arc::clone(&self.env), disk, admission), move |_, result, _| {
            if let Err(fault) = result {
                tracing::warn!(disk = %uuid, reason = fault.one_line(), "a disk stays attached");
            }
        });
    }

    /// Finds out after a restart which of the actor's volumes are in use.
    pub(super) fn rebuild_attachments(&mut self, ctx: &mut Context<Self>) {
        self.is_rebuilding = true;
        let query = query_attachments(Arc::clone(&self.env), self.instance, self.disk_idx);
        ctx.spawn_then(query, |actor, result, ctx| match result {
            Ok(attachments) if actor.is_rebuilding => {
                for (volume, attachment) in attachments {
                    actor.record_attachment(volume, attachment, ctx);
                }
            }
            // A command has ended meanwhile, so the answer may be out of date.
            Ok(_) => {}
            Err(fault) => {
                tracing::warn!(reason = fault.one_line(), "the attachment of a disk is unknown");
            }
        });
    }
}

/// Waits for the disk's turn, and detaches it unless a guest uses it. Only the hypervisors can
/// tell that: the actor's record may be out of date.
async fn release_unused(
    env: Arc<NodeEnv>,
    disk: Volume,
    admission: oneshot::Receiver<Admission>,
) -> Result<(), Fault> {
    let attempted = "release a disk";
    let Ok(Ok(ticket)) = admission.await else { return Ok(()) };
    let query = find_hypervisor_using(&env, &disk, attempted);
    let Ok(user) = tokio::time::timeout(GUEST_QUERY_TIMEOUT, query).await else {
        let text = "a hypervisor does not say whether its guest uses the disk";
        return Err(Fault::new(FaultCode::DeadlineExceeded, text));
    };
    if user?.is_some() {
        return Ok(());
    }
    let to_fault = |error: StorageError| disk_fault(&error, attempted);
    let storage = env.storage_actors.get(disk.template()).map_err(to_fault)?;
    storage.release(disk, ticket).await.map_err(to_fault)
}

/// Reads from the journal which volumes the instance was last started with, and asks the backend
/// and the hypervisors for their state.
async fn query_attachments(
    env: Arc<NodeEnv>,
    instance: InstanceUuid,
    disk_idx: u32,
) -> Result<Vec<(DiskUuid, Attachment)>, Fault> {
    let attempted = "find out whether a disk is attached";
    let to_fault = |error: StorageError| disk_fault(&error, attempted);
    let last =
        env.run_with_journal("read a last start", move |journal| journal.last_start(instance));
    let last = last.await.map_err(|error| error.to_fault(attempted))?;
    let disks = last.map(|last| last.spec.disks).unwrap_or_default();
    let mut attachments = Vec::new();
    for disk in disks.iter().filter(|disk| disk.index == disk_idx) {
        let storage = env.storage.get(disk.template()).map_err(to_fault)?;
        let attachment = if let Some(mirror) = storage.capabilities().mirror {
            let role = mirror.state(disk).await.map_err(to_fault)?.role;
            role.map_or(Attachment::Detached, Attachment::Replica)
        } else if storage.find(disk).await.map_err(to_fault)?.is_some_and(|found| found.in_use)
            || find_hypervisor_using(&env, disk, attempted).await?.is_some()
        {
            Attachment::Attached
        } else {
            Attachment::Detached
        };
        attachments.push((disk.uuid, attachment));
    }
    Ok(attachments)
}
