//! The node calls: effects on a node that a job can ask for.
//!
//! Adding one: a struct in a noun file, one line in the table below, a handler with its `recover`
//! in the node crate (the build fails without). A call is complete (the node keeps no
//! configuration), absolute (never "one more"), and named by its
//! [`StepId`](crate::jobs::steps::StepId), so that it can be sent again after any crash.

mod backups;
mod copies;
mod disk;
mod exports;
mod hooks;
mod images;
mod instance;
mod node;
mod oob;
mod os;
mod redaction;
mod storage;

use std::time::Duration;

pub use backups::{BackupAction, BackupSource, LiveRestore, LiveStage, NewBackup, NodeBackup};
pub use copies::{CopyStage, InstanceCopyDisks, InstanceSnapshot, Receiver, SnapshotAction};
pub use disk::{
    Allocation, DiskActivate, DiskAwaitSync, DiskChangeReplica, DiskCopy, DiskCreate, DiskFence,
    DiskFetch, DiskGrow, DiskOffer, DiskRemove, DiskRename, DiskSetRole, DiskWipe, DiskWriteImage,
    ReplicaChange,
};
pub use exports::{DumpDirection, InstanceCapture, InstanceDump, NodeExport};
use gantry_wire::ActorPath;
pub use hooks::NodeRunHooks;
pub use images::{ImageAction, ImageAnswer, NodeImage};
pub use instance::{
    Hotplug, InstanceAccept, InstanceHotplug, InstanceMigrate, InstanceReboot, InstanceResizeDisk,
    InstanceResume, InstanceStart, InstanceStop, MigrationLimits, MigrationStage, Sending,
};
pub use node::{
    DelaySocket, NodeDelay, NodeLeave, NodePowerCycle, NodeRenewCertificate, NodeRunRestricted,
    NodeTrust, Ran,
};
pub use oob::NodeOob;
pub use os::{InstanceRunHelper, InstanceRunOsScript};
use serde::{Deserialize, Serialize};
pub use storage::{NodeReportReplicas, StorageModify, StorageRepair};

use crate::config::{Capture, Volume};
use crate::errors::Fault;
use crate::hooks::HookFailure;
use crate::ids::{InstanceUuid, NodeUuid};
use crate::oob::OobAnswer;
use crate::rpc::progress::Progress;

/// How long a call may take without making progress. The classes follow Ganeti's (appendix B).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TimeoutClass {
    /// Looking something up.
    Urgent,
    /// Usual work: a process is started, a file is made.
    Normal,
    /// Copying data. There is no limit for the total time: the master waits while the node is
    /// connected, and the node gives up when the work stalls.
    Long,
}

impl TimeoutClass {
    /// The time. Lower than these and a busy machine fails jobs that would succeed; higher and a
    /// job waits long for a node that will not answer.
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
pub trait Answered: Sized {
    /// What the node answers.
    type Answer;

    /// The call, if it is of this type.
    fn from_call(call: &NodeCall) -> Option<&Self>;

    /// The outcome that carries `answer` to the master.
    fn outcome(answer: Self::Answer) -> CallOutcome;

    /// The answer in an outcome of this call.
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

            /// Its wire name.
            #[must_use]
            pub fn wire_name(&self) -> &'static str {
                match self { $(Self::$name(_) => $wire,)* }
            }

            /// The class of its timeout.
            #[must_use]
            pub fn class(&self) -> TimeoutClass {
                match self { $(Self::$name(_) => TimeoutClass::$class,)* }
            }

            /// How long it may take without making progress.
            #[must_use]
            pub fn timeout(&self) -> Duration {
                self.class().duration() + match self {
                    $($(Self::$name(call) => call.$time.into(),)?)*
                    _ => Duration::ZERO,
                }
            }

            /// Which actor of the node it is for.
            #[must_use]
            pub fn target(&self) -> CallTarget {
                use CallTarget::{Instance, Node};
                match self { $(Self::$name($call) => $target,)* }
            }
        }

        /// The parameters of a [`NodeCall`], for a place that expects a trait object which the
        /// parameters of every call implement.
        #[macro_export]
        macro_rules! call_parameters {
            ($any:expr) => {
                match $any { $(gantry_model::rpc::calls::NodeCall::$name(call) => call,)* }
            };
        }

        $(impl From<$name> for NodeCall {
            fn from(call: $name) -> Self { Self::$name(call) }
        })*

        $($(impl Answered for $name {
            type Answer = $answer;

            fn from_call(call: &NodeCall) -> Option<&Self> {
                match call { NodeCall::$name(call) => Some(call), _ => None }
            }

            fn outcome(answer: $answer) -> CallOutcome {
                CallOutcome { answer: Some(CallAnswer::$variant(answer)), ..CallOutcome::default() }
            }

            fn answer(outcome: &CallOutcome) -> Option<&$answer> {
                match &outcome.answer { Some(CallAnswer::$variant(it)) => Some(it), _ => None }
            }
        })?)*
    };
}

node_calls! {
    /// Makes the storage of a disk.
    DiskCreate = "disk.create", Long, |call| disk(&call.disk) => Allocation(Allocation);
    /// Removes the storage of a disk.
    DiskRemove = "disk.remove", Normal, |call| disk(&call.disk);
    /// Copies an image onto a disk.
    DiskWriteImage = "disk.write-image", Long,
        |call| call.downloads_for().map_or(disk(&call.disk), CallTarget::Instance);
    /// Overwrites a part of a disk.
    DiskWipe = "disk.wipe", Long, |call| disk(&call.disk);
    /// Makes a disk larger.
    DiskGrow = "disk.grow", Long, |call| disk(&call.disk) => Allocation(Allocation);
    /// Gives the storage of a disk another name.
    DiskRename = "disk.rename", Normal, |call| disk(&call.disk);
    /// Gives the replica of a mirrored disk a role.
    DiskSetRole = "disk.set-role", Normal, |call| disk(&call.disk);
    /// Waits until the replicas of a mirrored disk are the same.
    DiskAwaitSync = "disk.await-sync", Long, |call| disk(&call.disk) => Unfinished(u64);
    /// Connects, checks or rebuilds the replica of a mirrored disk.
    DiskChangeReplica = "disk.change-replica", Normal, |call| disk(&call.disk);
    /// Makes a disk usable on its node without a guest, or takes it out of use.
    DiskActivate = "disk.activate", Normal, |call| disk(&call.disk) => Device(String);
    /// Keeps other nodes from writing to a shared disk.
    DiskFence = "disk.fence", Normal, |call| disk(&call.disk);
    /// Copies another disk of the node onto a disk.
    DiskCopy = "disk.copy", Long, |call| disk(&call.disk);
    /// Lets another node read a disk.
    DiskOffer = "disk.offer", Normal, |call| disk(&call.disk);
    /// Copies a part of a disk of another node onto a disk.
    DiskFetch = "disk.fetch", Long, |call| disk(&call.disk) => Copied(u64);
    /// Starts a guest.
    InstanceStart = "instance.start", Normal, |call| Instance(call.spec.instance);
    /// Stops a guest.
    InstanceStop = "instance.stop", Normal + timeout, |call| Instance(call.instance);
    /// Restarts a guest.
    InstanceReboot = "instance.reboot", Normal, |call| Instance(call.instance);
    /// Makes a guest that takes over one of another node.
    InstanceAccept = "instance.accept", Normal, |call| Instance(call.spec.instance);
    /// Sends a running guest to another node.
    InstanceMigrate = "instance.migrate", Long + report_after, |call| Instance(call.instance)
        => Sending(Sending);
    /// Tells a running guest the new size of a disk.
    InstanceResizeDisk = "instance.resize-disk", Normal, |call| Instance(call.disk.instance);
    /// Adds a device to a running guest, or removes one.
    InstanceHotplug = "instance.hotplug", Normal, |call| Instance(call.instance);
    /// Lets a guest execute after a migration.
    InstanceResume = "instance.resume", Normal, |call| Instance(call.instance)
        => LacksMemory(bool);
    /// Takes a snapshot of the disks of an instance, reverts to it, or removes it.
    InstanceSnapshot = "instance.snapshot", Long, |call| Instance(call.instance)
        => Captured(Capture);
    /// Copies the disks of a running guest.
    InstanceCopyDisks = "instance.copy-disks", Long, |call| Instance(call.instance)
        => Unfinished(u64);
    /// Runs a script of an OS definition.
    InstanceRunOsScript = "instance.run-os-script", Long, |call| Instance(call.instance);
    /// Runs a helper guest on the disks of an instance.
    InstanceRunHelper = "instance.run-helper", Long, |call| Instance(call.spec.instance);
    /// Takes or removes the snapshots that an export reads.
    InstanceCapture = "instance.capture", Long, |call| Instance(call.instance);
    /// Exports or imports a disk.
    InstanceDump = "instance.dump", Long, |call| Instance(call.disk.instance);
    /// Changes the exports that the node keeps.
    NodeExport = "node.export", Long, |_| Node;
    /// Makes, uses or removes the node's copy of an image.
    NodeImage = "node.image", Long, |call| call.target() => Image(ImageAnswer);
    /// Works on a repository of backups.
    NodeBackup = "node.backup", Long, |call| call.instance().map_or(Node, Instance)
        => Unfinished(u64);
    /// Waits.
    NodeDelay = "node.delay", Normal + duration, |_| Node => Interrupted(bool);
    /// The node leaves the cluster: forgets its identity and stops.
    NodeLeave = "node.leave", Normal, |_| Node;
    /// The node believes these authorities.
    NodeTrust = "node.trust", Normal, |_| Node;
    /// The node gets itself a new key and certificate.
    NodeRenewCertificate = "node.renew-certificate", Normal, |_| Node;
    /// The out-of-band helper is asked about another machine.
    NodeOob = "node.oob", Urgent + timeout, |_| Node => Oob(OobAnswer);
    /// Runs scripts of operators.
    NodeRunHooks = "node.run-hooks", Urgent + time, |_| Node => Denials(Vec<HookFailure>);
    /// Runs one of the node's restricted commands.
    NodeRunRestricted = "node.run-restricted", Urgent + timeout, |_| Node => Ran(Ran);
    /// Resets the node's machine.
    NodePowerCycle = "node.power-cycle", Urgent, |_| Node;
    /// Brings the log up to date on the node's replicas.
    NodeReportReplicas = "node.report-replicas", Normal, |_| Node;
    /// Lets LVM put new data on a device, or not.
    StorageModify = "storage.modify", Normal, |_| Node;
    /// Removes missing devices from a volume group.
    StorageRepair = "storage.repair", Normal, |_| Node;
}

fn disk(volume: &Volume) -> CallTarget {
    CallTarget::Disk(volume.instance, volume.index)
}

/// The actor that a call is for.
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

pub(crate) fn path(text: &str) -> ActorPath {
    ActorPath::new(text).expect("uuids and numbers are path segments")
}

impl CallTarget {
    /// Its path.
    #[must_use]
    pub fn path(self, node: NodeUuid) -> ActorPath {
        match self {
            Self::Node => node_path(node),
            Self::Instance(instance) => instance_path(instance),
            Self::Disk(instance, disk_idx) => disk_path(instance, disk_idx),
        }
    }
}

/// What a call that was done has to say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CallOutcome {
    /// Lines for the job's log, such as `emulated: /dev/kvm is not usable`.
    pub notes: Vec<String>,
    /// What people should look at, for the job's log.
    pub warnings: Vec<String>,
    /// How far the work has come of which this call was a part, for the job's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<Progress>>,
    /// What the rest of the job depends on.
    pub answer: Option<CallAnswer>,
}

/// The stored form of all answers. [`Answered`] writes and reads it with the type of each call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum CallAnswer {
    /// A disk that was created or has grown.
    Allocation(Allocation),
    /// Whether somebody cut the delay short.
    Interrupted(bool),
    /// How many bytes of a part of a disk came from another node; the rest were zeros.
    Copied(u64),
    /// What the guest was doing when a snapshot was taken.
    Captured(Capture),
    /// The path of a disk that was activated.
    Device(String),
    /// A migration is still under way.
    Sending(Sending),
    /// After a switch to post-copy: whether the guest still needs its old node.
    LacksMemory(bool),
    /// A copy or a sync is still under way, and has reached this [`Progress::done`]. The same
    /// call, as another step, waits for the rest.
    Unfinished(u64),
    /// What became of a new image.
    Image(ImageAnswer),
    /// What the out-of-band helper has said.
    Oob(OobAnswer),
    /// Scripts that do not allow what is to be done.
    Denials(Vec<HookFailure>),
    /// How a program ended.
    Ran(Ran),
}

impl CallOutcome {
    /// Done as it was meant, with these lines for the job's log.
    #[must_use]
    pub fn with_notes(notes: Vec<String>) -> Self {
        Self { notes, ..Self::default() }
    }

    /// Adds a report of progress.
    #[must_use]
    pub fn with_progress(self, progress: impl Into<Option<Progress>>) -> Self {
        Self { progress: progress.into().map(Box::new), ..self }
    }
}

/// What the world says of an intent whose result was not recorded.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recovery {
    /// The effect is there.
    Done(CallOutcome),
    /// The effect is not there, nor half of it.
    NotStarted,
    /// It is over, and failed.
    Failed(Fault),
    /// Nobody can say.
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
