//! What the journal keeps for the time without a master: how each guest was started last, and what
//! was done here past the master.
//!
//! Used by the break-glass actor (`actors/local`). An act is on disk before it is done, as an
//! intent is; the master hears of it when there is one.

use std::sync::Arc;

use gantry_model::ids::{InstanceUuid, ReignId, RunEpoch};
use gantry_model::messages::{LOCAL_ACTS_MAX, LocalAct, LocalActEnd, LocalActKind};
use gantry_model::node_calls::NodeCall;
use gantry_model::objects::GuestSpec;
use gantry_model::units::Timestamp;
use redb::{ReadableTable, ReadableTableMetadata};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::rules::Stop;
use super::tables::{META_REIGN, Tables, encode};
use super::{Journal, JournalError};

/// The last start of an instance that was begun here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastStart {
    pub spec: GuestSpec,
    /// When it was begun.
    pub at: Timestamp,
}

impl Journal {
    /// The last start of each instance that has not left this node.
    ///
    /// # Errors
    /// When the disk fails or a record is damaged.
    pub fn last_starts(&self) -> Result<Vec<LastStart>, JournalError> {
        self.disk.submit(last_starts)
    }

    /// The last start of one instance.
    ///
    /// # Errors
    /// The same.
    pub fn last_start(&self, instance: InstanceUuid) -> Result<Option<LastStart>, JournalError> {
        self.disk.submit(move |tables| {
            let found = tables.starts.get(instance.0.as_u128())?;
            let read = |bytes: redb::AccessGuard<'_, &[u8]>| start_of(instance, bytes.value());
            found.map(read).transpose()
        })
    }

    /// Forgets the starts of instances that are at home elsewhere, as a master of this reign says;
    /// not one that was begun since.
    ///
    /// # Errors
    /// When a higher reign was seen: that master may not know what is at home here. When the disk
    /// fails.
    pub fn forget_starts(
        &self,
        reign: ReignId,
        left: Vec<(InstanceUuid, RunEpoch)>,
    ) -> Result<(), JournalError> {
        self.disk.submit(move |tables| {
            let seen = ReignId(tables.meta(META_REIGN)?);
            if reign < seen {
                return Err(JournalError::StaleReign { given: reign, seen }.into());
            }
            for (instance, epoch) in &left {
                let key = instance.0.as_u128();
                let known = tables.starts.get(key)?.map(|bytes| start_of(*instance, bytes.value()));
                if known.transpose()?.is_some_and(|start| start.spec.epoch == *epoch) {
                    tables.starts.remove(key)?;
                    tables.changed = true;
                }
            }
            Ok(())
        })
    }

    /// Records that something is about to be done past the master; gives it its number.
    ///
    /// # Errors
    /// When the disk fails: then it must not be done.
    pub fn begin_local(&self, act: &LocalAct) -> Result<u64, JournalError> {
        let act = act.clone();
        self.disk.submit(move |tables| {
            let last = tables.local_acts.last()?.map(|(number, _)| number.value());
            let number = last.map_or(0, |last| last + 1);
            if act.kind == LocalActKind::Start {
                begin_again(tables, act.instance, act.at)?;
            }
            put_act(tables, &LocalAct { number, ..act })?;
            while tables.local_acts.len()? > LOCAL_ACTS_MAX {
                tables.local_acts.pop_first()?;
            }
            Ok(number)
        })
    }

    /// Records how it ended.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn end_local(&self, number: u64, end: LocalActEnd) -> Result<(), JournalError> {
        self.disk.submit(move |tables| {
            let known = tables.local_acts.get(number)?.map(|bytes| act_of(number, bytes.value()));
            match known.transpose()? {
                Some(act) => put_act(tables, &LocalAct { end, ..act }),
                // A hundred others were done since.
                None => Ok(()),
            }
        })
    }

    /// What was done here past the master, oldest first.
    ///
    /// # Errors
    /// When the disk fails or a record is damaged.
    pub fn local_acts(&self) -> Result<Vec<LocalAct>, JournalError> {
        self.disk.submit(|tables| {
            let mut acts = Vec::new();
            for record in tables.local_acts.iter()? {
                let (number, bytes) = record?;
                acts.push(act_of(number.value(), bytes.value())?);
            }
            Ok(acts)
        })
    }
}

fn last_starts(tables: &mut Tables<'_>) -> Result<Vec<LastStart>, Stop> {
    let mut starts = Vec::new();
    for record in tables.starts.iter()? {
        let (key, bytes) = record?;
        let instance = InstanceUuid(uuid::Uuid::from_u128(key.value()));
        starts.push(start_of(instance, bytes.value())?);
    }
    Ok(starts)
}

/// Keeps a start of which the epoch has just been claimed.
pub(super) fn keep_start(
    tables: &mut Tables<'_>,
    spec: &GuestSpec,
    at: Timestamp,
) -> Result<(), Stop> {
    let bytes = encode("last start", &LastStart { spec: spec.clone(), at })?;
    tables.starts.insert(spec.instance.0.as_u128(), bytes.as_slice())?;
    tables.changed = true;
    Ok(())
}

/// The last start is made once more: it counts from now.
fn begin_again(tables: &mut Tables<'_>, instance: InstanceUuid, at: Timestamp) -> Result<(), Stop> {
    let known = tables.starts.get(instance.0.as_u128())?;
    let known = known.map(|bytes| start_of(instance, bytes.value())).transpose()?;
    match known {
        Some(start) => keep_start(tables, &start.spec, at),
        None => Ok(()),
    }
}

/// A guest whose disk is removed cannot be started as it was: it is forgotten with the intent.
pub(super) fn forget_with(tables: &mut Tables<'_>, call: &NodeCall) -> Result<(), Stop> {
    if let NodeCall::DiskRemove(remove) = call {
        let former = tables.starts.remove(remove.disk.instance.0.as_u128())?.is_some();
        tables.changed |= former;
    }
    Ok(())
}

fn put_act(tables: &mut Tables<'_>, act: &LocalAct) -> Result<(), Stop> {
    let bytes = encode("local action", act)?;
    tables.local_acts.insert(act.number, bytes.as_slice())?;
    tables.changed = true;
    Ok(())
}

fn start_of(instance: InstanceUuid, bytes: &[u8]) -> Result<LastStart, Stop> {
    read(bytes, || format!("the last start of instance {instance}"))
}

fn act_of(number: u64, bytes: &[u8]) -> Result<LocalAct, Stop> {
    read(bytes, || format!("local action {number}"))
}

pub(super) fn read<T: DeserializeOwned>(
    bytes: &[u8],
    what: impl Fn() -> String,
) -> Result<T, Stop> {
    let read = gantry_wire::decode(bytes);
    read.map_err(|source| {
        Stop::Refused(JournalError::LocalDamaged { what: what(), source: Arc::new(source) })
    })
}
