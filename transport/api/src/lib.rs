//! The bodies of version 3 of the remote API. The gateway derives its OpenAPI schemas from these
//! types, so their comments are the API's documentation.
//!
//! The crate does not use Gantry's internal types: those may change without breaking a client.
//! In an answer, a value that is not known is `null`, and is never left out. In a change, a field
//! that is `null` or left out stays as it is.

mod accounts;
mod backups;
mod bin;
mod cluster;
mod devices;
mod envelope;
mod history;
mod images;
mod instance_changes;
mod instances;
mod jobs;
mod manifest;
mod networks;
mod nodes;
mod notifications;
mod parameters;
mod pci;
mod plan;
mod replicas;
mod session;
mod time;
mod usage;
mod workflows;

pub use self::accounts::{
    IssuedToken, Member, Membership, NewProject, NewToken, NewUser, PasswordChange, Project,
    ProjectPatch, Quota, QuotaPatch, Resources, Role, Token, User, UserPatch,
};
pub use self::backups::{
    Backup, BackupFailure, BackupPatch, BackupResult, Drill, InstanceBackups, NewRepository,
    Repository, RepositoryChoice, RepositoryPatch, Restore, RestoreAsNew, Retention,
    RetentionPatch,
};
pub use self::bin::{BinEntry, BinEntryKind, Restoration};
pub use self::cluster::{
    Balance, Cluster, ClusterPatch, Finding, Health, Move, ObjectType, Remedy, Severity,
    StatusCount,
};
pub use self::devices::{
    AntiSpoof, Consistency, Disk, DiskPatch, DiskReplacement, Interface, NewDisk, NewInterface,
    NewSnapshot, Revert, Snapshot, SnapshotState,
};
pub use self::envelope::{List, Object, Page, Parameters, Problem};
pub use self::history::{HistoryEntry, JobEvent, ObjectEvent};
pub use self::images::{Image, ImageKind, NewImage, NewTemplate};
pub use self::instance_changes::{
    Failover, GuestLogin, InstancePatch, Migration, NewClone, NewInstance, Profile, Reboot,
    Reinstallation, Rename, Start, Stop,
};
pub use self::instances::{
    Instance, InstanceItem, InstanceOrder, InstanceStatus, Parameter, PendingChange,
};
pub use self::jobs::{
    Canceled, Created, CreatedKind, Failure, Job, JobItem, JobStatus, LogLine, NewJob, Op, Step,
    StepStatus, Submitted,
};
pub use self::manifest::{
    BackupSchedule, Manifest, ManifestAction, ManifestChange, ManifestPlan, NPlusOne, QuotaEffect,
};
pub use self::networks::{
    Connection, Direction, Forward, LinkMode, Network, NetworkPatch, NewConnection, NewForward,
    NewNetwork, PortProtocol, Rule, RuleAction, RuleSet, RuleSetPatch,
};
pub use self::nodes::{
    Allocation, Evacuation, Forecast, Group, GroupPatch, NewGroup, Node, NodePatch, NodeRole,
    Recovery, StoppedInstance, StorageUnit,
};
pub use self::notifications::{
    Incident, MailTls, NewReceiver, NewSilence, Notifications, Receiver, ReceiverKind,
    ReceiverPatch, Silence,
};
pub use self::pci::{NewPciPool, PciDevice, PciFunction, PciPool, PciPoolKind, PciPoolPatch};
pub use self::plan::{Change, LockMode, Plan, PlannedLock, PlannedOp, PlannedStep};
pub use self::replicas::{Replica, ReplicaPatch};
pub use self::session::{
    Login, NewSecondFactor, RecoveryCodes, Right, SecondFactor, SecondFactorRemoval, Session,
    TotpSecret,
};
pub use self::time::Time;
pub use self::usage::{Period, Usage, UsagePoint};
pub use self::workflows::{
    Balancing, Departure, DepartureAction, NodeMaintenance, RollingReboot, StopInstances, Workflow,
    WorkflowItem, WorkflowKind, WorkflowLogLine, WorkflowStatus,
};
