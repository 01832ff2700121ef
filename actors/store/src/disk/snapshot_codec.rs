//! Encoding and decoding of state snapshots.
//!
//! Layout: magic, version, a header frame, one frame per item, and the SHA-256 of all preceding
//! bytes. A frame is a length followed by an encoded value.

use std::sync::Arc;

use bytes::Bytes;
use gantry_engine::state::ClusterState;
use gantry_model::jobs::JobRecord;
use gantry_model::levels::Levels;
use gantry_wire::{Stored, hex};

use super::DiskError;
use super::checksum::file_checksum;
use crate::formats::{HeaderPrefix, SNAPSHOT_VERSION, SnapshotHeader, SnapshotItem};
use crate::level::LevelError;

const MAGIC: &[u8; 8] = b"GANTRYSN";
const CHECKSUM_BYTES: usize = 32;
const LENGTH_BYTES: usize = 4;

/// Encodes a snapshot. `head.state` must be the complete state.
pub(crate) fn encode(mut head: SnapshotHeader) -> Result<Bytes, DiskError> {
    let state = std::mem::take(&mut head.state);
    let hash = state.hash().map_err(|e| DiskError::corrupt("the state", e.to_string()))?;
    let items = split_into_items(&state);
    head.state_hash = hex(&hash);
    head.n_items = items.len() as u64;
    head.state = ClusterState {
        nodes: Default::default(),
        node_names: Default::default(),
        instances: Default::default(),
        instance_names: Default::default(),
        guests: Default::default(),
        instance_tasks: Default::default(),
        jobs: Default::default(),
        unfinished: Default::default(),
        locks: Default::default(),
        requests: Default::default(),
        request_order: Default::default(),
        workflows: Default::default(),
        ..state
    };
    let mut bytes = Vec::new();
    bytes.extend(MAGIC);
    bytes.extend(SNAPSHOT_VERSION.to_be_bytes());
    write_frame(&mut bytes, &head)?;
    for item in &items {
        write_frame(&mut bytes, item)?;
    }
    let sum = file_checksum(&bytes);
    bytes.extend(sum);
    Ok(bytes.into())
}

/// Decodes a snapshot. The returned header contains the complete state.
///
/// # Errors
/// `Corrupt`, `UnknownVersion`, or `Level` if the state level is not in `levels`. The level is
/// checked before the state is decoded.
pub(crate) fn decode(bytes: &[u8], levels: Levels) -> Result<SnapshotHeader, DiskError> {
    let (mut head, mut rest) = split_header(bytes, levels)?;
    for _ in 0..head.n_items {
        let item = read_frame(&mut rest)?;
        restore_item(&mut head.state, item)?;
    }
    if !rest.is_empty() {
        return Err(corrupt_error(format!("{} bytes follow the last item", rest.len())));
    }
    let hash = head.state.hash().map_err(|e| corrupt_error(e.to_string()))?;
    if hex(&hash) != head.state_hash {
        return Err(corrupt_error("its state does not have the hash it claims".into()));
    }
    Ok(head)
}

/// Verifies the checksum and decodes only the header, whose state lacks the items.
///
/// # Errors
/// The same as for [`decode`].
pub(crate) fn decode_header(bytes: &[u8], levels: Levels) -> Result<SnapshotHeader, DiskError> {
    split_header(bytes, levels).map(|(head, _)| head)
}

fn split_header(bytes: &[u8], levels: Levels) -> Result<(SnapshotHeader, &[u8]), DiskError> {
    let rest =
        bytes.strip_prefix(MAGIC).ok_or_else(|| corrupt_error("it is not a snapshot".into()))?;
    let Some((version, rest)) = rest.split_first_chunk() else {
        return Err(corrupt_error("it is truncated in its version field".into()));
    };
    let found = u32::from_be_bytes(*version);
    if found != SNAPSHOT_VERSION {
        let file = "the snapshot";
        let known = SNAPSHOT_VERSION;
        return Err(DiskError::UnknownVersion { file, found, known });
    }
    let Some((mut rest, sum)) = rest.split_last_chunk::<CHECKSUM_BYTES>() else {
        return Err(corrupt_error("it ends before its checksum".into()));
    };
    if file_checksum(&bytes[..bytes.len() - CHECKSUM_BYTES]) != *sum {
        return Err(corrupt_error("its checksum does not match".into()));
    }
    let prefix = gantry_wire::decode(split_frame(&mut &*rest)?);
    let HeaderPrefix { state } = prefix.map_err(|e| corrupt_error(e.to_string()))?;
    if let Some(source) = LevelError::check(state.level, levels) {
        return Err(DiskError::Level { what: "the snapshot", source });
    }
    let head = read_frame(&mut rest)?;
    Ok((head, rest))
}

fn corrupt_error(detail: String) -> DiskError {
    DiskError::corrupt("the snapshot", detail)
}

fn write_frame<T: Stored>(bytes: &mut Vec<u8>, value: &T) -> Result<(), DiskError> {
    let encoded = value
        .to_stored()
        .map_err(|source| DiskError::Encode { what: "a snapshot item".into(), source })?;
    let length = u32::try_from(encoded.len()).expect("the codec's limit is far below 4 GiB");
    bytes.extend(length.to_be_bytes());
    bytes.extend_from_slice(&encoded);
    Ok(())
}

fn read_frame<T: Stored>(rest: &mut &[u8]) -> Result<T, DiskError> {
    T::from_stored(split_frame(rest)?).map_err(|e| corrupt_error(e.to_string()))
}

fn split_frame<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], DiskError> {
    let ends_early = || corrupt_error("it ends inside an item".into());
    let (length, tail) = rest.split_first_chunk::<LENGTH_BYTES>().ok_or_else(ends_early)?;
    let length = u32::from_be_bytes(*length) as usize;
    let (value, tail) = tail.split_at_checked(length).ok_or_else(ends_early)?;
    *rest = tail;
    Ok(value)
}

fn split_into_items(state: &ClusterState) -> Vec<SnapshotItem> {
    let mut items = Vec::new();
    items.extend(state.nodes.iter().map(|(id, node)| SnapshotItem::Node(*id, node.clone())));
    items.extend(
        state.node_names.iter().map(|(name, id)| SnapshotItem::NodeName(name.clone(), *id)),
    );
    items.extend(
        state.instances.iter().map(|(id, instance)| SnapshotItem::Instance(*id, instance.clone())),
    );
    items.extend(
        state.instance_names.iter().map(|(name, id)| SnapshotItem::InstanceName(name.clone(), *id)),
    );
    items.extend(state.guests.iter().map(|(id, past)| SnapshotItem::Guest(*id, past.clone())));
    for (id, tasks) in &state.instance_tasks {
        items.push(SnapshotItem::InstanceTasks(*id, tasks.clone()));
    }
    for (id, job) in &state.jobs {
        let ops = job.ops.iter().map(|op| SnapshotItem::Op(*id, Box::new(op.clone())));
        items.push(SnapshotItem::Job(*id, Box::new(without_ops(job))));
        items.extend(ops);
    }
    items.extend(state.unfinished.iter().map(|id| SnapshotItem::Unfinished(*id)));
    items.extend(state.locks.iter().map(|(id, held)| SnapshotItem::Locks(*id, held.clone())));
    items.extend(state.requests.iter().map(|(id, jobs)| SnapshotItem::Request(*id, jobs.clone())));
    items.extend(state.request_order.iter().map(|(at, id)| SnapshotItem::RequestOrder(*at, *id)));
    items.extend(
        state.workflows.iter().map(|(id, record)| SnapshotItem::Workflow(*id, record.clone())),
    );
    items
}

fn without_ops(job: &JobRecord) -> JobRecord {
    JobRecord {
        id: job.id,
        ops: Vec::new(),
        received: job.received,
        acknowledged: job.acknowledged,
        start: job.start,
        end: job.end,
        attempt: job.attempt,
        cancel: job.cancel,
        kill: job.kill,
    }
}

fn restore_item(state: &mut ClusterState, item: SnapshotItem) -> Result<(), DiskError> {
    match item {
        SnapshotItem::Node(id, node) => drop(state.nodes.insert(id, node)),
        SnapshotItem::NodeName(name, id) => drop(state.node_names.insert(name, id)),
        SnapshotItem::Instance(id, instance) => drop(state.instances.insert(id, instance)),
        SnapshotItem::InstanceName(name, id) => drop(state.instance_names.insert(name, id)),
        SnapshotItem::Guest(id, past) => drop(state.guests.insert(id, past)),
        SnapshotItem::InstanceTasks(id, tasks) => drop(state.instance_tasks.insert(id, tasks)),
        SnapshotItem::Job(id, job) => drop(state.jobs.insert(id, Arc::from(job))),
        SnapshotItem::Op(id, op) => match state.jobs.get_mut(&id) {
            Some(job) => Arc::make_mut(job).ops.push(*op),
            None => return Err(corrupt_error(format!("an opcode appears before its job {id}"))),
        },
        SnapshotItem::Unfinished(id) => drop(state.unfinished.insert(id)),
        SnapshotItem::Locks(id, held) => drop(state.locks.insert(id, held)),
        SnapshotItem::Request(id, jobs) => drop(state.requests.insert(id, jobs)),
        SnapshotItem::RequestOrder(at, id) => drop(state.request_order.insert(at, id)),
        SnapshotItem::Workflow(id, record) => drop(state.workflows.insert(id, record)),
    }
    Ok(())
}

#[cfg(test)]
mod tests;
