//! Live block copy: copies the disks of a running guest, locally or to another node.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::changes::Checkpoint;
use gantry_hv::{
    CopyTarget, DiskCopy, Endpoint, HvError, Hypervisor, MigrationChannel, QuiesceReason,
};
use gantry_link::BulkStream;
use gantry_model::config::Volume;
use gantry_model::config::async_replica::CHECKPOINT_SERIES;
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, CopyDestination, CopyStage, InstanceCopyDisks, Recovery,
};
use gantry_model::rpc::progress::{self, Activity};
use gantry_wire::ErrorChain;
use tokio::net::UnixStream;

use super::incoming::GuestDisk;
use super::live_verify::Verifier;
use super::replica_mirror::MirroredDisk;
use super::tunnel::{Failure, Tunnels, log_failure, run_tunnel};
use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk;
use crate::disk::attach::attach;
use crate::disk::io::transfer_fault;
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault};
use crate::hypervisor::copies::{COPY_ERROR_CONTEXT, as_progress, await_copies, release_guest};
use crate::hypervisor::{HypervisorHandle, IncomingGuest};

const VERIFY_ERROR_CONTEXT: &str = "read the disks and their copies";

/// Connects a disk stream from the guest's source node to the hypervisor that accepted the guest.
pub(crate) fn receive_disk(handle: &HypervisorHandle, endpoint: Endpoint, stream: BulkStream) {
    handle.spawn(log_failure(async move { run_tunnel(endpoint.open().await?, stream).await }));
}

/// Opens connections to the copy of a disk on the target node.
struct Tunnel<'a> {
    tunnels: &'a Tunnels,
    copy: &'a Volume,
    to: &'a CopyDestination,
}

impl MigrationChannel for Tunnel<'_> {
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>> {
        let Self { tunnels, copy, to } = *self;
        let instance = copy.instance;
        let open = async move {
            if to.checkpoint.is_some() {
                let disk = MirroredDisk { instance, disk: copy.uuid };
                tunnels.open::<MirroredDisk>(to.node, &to.address, disk).await
            } else {
                let guest = IncomingGuest { instance, epoch: to.epoch };
                tunnels.open::<GuestDisk>(to.node, &to.address, guest).await
            }
        };
        let to_error =
            |error: Failure| HvError::NotCopied { reason: ErrorChain(&*error).to_string() };
        open.map(move |opened| opened.map_err(to_error)).boxed()
    }
}

async fn begin(
    env: &NodeEnv,
    hypervisor: &dyn Hypervisor,
    call: &InstanceCopyDisks,
    to: Option<&CopyDestination>,
) -> Result<(), Fault> {
    let to_fault = |error| guest_fault(&error, COPY_ERROR_CONTEXT);
    let copies = hypervisor.live_copy().map_err(to_fault)?;
    let mut disk_copies = Vec::new();
    let tunnels = Tunnels::new(env, env.hypervisor_handle(call.hypervisor, COPY_ERROR_CONTEXT)?);
    let tunnel_to = |copy| to.map(|to| Tunnel { tunnels: &tunnels, copy, to });
    let channels: Vec<_> = call.disks.iter().map(|(_, copy)| tunnel_to(copy)).collect();
    let since = match &call.stage {
        CopyStage::Resync { to } => to.checkpoint,
        _ => None,
    };
    let since = since.map(|backup| Checkpoint { series: CHECKPOINT_SERIES, backup });
    for ((from, copy), channel) in call.disks.iter().zip(&channels) {
        let target = match channel {
            Some(tunnel) => CopyTarget::Remote(tunnel),
            None => {
                let device = attach(env, copy, None)
                    .await
                    .map_err(|error| disk_fault(&error, COPY_ERROR_CONTEXT))?;
                CopyTarget::Disk(copy, device)
            }
        };
        disk_copies.push(DiskCopy { from: *from, id: copy.uuid.0, target, since });
    }
    copies.begin(call.instance, &disk_copies).await.map_err(to_fault)
}

/// Switches the guest to the copies, or kills it if that fails. The configuration already names the
/// copies, so the guest must not write to its old disks again.
async fn switch(
    hypervisor: &dyn Hypervisor,
    call: &InstanceCopyDisks,
) -> Result<CallOutcome, HvError> {
    let error = match hypervisor.live_copy()?.switch(call.instance, &call.disks).await {
        Ok(()) => {
            return release_guest(hypervisor, call.instance, &[])
                .await
                .map(|()| CallOutcome::default());
        }
        Err(error) => error,
    };
    hypervisor.kill(call.instance).await?;
    let warning = format!(
        "The guest is down, because it could not continue on the new disks ({}). They have all its \
         data; the watcher or `gnt-instance startup` starts it from them",
        ErrorChain(&error)
    );
    Ok(CallOutcome { warnings: vec![warning], ..CallOutcome::default() })
}

/// Reserves the space of file disks again, because the hypervisor may have punched holes in them.
/// Returns warnings.
async fn reserve(env: &NodeEnv, call: &InstanceCopyDisks) -> Vec<String> {
    let mut warnings = Vec::new();
    for (_, copy) in call.disks.iter().filter(|(_, copy)| copy.template().is_file_based()) {
        let reserve =
            async { env.content.allocate_holes(&*env.storage.get(copy.template())?, copy).await };
        warnings.extend(reserve.await.err().map(|error| ErrorChain(&error).to_string()));
    }
    warnings
}

impl CallHandler for InstanceCopyDisks {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let instance = self.instance;
            let to_fault = |error| guest_fault(&error, COPY_ERROR_CONTEXT);
            let hypervisor = &*env.hypervisor(self.hypervisor, COPY_ERROR_CONTEXT)?;
            match &self.stage {
                CopyStage::Resync { to } => begin(env, hypervisor, self, Some(to)).await?,
                CopyStage::Run { to, report_after } => {
                    begin(env, hypervisor, self, to.as_ref()).await?;
                    let deadline = call_deadline((*report_after).into());
                    if let Some(sent) = await_copies(hypervisor, instance, deadline).await? {
                        let progress = as_progress(Activity::LiveCopy, sent);
                        return Ok(Self::outcome(progress.done).with_progress(progress));
                    }
                    if to.is_none() {
                        let copies = Vec::from_iter(self.disks.iter().map(|(_, to)| to.clone()));
                        let warnings = disk::record_clients(env, &copies).await;
                        return Ok(CallOutcome { warnings, ..CallOutcome::default() });
                    }
                }
                CopyStage::Verify { to, originals, offset, report_after } => {
                    let verifier = Verifier { env, hypervisor, instance, to: to.as_ref() };
                    let copies = self.disks.iter().map(|(_, copy)| copy);
                    let disks: Vec<_> = originals.iter().zip(copies).collect();
                    let deadline = call_deadline((*report_after).into());
                    let next = verifier.verify(&disks, *offset, deadline).await;
                    if let Some(next) =
                        next.map_err(|error| transfer_fault(&error, VERIFY_ERROR_CONTEXT))?
                    {
                        let total = self.disks.iter().map(|(_, copy)| copy.size.bytes()).sum();
                        let progress = progress::Progress::new(Activity::Compare, next, total);
                        return Ok(Self::outcome(next).with_progress(progress));
                    }
                }
                CopyStage::Hold => {
                    let quiescer = hypervisor.quiescer().map_err(to_fault)?;
                    quiescer.quiesce(instance, QuiesceReason::Switch).await.map_err(to_fault)?;
                }
                CopyStage::Switch => {
                    let mut outcome = switch(hypervisor, self).await.map_err(to_fault)?;
                    outcome.warnings.extend(reserve(env, self).await);
                    return Ok(outcome);
                }
                CopyStage::Abandon => {
                    let unwanted: Vec<_> = self.disks.iter().map(|(_, to)| to.uuid.0).collect();
                    release_guest(hypervisor, instance, &unwanted).await.map_err(to_fault)?;
                }
                CopyStage::Arrive => {
                    let end_export = async { hypervisor.live_copy()?.end_export(instance).await };
                    end_export.await.map_err(|error| guest_fault(&error, "take the guest over"))?;
                    let warnings = reserve(env, self).await;
                    return Ok(CallOutcome { warnings, ..CallOutcome::default() });
                }
            }
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        disk::recover_by_repeating()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gantry_link::conformance::{Recorder, accept_transfers};
    use gantry_link::sim::{SimConfig, SimNetwork};
    use gantry_link::{BulkOpen, Link};
    use gantry_wire::{Access, BootId, NodeId, Role};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_tunnel_stays_open_while_the_guest_writes_nothing() {
        let network = SimNetwork::new(1, SimConfig::default());
        let ids = [1, 2].map(|n| NodeId(uuid::Uuid::from_u128(n)));
        let links = ids.map(|id| network.start(id, Role::Node, BootId(id.0), Recorder::new()));
        links[0].add_peer(ids[1], vec![network.addr(ids[1])]);
        let _transfers = accept_transfers(&links[1], "disk", Access::Peer);
        let open = BulkOpen::new("disk", Vec::new());
        let stream = links[0].open_bulk(ids[1], open).await.expect("the peer accepts the stream");
        let (ours, _hypervisor) = UnixStream::pair().expect("sockets");
        let an_hour = tokio::time::timeout(Duration::from_secs(3600), run_tunnel(ours, stream));
        an_hour.await.expect_err("the tunnel is still open");
    }
}
