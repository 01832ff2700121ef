//! What a hypervisor promises that copies the disks of running guests.
//!
//! 1. The copies begin, and become current. From then on they follow the guest's writes closely.
//! 2. The guest is held, and the copies get the rest. Only now may the configuration name them:
//!    whatever dies then, it does not matter which of the two the guest starts from.
//! 3. The guest switches to the copies, or they are finished and stay as they are.
//!
//! A copy that fails never affects the guest's own disks.

use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use uuid::Uuid;

use crate::contract::Device;
use crate::contract::migration::{Endpoint, Passage, Progress};
use crate::error::HvError;

type Done<'a, T = ()> = BoxFuture<'a, Result<T, HvError>>;

/// One disk that is to be copied.
pub struct DiskCopy<'a> {
    /// The disk of the guest.
    pub from: DiskUuid,
    /// Tells this copy from others: the id of the new disk, or any other.
    pub id: Uuid,
    /// It must have exactly the size that the guest sees.
    pub target: CopyTarget<'a>,
}

/// Where a copy is written.
pub enum CopyTarget<'a> {
    /// A disk that is attached to this node, and that the guest can switch to.
    Disk(&'a Volume, Device),
    /// An empty file, which keeps its holes.
    File(PathBuf),
    /// The disk with the id of the copy, behind [`LiveCopy::export`] of another node.
    Remote(&'a dyn Passage),
}

/// Copies disks that are in use. Every method can be repeated.
pub trait LiveCopy: Send + Sync {
    /// Begins these copies, and abandons any others.
    fn begin<'a>(&'a self, instance: InstanceUuid, copies: &'a [DiskCopy<'a>]) -> Done<'a>;

    /// `None` once all copies are current. Fails if one has failed, or if there are none.
    fn progress(&self, instance: InstanceUuid) -> Done<'_, Option<Progress>>;

    /// How many bytes of a disk the guest sees. Only those are copied.
    fn length(&self, instance: InstanceUuid, disk: DiskUuid) -> Done<'_, u64>;

    /// Ends the copies of a guest that is held. If this succeeds, they are complete and flushed.
    fn finish(&self, instance: InstanceUuid) -> Done<'_>;

    /// Replaces the disks of a guest that is held with their copies, and closes the old ones.
    fn switch<'a>(&'a self, instance: InstanceUuid, disks: &'a [(DiskUuid, Volume)]) -> Done<'a>;

    /// Ends all copies, and closes them. Succeeds if the guest does not run.
    ///
    /// If the guest was held for a switch, the configuration may name its copies, and it must
    /// not write to its old disks. They only end if they are among the `unwanted` ones.
    fn abandon<'a>(&'a self, instance: InstanceUuid, unwanted: &'a [Uuid]) -> Done<'a>;

    /// Lets another node write to the disks of a guest that was accepted.
    fn export(&self, instance: InstanceUuid) -> Done<'_, Endpoint>;

    /// Ends that. Fails unless the memory of the guest has arrived, so that it can be resumed.
    fn end_export(&self, instance: InstanceUuid) -> Done<'_>;
}

/// What became of the file systems of a guest that is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Freeze {
    /// Nobody asked for it, or the guest has no channel for an agent.
    NotTried,
    /// They are flushed and frozen.
    Frozen,
    /// The agent did not answer or refused, for this reason.
    Failed(String),
}

/// Why a guest is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldFor {
    /// Its agent freezes the file systems first, if it has one.
    Snapshot,
    /// Its disks are about to be compared with their copies. The hold fails unless those are
    /// complete.
    Comparison,
    /// It is about to switch to the copies of its disks. The hold fails unless they are complete.
    Switch,
}

/// Keeps guests from writing for a moment.
pub trait Hold: Send + Sync {
    /// Pauses a guest, and returns when all its writes are on its disks. The hold outlasts the
    /// daemon.
    fn hold(&self, instance: InstanceUuid, reason: HeldFor) -> Done<'_, Freeze>;

    /// Takes that back; a guest that was paused before stays so. Succeeds if it is not held, or
    /// does not run.
    fn release(&self, instance: InstanceUuid) -> Done<'_>;
}
