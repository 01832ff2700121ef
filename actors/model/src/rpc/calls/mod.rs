//! Node calls: the operations that a job can run on a node.
//!
//! To add a call, define its struct in the file for its subject, add a row to the table below, and
//! write a handler with its `recover` in the node crate (the build fails without one). A call must
//! be safe to resend after any crash. So it is self-contained (nodes store no configuration),
//! states an absolute target (never "one more"), and is identified by its
//! [`StepId`](crate::jobs::steps::StepId).

mod async_replica;
mod backups;
mod clones;
mod copies;
mod disk;
mod exports;
mod firewall;
mod hooks;
mod images;
mod instance;
mod node;
mod oob;
mod os;
mod redaction;
mod saved_memory;
mod storage;
mod writers;

use std::time::Duration;

pub use async_replica::{
    DiskCopyTarget, InstanceReplica, ReplicaAnswer, ReplicaRound, ReplicaStage,
};
pub use backups::{
    BackupAction, BackupSource, InstanceAwaitBoot, InstanceMoveChanges, LiveRestore, LiveStage,
    MoveChangesStage, NewBackup, NodeBackup,
};
pub use clones::{CloneAction, DiskClone, DiskVersion, TargetContent};
pub use copies::{
    CopyDestination, CopyStage, InstanceCopyDisks, InstanceSnapshot, MemorySource, SnapshotAction,
};
pub use disk::{
    Allocation, DiskActivate, DiskAwaitSync, DiskChangeReplica, DiskCopy, DiskCreate, DiskFence,
    DiskFetch, DiskGrow, DiskOffer, DiskRemove, DiskRename, DiskSetRole, DiskWipe, DiskWriteImage,
    ReplicaChange,
};
pub use exports::{DumpDirection, InstanceCapture, InstanceDump, NodeExport};
pub use firewall::{FirewallUpdate, NodeFirewall};
use gantry_wire::ActorPath;
pub use hooks::NodeRunHooks;
pub use images::{ImageAction, ImageAnswer, NodeImage};
pub use instance::{
    HandoverAnswer, Hotplug, InstanceAccept, InstanceChangeOwner, InstanceDiscard, InstanceHotplug,
    InstanceMigrate, InstanceReboot, InstanceResizeDisk, InstanceResume, InstanceStart,
    InstanceStop, MigrationInProgress, MigrationLimits, MigrationStage,
};
pub use node::{
    DelaySocket, NodeDelay, NodeLeave, NodePowerCycle, NodeRenewCertificate, NodeRunRestricted,
    NodeTrust, ProgramResult,
};
pub use oob::NodeOob;
pub use os::{InstanceRunHelper, InstanceRunOsScript};
pub use saved_memory::{InstanceLoad, InstanceSavedMemory, MemoryAction};
use serde::{Deserialize, Serialize};
pub use storage::{NodeReportReplicas, StorageModify, StorageRepair};

use crate::config::{CaptureMode, DiskTemplate, Volume};
use crate::errors::Fault;
use crate::hooks::HookFailure;
use crate::ids::{InstanceUuid, NodeUuid};
use crate::oob::OobAnswer;
use crate::rpc::progress::Progress;

/// How long a call may take without making progress. The classes follow Ganeti's RPC timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TimeoutClass {
    /// Quick lookups.
    Urgent,
    /// Ordinary work, such as starting a process or creating a file.
    Normal,
    /// Copying data. There is no limit for the total time: the master waits while the node is
    /// connected, and the node gives up when the work stalls.
    Long,
}

impl TimeoutClass {
    /// The timeout. Shorter ones would fail jobs on a busy machine; longer ones would keep a job
    /// waiting for a node that will never answer.
    #[must_use]
    pub fn duration(self) -> Duration {
        match self {
            Self::Urgent => Duration::from_secs(60),
            Self::Normal => Duration::from_secs(5 * 60),
            Self::Long => Duration::from_secs(10 * 60),
        }
    }
}

/// A call whose answer the rest of the job depends on. The table of calls implements it.
pub trait CallWithAnswer: Sized {
    /// What the node answers.
    type Answer;

    /// Returns the parameters of `call`, if it is of this type.
    fn from_call(call: &NodeCall) -> Option<&Self>;

    /// Wraps `answer` in the outcome that is sent to the master.
    fn outcome(answer: Self::Answer) -> CallOutcome;

    /// Extracts the answer from an outcome of this call.
    fn answer(outcome: &CallOutcome) -> Option<&Self::Answer>;
}

/// The table of node calls. A row has the form
/// `Call = "noun.verb", Class + field, |call| target => Variant(Answer);`. The optional `field`
/// extends the timeout, and the optional `Variant` of [`CallAnswer`] carries the answer.
macro_rules! node_calls {
    ($(
        $(#[$doc:meta])* $name:ident = $wire:literal, $class:ident $(+ $time:ident)?,
        |$call:pat_param| $target:expr $(=> $variant:ident($answer:ty))?;
    )*) => {
        /// A node call with its parameters.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum NodeCall {
            $($(#[$doc])* #[serde(rename = $wire)] $name($name),)*
        }

        impl NodeCall {
            /// The wire names, in the order of the table.
            pub const ALL: &'static [&'static str] = &[$($wire),*];

            /// The name of the call on the wire, such as `disk.create`.
            #[must_use]
            pub fn wire_name(&self) -> &'static str {
                match self { $(Self::$name(_) => $wire,)* }
            }

            /// The timeout class of the call.
            #[must_use]
            pub fn class(&self) -> TimeoutClass {
                match self { $(Self::$name(_) => TimeoutClass::$class,)* }
            }

            /// How long the call may take without making progress.
            #[must_use]
            pub fn timeout(&self) -> Duration {
                self.class().duration() + match self {
                    $($(Self::$name(call) => call.$time.into(),)?)*
                    _ => Duration::ZERO,
                }
            }

            /// The actor on the node that handles the call.
            #[must_use]
            pub fn target(&self) -> CallTarget {
                use CallTarget::{Instance, Node};
                match self { $(Self::$name($call) => $target,)* }
            }
        }

        /// Evaluates to the parameter struct of a [`NodeCall`]. Use it where the result is coerced
        /// to a trait object that all parameter structs implement.
        #[macro_export]
        macro_rules! call_parameters {
            ($any:expr) => {
                match $any { $(gantry_model::rpc::calls::NodeCall::$name(call) => call,)* }
            };
        }

        $(impl From<$name> for NodeCall {
            fn from(call: $name) -> Self { Self::$name(call) }
        })*

        $($(impl CallWithAnswer for $name {
            type Answer = $answer;

            fn from_call(call: &NodeCall) -> Option<&Self> {
                match call { NodeCall::$name(call) => Some(call), _ => None }
            }

            fn outcome(answer: $answer) -> CallOutcome {
                CallOutcome { answer: Some(CallAnswer::$variant(answer)), ..CallOutcome::default() }
            }

            fn answer(outcome: &CallOutcome) -> Option<&$answer> {
                match &outcome.answer {
                    Some(CallAnswer::$variant(answer)) => Some(answer),
                    _ => None,
                }
            }
        })?)*
    };
}

node_calls! {
    /// Creates the storage of a disk.
    DiskCreate = "disk.create", Long, |call| disk_target(&call.disk) => Allocation(Allocation);
    /// Removes the storage of a disk.
    DiskRemove = "disk.remove", Normal, |call| disk_target(&call.disk);
    /// Copies an image onto a disk.
    DiskWriteImage = "disk.write-image", Long,
        |call| call.downloading_instance().map_or(disk_target(&call.disk), CallTarget::Instance);
    /// Overwrites a range of a disk with zeros.
    DiskWipe = "disk.wipe", Long, |call| disk_target(&call.disk);
    /// Grows a disk.
    DiskGrow = "disk.grow", Long, |call| disk_target(&call.disk) => Allocation(Allocation);
    /// Renames the storage of a disk.
    DiskRename = "disk.rename", Normal, |call| disk_target(&call.disk);
    /// Sets the role of a replica of a mirrored disk.
    DiskSetRole = "disk.set-role", Normal, |call| disk_target(&call.disk);
    /// Waits until the replicas of a mirrored disk are in sync.
    DiskAwaitSync = "disk.await-sync", Long, |call| disk_target(&call.disk) => Unfinished(u64);
    /// Connects, checks or rebuilds the replica of a mirrored disk.
    DiskChangeReplica = "disk.change-replica", Normal, |call| disk_target(&call.disk);
    /// Activates a disk on its node without a guest, or deactivates it.
    DiskActivate = "disk.activate", Normal, |call| disk_target(&call.disk) => Device(String);
    /// Keeps other nodes from writing to a shared disk.
    DiskFence = "disk.fence", Normal, |call| disk_target(&call.disk);
    /// Copies another disk of the node onto a disk.
    DiskCopy = "disk.copy", Long, |call| disk_target(&call.disk);
    /// Fills the disk of a clone.
    DiskClone = "disk.clone", Long, |call| disk_target(&call.disk) => Shared(bool);
    /// Lets another node read a disk.
    DiskOffer = "disk.offer", Normal, |call| disk_target(&call.disk);
    /// Copies a range of another node's disk onto a local disk.
    DiskFetch = "disk.fetch", Long, |call| disk_target(&call.disk) => Copied(u64);
    /// Starts a guest.
    InstanceStart = "instance.start", Normal, |call| Instance(call.spec.instance);
    /// Stops a guest.
    InstanceStop = "instance.stop", Normal + timeout, |call| Instance(call.instance);
    /// Restarts a guest.
    InstanceReboot = "instance.reboot", Normal, |call| Instance(call.instance);
    /// Prepares an incoming migration.
    InstanceAccept = "instance.accept", Normal, |call| Instance(call.spec.instance);
    /// Takes a running guest over from Ganeti, or gives it back.
    InstanceChangeOwner = "instance.change-owner", Long, |call| Instance(call.spec.instance)
        => Handover(HandoverAnswer);
    /// Removes an incoming guest that has never executed.
    InstanceDiscard = "instance.discard", Normal, |call| Instance(call.instance);
    /// Migrates a running guest to another node.
    InstanceMigrate = "instance.migrate", Long + report_after, |call| Instance(call.instance)
        => Sending(MigrationInProgress);
    /// Tells a running guest the new size of a disk.
    InstanceResizeDisk = "instance.resize-disk", Normal, |call| Instance(call.disk.instance);
    /// Adds a device to a running guest, or removes one.
    InstanceHotplug = "instance.hotplug", Normal, |call| Instance(call.instance);
    /// Resumes a guest after a migration.
    InstanceResume = "instance.resume", Normal, |call| Instance(call.instance)
        => LacksMemory(bool);
    /// Saves the memory of a guest to a file, or removes that file.
    InstanceSavedMemory = "instance.saved-memory", Long, |call| Instance(call.instance);
    /// Creates a guest from saved memory.
    InstanceLoad = "instance.load", Long, |call| Instance(call.spec.instance);
    /// Takes a snapshot of the disks of an instance, reverts to it, or removes it.
    InstanceSnapshot = "instance.snapshot", Long, |call| Instance(call.instance)
        => Captured(CaptureMode);
    /// Copies the disks of a running guest.
    InstanceCopyDisks = "instance.copy-disks", Long, |call| Instance(call.instance)
        => Unfinished(u64);
    /// Runs a script of an OS definition.
    InstanceRunOsScript = "instance.run-os-script", Long, |call| Instance(call.instance);
    /// Runs a helper guest on the disks of an instance.
    InstanceRunHelper = "instance.run-helper", Long, |call| Instance(call.spec.instance);
    /// Waits until a guest has booted.
    InstanceAwaitBoot = "instance.await-boot", Long, |call| Instance(call.instance);
    /// Moves the changed blocks of an instance's disks to its new node.
    InstanceMoveChanges = "instance.move-changes", Urgent, |call| Instance(call.instance);
    /// Updates or opens an asynchronous replica.
    InstanceReplica = "instance.replica", Long, |call| Instance(call.instance)
        => Replica(ReplicaAnswer);
    /// Takes or removes the snapshots that an export reads.
    InstanceCapture = "instance.capture", Long, |call| Instance(call.instance);
    /// Exports or imports a disk.
    InstanceDump = "instance.dump", Long, |call| Instance(call.disk.instance);
    /// Changes the exports that the node stores.
    NodeExport = "node.export", Long, |_| Node;
    /// Creates, uses or removes the node's copy of an image.
    NodeImage = "node.image", Long, |call| call.target() => Image(ImageAnswer);
    /// Operates on a backup repository.
    NodeBackup = "node.backup", Long, |call| call.instance().map_or(Node, Instance)
        => Unfinished(u64);
    /// Changes the firewall of running guests.
    NodeFirewall = "node.firewall", Normal, |_| Node;
    /// Sleeps.
    NodeDelay = "node.delay", Normal + duration, |_| Node => Interrupted(bool);
    /// Makes the node leave the cluster: it deletes its identity and stops.
    NodeLeave = "node.leave", Normal, |_| Node;
    /// Sets the certificate authorities that the node trusts.
    NodeTrust = "node.trust", Normal, |_| Node;
    /// Renews the node's key and certificate.
    NodeRenewCertificate = "node.renew-certificate", Normal, |_| Node;
    /// Runs the out-of-band helper for another node.
    NodeOob = "node.oob", Urgent + timeout, |_| Node => Oob(OobAnswer);
    /// Runs hook scripts.
    NodeRunHooks = "node.run-hooks", Urgent + time, |_| Node => Denials(Vec<HookFailure>);
    /// Runs one of the node's restricted commands.
    NodeRunRestricted = "node.run-restricted", Urgent + timeout, |_| Node => Ran(ProgramResult);
    /// Resets the node's machine.
    NodePowerCycle = "node.power-cycle", Urgent, |_| Node;
    /// Records the current state of the node's replicas in the Raft log.
    NodeReportReplicas = "node.report-replicas", Normal, |_| Node;
    /// Sets whether LVM may allocate space on a physical volume.
    StorageModify = "storage.modify", Normal, |_| Node;
    /// Removes missing devices from a volume group.
    StorageRepair = "storage.repair", Normal, |_| Node;
}

fn disk_target(volume: &Volume) -> CallTarget {
    CallTarget::Disk(volume.instance, volume.index)
}

/// The actor that handles a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CallTarget {
    /// The node's own actor.
    Node,
    /// The actor of a guest.
    Instance(InstanceUuid),
    /// The actor of a disk.
    Disk(InstanceUuid, u32),
}

/// Path of the actor of a node.
#[must_use]
pub fn node_path(node: NodeUuid) -> ActorPath {
    path(&format!("/node/{node}"))
}

/// Path of the actor of a guest.
#[must_use]
pub fn instance_path(instance: InstanceUuid) -> ActorPath {
    path(&format!("/instance/{instance}"))
}

/// Path of the actor of a disk.
#[must_use]
pub fn disk_path(instance: InstanceUuid, disk_idx: u32) -> ActorPath {
    path(&format!("/instance/{instance}/disk/{disk_idx}"))
}

/// Path of the actor of a node's storage backend.
#[must_use]
pub fn storage_path(node: NodeUuid, template: DiskTemplate) -> ActorPath {
    path(&format!("/node/{node}/storage/{template}"))
}

pub(crate) fn path(text: &str) -> ActorPath {
    ActorPath::new(text).expect("uuids and numbers are path segments")
}

impl CallTarget {
    /// The path of the actor on `node`.
    #[must_use]
    pub fn path(self, node: NodeUuid) -> ActorPath {
        match self {
            Self::Node => node_path(node),
            Self::Instance(instance) => instance_path(instance),
            Self::Disk(instance, disk_idx) => disk_path(instance, disk_idx),
        }
    }
}

/// The result of a successful call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CallOutcome {
    /// Lines for the job's log, such as `emulated: /dev/kvm is not usable`.
    pub notes: Vec<String>,
    /// Warnings for the job's log.
    pub warnings: Vec<String>,
    /// The progress of the operation that this call is a part of, for the job's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<Progress>>,
    /// The data that the rest of the job depends on.
    pub answer: Option<CallAnswer>,
}

/// The stored form of all answers. [`CallWithAnswer`] writes and reads it with the type of each
/// call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum CallAnswer {
    /// A disk that was created or has grown.
    Allocation(Allocation),
    /// Whether the delay was interrupted.
    Interrupted(bool),
    /// The number of bytes that were fetched from another node. The rest of the range was zeros.
    Copied(u64),
    /// Whether a disk now shares the blocks of its source, so that nothing has to be copied.
    Shared(bool),
    /// The guest's state when a snapshot was taken.
    Captured(CaptureMode),
    /// The path of a disk that was activated.
    Device(String),
    /// Why a guest has kept its owner, or who that is.
    Handover(HandoverAnswer),
    /// A migration is still under way.
    Sending(MigrationInProgress),
    /// After a switch to post-copy: whether the guest still needs its old node.
    LacksMemory(bool),
    /// A copy or a sync is still running, and has reached this [`Progress::done`]. Repeating the
    /// call as a new step waits for the rest.
    Unfinished(u64),
    /// The state of an asynchronous replica.
    Replica(ReplicaAnswer),
    /// The state of a new image.
    Image(ImageAnswer),
    /// The output of the out-of-band helper.
    Oob(OobAnswer),
    /// The hook scripts that failed, and thereby veto the operation.
    Denials(Vec<HookFailure>),
    /// The exit status and output of a program.
    Ran(ProgramResult),
}

impl CallOutcome {
    /// A successful outcome with these lines for the job's log.
    #[must_use]
    pub fn with_notes(notes: Vec<String>) -> Self {
        Self { notes, ..Self::default() }
    }

    /// Adds a progress report.
    #[must_use]
    pub fn with_progress(self, progress: impl Into<Option<Progress>>) -> Self {
        Self { progress: progress.into().map(Box::new), ..self }
    }
}

/// The result of checking the actual state for an intent whose result was not recorded.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recovery {
    /// The call took effect.
    Done(CallOutcome),
    /// The call had no effect, not even a partial one.
    NotStarted,
    /// The call ran and failed.
    Failed(Fault),
    /// The node cannot tell, for this reason.
    Unknown(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wire_names_are_unique() {
        for (i, name) in NodeCall::ALL.iter().enumerate() {
            assert!(!NodeCall::ALL[..i].contains(name), "{name}");
        }
    }

    #[test]
    fn disks_live_under_their_instance() {
        let instance = InstanceUuid(uuid::Uuid::nil());
        assert!(disk_path(instance, 3).as_str().starts_with(instance_path(instance).as_str()));
    }
}
