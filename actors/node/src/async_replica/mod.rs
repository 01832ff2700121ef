//! Both ends of an [asynchronous replica](gantry_model::config::async_replica).
//!
//! The primary node drives a round in one call, so that it releases its guest at once if the other
//! node fails. The replica's node accepts data only under a grant from the master.

mod logs;
mod protocol;
mod receive;
mod send;

use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_model::config::async_replica::RecoveryPoint;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, InstanceReplica, Recovery, ReplicaAnswer, ReplicaStage,
};
use gantry_storage::patch::{ReplicaDisks, UndoableDisks};
use parking_lot::Mutex;

use self::logs::ReplicaLogs;
pub(crate) use self::receive::accept_streams;
use self::send::Unreadable;
use crate::calls::CallHandler;
use crate::disk::attach::detach_all;
use crate::disk::io::{Failure, attach_as_device, run_disk_io, transfer_fault};
use crate::disk::{ensure_not_in_use, recover_by_repeating};
use crate::env::NodeEnv;
use crate::transfers::{Grant, IncomingRound, Subject};

/// Takes no locks, because an incoming guest has the volumes open while they are mirrored.
async fn open_copies(env: &NodeEnv, call: &InstanceReplica) -> Result<ReplicaDisks, Failure> {
    let mut devices = Vec::new();
    for disk in &call.disks {
        devices
            .push((disk.uuid, attach_as_device(&*env.storage.get(disk.template())?, disk).await?));
    }
    let open = move || {
        let mut disks = ReplicaDisks::default();
        for (uuid, device) in devices {
            disks.add(uuid, File::options().read(true).write(true).open(device)?)?;
        }
        Ok(disks)
    };
    run_disk_io(env, open).await
}

/// Ends all access by other nodes, and opens the volumes, which no guest may use.
async fn take_over(env: &NodeEnv, call: &InstanceReplica) -> Result<ReplicaDisks, Failure> {
    env.transfers.revoke(Subject::Replica(call.instance)).await?;
    for disk in &call.disks {
        ensure_not_in_use(env, disk, "open a volume").await.map_err(|fault| fault.one_line())?;
    }
    open_copies(env, call).await
}

async fn recover(
    env: &NodeEnv,
    call: &InstanceReplica,
    point: Option<RecoveryPoint>,
) -> Result<CallOutcome, Failure> {
    let disks = take_over(env, call).await?;
    let logs = ReplicaLogs::new(&env.state_dir, call.instance);
    run_disk_io(env, move || logs.recover(point.as_ref(), &disks)).await?;
    Ok(CallOutcome::with_notes(detach_all(env, &call.disks).await))
}

async fn run_stage(env: &NodeEnv, call: &InstanceReplica) -> Result<CallOutcome, Failure> {
    let instance = call.instance;
    let logs = ReplicaLogs::new(&env.state_dir, instance);
    match call.stage.clone() {
        ReplicaStage::Send(round) => send::send_round(env, call, &round).await,
        ReplicaStage::Recover(point) => recover(env, call, point).await,
        ReplicaStage::Receive { from, at, held } => {
            let disks = take_over(env, call).await?;
            let prepare = move || {
                // The round repairs a replica whose log is lost, by comparing all blocks.
                let is_intact = match logs.recover(held.as_ref(), &disks) {
                    Err(error) if error.kind() == ErrorKind::InvalidData => false,
                    recovered => recovered.map(|()| true)?,
                };
                let logged = held.map(|point| point.disks).unwrap_or_default();
                Ok((is_intact, IncomingRound { disks, logged, redo_log: logs.redo_path(at)? }))
            };
            let (is_intact, round) = run_disk_io(env, prepare).await?;
            env.transfers.grant(Grant::Round { instance, from, round: Arc::new(round) }).await?;
            Ok(InstanceReplica::outcome(ReplicaAnswer::Intact(is_intact)))
        }
        ReplicaStage::Mirror { from, held } => {
            let disks = take_over(env, call).await?;
            let prepare = move || Ok((logs.create_undo_log(held, &disks)?, disks));
            let (log, disks) = run_disk_io(env, prepare).await?;
            let disks = Arc::new(Mutex::new(UndoableDisks::new(disks, log)));
            env.transfers.grant(Grant::Mirror { instance, from, disks }).await?;
            Ok(CallOutcome::default())
        }
        ReplicaStage::Flush => {
            let disks = env.transfers.read(|grants| grants.mirrored_disks(None, instance))?;
            env.transfers.revoke(Subject::Replica(instance)).await?;
            run_disk_io(env, move || disks.lock().close()).await?;
            Ok(CallOutcome::default())
        }
    }
}

impl CallHandler for InstanceReplica {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let attempted = match self.stage {
            ReplicaStage::Send(_) => "update the replica",
            ReplicaStage::Receive { .. } | ReplicaStage::Mirror { .. } => "open the replica",
            ReplicaStage::Recover(_) | ReplicaStage::Flush => "write to the replica",
        };
        let to_fault = move |error: Failure| {
            let fault = transfer_fault(&error, attempted);
            let code = if error.is::<Unreadable>() { FaultCode::WrongState } else { fault.code };
            Fault { code, ..fault }
        };
        run_stage(env, self).map(move |ended| ended.map_err(to_fault)).boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
