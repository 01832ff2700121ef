//! The [changed blocks](gantry_hv::changes) of disks that no guest uses, and their way to the next
//! node of an instance.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_backup::{BaseBackup, DiskChanges};
use gantry_hv::changes::{ChangeRecord, ChangeRecords, Changes, Checkpoint, CheckpointRequest};
use gantry_link::{BulkError, BulkStream};
use gantry_model::config::change_tracking::WriteMark;
use gantry_model::config::{BulkAddress, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid};
use gantry_model::rpc::calls::{
    CallOutcome, InstanceMoveChanges, MoveChangesStage, NewBackup, Recovery,
};
use gantry_runtime::{BulkKind, System};
use gantry_wire::{Access, ErrorChain};
use serde::{Deserialize, Serialize};

use crate::calls::CallHandler;
use crate::disk::attach::detach_all;
use crate::disk::io::{Failure, attach_as_device, run_disk_io, transfer_fault};
use crate::disk::recover_by_repeating;
use crate::env::NodeEnv;
use crate::streams::{accept, connect_for_signals};
use crate::transfers::{Grant, StreamWork, Subject};

/// Limit for one record from another node. A disk of 16 TiB needs up to half of it per checkpoint.
const RECORD_BYTES_MAX: usize = 512 << 20;

/// The disks to read at one moment, and the checkpoint that this moment gets.
pub(crate) struct Capture<'a> {
    pub(crate) instance: InstanceUuid,
    pub(crate) disks: &'a [(DiskUuid, Volume)],
    pub(crate) write_marks: &'a BTreeMap<DiskUuid, WriteMark>,
    pub(crate) checkpoint: CheckpointRequest,
}

impl<'a> Capture<'a> {
    pub(super) fn for_backup(new: &'a NewBackup, base: &BaseBackup) -> Self {
        let checkpoint = CheckpointRequest {
            new: Checkpoint { series: new.series, backup: new.id },
            base: base.id(),
            other_series: new.other_series.clone(),
        };
        Self {
            instance: new.instance,
            disks: &new.disks,
            write_marks: &new.write_marks,
            checkpoint,
        }
    }
}

pub(crate) fn to_disk_changes(changes: &Changes) -> DiskChanges {
    DiskChanges::new(changes.base_disk, changes.blocks.to_ranges())
}

/// Attaches a disk that is a file, and returns its path.
pub(crate) async fn file_of(env: &NodeEnv, disk: &Volume) -> Result<Option<PathBuf>, Failure> {
    if !disk.template().is_file_based() {
        return Ok(None);
    }
    Ok(Some(attach_as_device(&*env.storage.get(disk.template())?, disk).await?))
}

/// Adds the checkpoint of a backup to a disk that no guest uses. Returns its changes since the base
/// if they are known.
pub(crate) async fn add_checkpoint(
    env: &NodeEnv,
    capture: &Capture<'_>,
    disk: &Volume,
) -> Result<Option<DiskChanges>, Failure> {
    let Some(&mark) = capture.write_marks.get(&disk.uuid) else { return Ok(None) };
    let request = capture.checkpoint.clone();
    let records = ChangeRecords::new(&env.state_dir);
    let file = file_of(env, disk).await?;
    let disk = disk.uuid;
    run_disk_io(env, move || {
        let modified = ChangeRecords::modified(file.as_deref())?;
        let current = records.read(disk).filter(|record| record.is_current(modified));
        let mut record = current.unwrap_or_else(|| ChangeRecord::new(mark, modified));
        let changes = record.add_checkpoint(&request, disk, mark);
        records.write(disk, &record)?;
        Ok(changes.as_ref().map(to_disk_changes))
    })
    .await
}

/// Removes the records that disks which are gone have left behind.
pub(crate) async fn remove_old_records(env: &NodeEnv) {
    let records = ChangeRecords::new(&env.state_dir);
    let now = SystemTime::UNIX_EPOCH + Duration::from_micros(env.now().0);
    let _next_time = run_disk_io(env, move || records.remove_old(now)).await;
}

/// Asks for the record of one disk. The answer is empty if there is none.
#[derive(Serialize, Deserialize)]
struct RecordRequest {
    instance: InstanceUuid,
    /// The position among the disks of the offer.
    position: usize,
}

impl BulkKind for RecordRequest {
    const KIND: &'static str = "changed-blocks";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

/// Serves records to the nodes that they were offered to.
pub(crate) fn accept_streams(system: &System, env: &Arc<NodeEnv>) -> Result<(), BulkError> {
    accept::<RecordRequest, _, _>(
        system,
        env,
        |env, peer, request| {
            env.transfers
                .read(|grants| grants.changes(peer.node.into(), request.instance).map(drop))
        },
        |env, peer, RecordRequest { instance, position }, stream| {
            let peer = peer.node.into();
            let own_env = Arc::clone(env);
            env.transfers.serve(peer, move |grants| {
                let records = grants.changes(peer, instance)?;
                let record = records.get(position).cloned().unwrap_or_default();
                let is_last = position.saturating_add(1) >= records.len();
                let subject = Subject::Changes(instance);
                let serve = async move {
                    send_record(record, stream).await;
                    if is_last {
                        let _gone_anyway = own_env.transfers.revoke(subject).await;
                    }
                };
                Ok(StreamWork { subject, writes_here: false, future: serve.boxed() })
            });
        },
    )
}

async fn send_record(record: Bytes, mut stream: BulkStream) {
    let sent = async {
        stream.writer.write(record).await?;
        stream.writer.finish().await
    };
    if let Err(error) = sent.await {
        tracing::info!(error = %ErrorChain(&error), "could not send changed blocks");
    }
}

/// Takes the records out of this node. Only closed ones are offered.
async fn offer(env: &NodeEnv, call: &InstanceMoveChanges, to: NodeUuid) -> Result<(), Failure> {
    let mut offered = Vec::new();
    for disk in &call.disks {
        // A guest that has migrated modifies a shared file.
        let file = if call.migrated.is_none() { file_of(env, disk).await? } else { None };
        let records = ChangeRecords::new(&env.state_dir);
        let disk = disk.uuid;
        let take = move || {
            let modified = ChangeRecords::modified(file.as_deref())?;
            let current = records.read(disk).filter(|record| record.is_current(modified));
            records.remove(disk)?;
            current.map_or(Ok(Vec::new()), |record| record.encode())
        };
        offered.push(run_disk_io(env, take).await?.into());
    }
    Ok(env
        .transfers
        .grant(Grant::Changes { instance: call.instance, to, records: offered })
        .await?)
}

async fn fetch(
    env: &NodeEnv,
    call: &InstanceMoveChanges,
    from: NodeUuid,
    address: &BulkAddress,
) -> Result<(), Failure> {
    for (position, disk) in call.disks.iter().enumerate() {
        let request = RecordRequest { instance: call.instance, position };
        let stream = connect_for_signals::<RecordRequest>(env.link.get(), from, address, &request);
        let Some(mut record) = read_record(env, stream.await?).await? else { continue };
        let file = file_of(env, disk).await?;
        let disk = disk.uuid;
        if let Some(kind) = call.migrated {
            let hypervisor = env.hypervisors.get(kind)?;
            // A record of another hypervisor's guest is of no use once that has run.
            if let Ok(fleecing) = hypervisor.fleecing() {
                fleecing.continue_changes(call.instance, disk, file, record).await?;
            }
        } else {
            let records = ChangeRecords::new(&env.state_dir);
            let store = move || {
                record.close(ChangeRecords::modified(file.as_deref())?);
                records.write(disk, &record)
            };
            run_disk_io(env, store).await?;
        }
    }
    Ok(())
}

async fn read_record(
    env: &NodeEnv,
    mut stream: BulkStream,
) -> Result<Option<ChangeRecord>, Failure> {
    let mut bytes = Vec::new();
    while let Some(more) = stream.reader.read().await? {
        if bytes.len() + more.len() > RECORD_BYTES_MAX {
            return Err("the other node has sent too much".into());
        }
        bytes.extend_from_slice(&more);
    }
    if bytes.is_empty() {
        return Ok(None);
    }
    let record = run_disk_io(env, move || ChangeRecord::decode(&bytes)).await?;
    Ok(Some(record).filter(ChangeRecord::is_closed))
}

impl CallHandler for InstanceMoveChanges {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let moved = match &self.stage {
                MoveChangesStage::Offer { to } => offer(env, self, *to).await,
                MoveChangesStage::Fetch { from, address } => fetch(env, self, *from, address).await,
            };
            let files = self.disks.iter().filter(|disk| disk.template().is_file_based());
            let attached: Vec<_> = files.filter(|_| self.migrated.is_none()).cloned().collect();
            let notes = detach_all(env, &attached).await;
            moved.map_err(|error| transfer_fault(&error, "keep the next backup incremental"))?;
            Ok(CallOutcome::with_notes(notes))
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
