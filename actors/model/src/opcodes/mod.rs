//! Opcodes: the operations that a job consists of.
//!
//! To add one, declare a struct in the file for its kind of object, and add a line to the table
//! below. The build then fails where logical units are dispatched, and the enumeration test names
//! the missing command, help and test.

mod async_replica;
mod backup;
mod bin;
mod builders;
mod clone;
mod cluster;
mod declare;
mod device_options;
mod devices;
mod disk_options;
mod disks;
mod field;
mod firewall;
mod ganeti_json;
mod group;
mod image;
mod instance;
mod network;
mod node;
mod notification;
mod oob;
mod pci;
mod queries;
mod repository;
mod request;
mod results;
mod start_order;
mod status;
mod tags;
mod test;
mod verify;

pub use async_replica::{InstanceDropOldDisks, InstanceReplicate, InstanceSetReplica};
pub use backup::{BackupExport, BackupPrepare, BackupQuery, BackupRemove, Compression, CreateMode};
pub use bin::{DiskPurge, InstanceUndelete};
pub use clone::InstanceClone;
pub use cluster::{
    ClusterActivateMasterIp, ClusterDeactivateMasterIp, ClusterDestroy, ClusterRedistConf,
    ClusterRename, ClusterRenewCrypto, ClusterSetParams, OsDiagnose,
};
use declare::{Parameters, UnsupportedField};
pub use device_options::{DeviceOption, DeviceOptionError};
pub use devices::{
    DeviceAction, DeviceChange, DeviceRef, DiskRequest, DiskValues, IpChoice, NicRequest,
};
pub use disk_options::DiskOptionError;
pub use disks::{
    ExtStorageDiagnose, InstanceActivateDisks, InstanceDeactivateDisks, InstanceMove,
    InstanceRecreateDisks, InstanceRelocate, InstanceRemoveSnapshot, InstanceReplaceDisks,
    InstanceResolveSplitBrain, InstanceRevertSnapshot, InstanceTakeSnapshot, RecreatedDisk,
    RecreatedValues, ReplaceMode,
};
use field::FieldRefs;
pub use firewall::{
    FirewallAdd, FirewallQuery, FirewallRemove, FirewallSetParams, NetworkSetFirewall,
};
use ganeti_json::GanetiFields;
pub use ganeti_json::OpJsonError;
pub use ganeti_json::spellings::fill_disk_template;
pub use group::{
    GroupAdd, GroupAssignNodes, GroupEvacuate, GroupRemove, GroupRename, GroupSetParams,
};
pub use image::{ImageAdd, ImageCapture, ImageCopy, ImageRemove};
pub use instance::{
    HELPER_SHUTDOWN_TIMEOUT, HELPER_STARTUP_TIMEOUT, InstanceChangeGroup, InstanceCreate,
    InstanceFailover, InstanceGrowDisk, InstanceHandOver, InstanceMigrate, InstanceMultiAlloc,
    InstanceReboot, InstanceReinstall, InstanceRemove, InstanceRename, InstanceSetParams,
    InstanceShutdown, InstanceStartup, InstanceSuspend, RebootType, SHUTDOWN_TIMEOUT,
};
pub use network::{
    NetworkAdd, NetworkAddForward, NetworkConnect, NetworkCreate, NetworkDisconnect, NetworkRemove,
    NetworkRemoveForward, NetworkRename, NetworkSetParams,
};
pub use node::{
    EvacuationMode, NodeAdd, NodeEvacuate, NodeMigrate, NodeModifyStorage, NodePowercycle,
    NodeQueryStorage, NodeQueryvols, NodeRemove, NodeSetParams, RepairNodeStorage,
    RestrictedCommand,
};
pub use notification::{NotificationRemove, NotificationSet, NotificationSilence};
pub use oob::{OOB_POWER_DELAY, OOB_TIMEOUT, OOB_TIMEOUT_MAX, OobCommand};
pub use pci::{PciPoolAdd, PciPoolQuery, PciPoolRemove, PciPoolSetParams, PciScan};
pub use queries::{
    ClusterQuery, InstanceConsole, InstanceQueryData, Query, QueryFields, TagsGet, TagsSearch,
};
pub use repository::{
    BackupCatalog, BackupCopy, BackupCreate, BackupDrill, BackupProtect, BackupPrune,
    BackupRestoreDisks, BackupVerify, RepositoryQuery, RepositoryRemove, RepositorySet,
};
pub use request::{
    Dependency, NewJob, OpCommon, OpRequest, PRIORITIES_SUBMITTED, PRIORITY_HIGHEST,
    PRIORITY_LOWEST, Precondition,
};
pub use results::{
    ActivatedDisk, BatchAllocation, CommandOutput, DiskCheck, ExportEntry, ExportStatus,
    GanetiDocument, MissingVolume, MoveOffer, OobOutcome, OobReport, Operation, ParameterChange,
    ResizedDisk, Rows, SubmittedJob, SubmittedJobs, TagMatch,
};
use serde::{Deserialize, Serialize};
#[cfg(test)]
use serde_json::{Map, Value, json};
pub use start_order::{InstanceOrderWait, OrderDirection, OrderedRequest, in_start_order};
pub use status::JobStatus;
pub use tags::{TagsDel, TagsSet};
#[cfg(feature = "next-version")]
pub use test::TestNext;
pub use test::{
    AllocatorDirection, AllocatorMode, DELAY_MAX, TestAllocator, TestDelay, TestJqueue,
    TestOsParams,
};
pub use verify::{
    ClusterRepairDiskSizes, ClusterVerify, ClusterVerifyConfig, ClusterVerifyDisks,
    ClusterVerifyGroup, GroupVerifyDisks,
};

use crate::config::backups::{BackupInfo, Repository};
use crate::config::firewall::RuleSetInfo;
use crate::config::pci::{PciPoolInfo, ScannedFunction};
use crate::levels::LEVEL_FIRST;
use crate::names::{ClusterName, GroupName, InstanceName, NetworkName, NodeName, SecretName};
pub use crate::params::PARAMETER_DEFAULT;
use crate::params::SecretParams;

/// The names in an opcode that must refer to existing objects.
#[derive(Debug, Default)]
pub struct ReferencedNames<'a> {
    pub nodes: Vec<&'a mut NodeName>,
    pub instances: Vec<&'a mut InstanceName>,
}

/// Defines [`OpCode`] from a table of `Variant = "OP_ID", "noun/verb";`. The second string is the
/// file stem of the opcode's logical unit and command. The row in `@next` belongs to the test-only
/// next version and is not in `ALL`. A large opcode is marked `Variant in Box`, because every
/// stored job pays for the size of the largest variant.
macro_rules! opcodes {
    ($dollar:tt $(
        $(#[$doc:meta])* $name:ident $(in $pointer:ident)?
            = $op_id:literal, $stem:literal $(-> $output:ty)?;
    )*
    @next {
        $(#[$next_doc:meta])* $next:ident = $next_id:literal, since $next_level:literal;
    }) => {
        /// An opcode with its parameters. The wire name is Ganeti's own OP_ID.
        #[derive(Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum OpCode {
            $($(#[$doc])* #[serde(rename = $op_id)] $name(variant_type!($name $($pointer)?)),)*
            $(#[$next_doc])*
            #[cfg(feature = "next-version")]
            #[serde(rename = $next_id)]
            #[cfg_attr(feature = "schema", schemars(skip))]
            $next($next),
        }

        // Not derived: a derived `clone` is inlined, which adds 20 kB to every crate that calls it.
        impl Clone for OpCode {
            fn clone(&self) -> Self {
                match self {
                    $(Self::$name(op) => Self::$name(op.clone()),)*
                    #[cfg(feature = "next-version")]
                    Self::$next(op) => Self::$next(op.clone()),
                }
            }
        }

        impl OpCode {
            /// OP_ID and file stem of every opcode, in the order of the table.
            pub const ALL: &'static [(&'static str, &'static str)] = &[$(($op_id, $stem)),*];

            /// Ganeti's name of the opcode.
            #[must_use]
            pub fn op_id(&self) -> &'static str {
                match self {
                    $(Self::$name(_) => $op_id,)*
                    #[cfg(feature = "next-version")]
                    Self::$next(_) => $next_id,
                }
            }

            /// The lowest state level at which the opcode may be submitted.
            #[must_use]
            pub fn level(&self) -> u32 {
                match self {
                    $(Self::$name(_) => LEVEL_FIRST,)*
                    #[cfg(feature = "next-version")]
                    Self::$next(_) => $next_level,
                }
            }

            /// The fields of Ganeti's opcode that Gantry does not support.
            fn unsupported_fields(&self) -> Vec<UnsupportedField> {
                match self {
                    $(Self::$name(_) => <$name as Parameters>::unsupported_fields(),)*
                    #[cfg(feature = "next-version")]
                    Self::$next(_) => <$next as Parameters>::unsupported_fields(),
                }
            }

            /// References to the object names and confidential parameters in the opcode.
            fn field_refs(&mut self) -> FieldRefs<'_> {
                let mut refs = FieldRefs::default();
                match self {
                    $(Self::$name(op) => <$name as Parameters>::collect_refs(op, &mut refs),)*
                    #[cfg(feature = "next-version")]
                    Self::$next(op) => Parameters::collect_refs(op, &mut refs),
                }
                refs
            }

            fn secret_params(&self) -> Option<&SecretParams> {
                match self {
                    $(Self::$name(op) => <$name as Parameters>::secret(op),)*
                    #[cfg(feature = "next-version")]
                    Self::$next(op) => Parameters::secret(op),
                }
            }

            /// Parses the opcode `op_id`, which must be in the table, from its fields.
            fn read(op_id: &str, fields: &mut GanetiFields) -> Result<Self, OpJsonError> {
                match op_id {
                    $($op_id => {
                        let op = <$name as Parameters>::read(fields)?;
                        fields.check_unsupported(<$name as Parameters>::unsupported_fields())?;
                        Ok(Self::from(op))
                    })*
                    other => unreachable!("{other} is not in the table"),
                }
            }

            /// A document for each opcode, with only the required fields.
            #[cfg(test)]
            fn minimal_documents() -> Vec<Value> {
                let opcodes = [$(($op_id, <$name as Parameters>::required_fields()),)*];
                let document = |(op_id, mut fields): (&str, Map<String, Value>)| {
                    fields.insert("OP_ID".to_owned(), json!(op_id));
                    Value::Object(fields)
                };
                opcodes.into_iter().map(document).collect()
            }

            /// The text after the name in a job's summary.
            #[must_use]
            pub fn summary_detail(&self) -> Option<String> {
                match self {
                    $(Self::$name(op) => <$name as Parameters>::summary_detail(op),)*
                    #[cfg(feature = "next-version")]
                    Self::$next(op) => Parameters::summary_detail(op),
                }
            }
        }

        /// Calls a generic function with the type and the id of each opcode, and lists the results.
        #[macro_export]
        macro_rules! map_opcodes {
            ($dollar function:ident) => {
                vec![$($dollar function::<$crate::opcodes::$name>($op_id)),*]
            };
        }

        /// Evaluates an expression on the parameters of an `&OpCode`, whichever it is.
        #[macro_export]
        macro_rules! on_opcode {
            ($dollar op:expr, $dollar unit:ident => $dollar body:expr) => {
                match $dollar op {
                    $($crate::opcodes::OpCode::$name($dollar unit) => {
                        let $dollar unit: &$crate::opcodes::$name = $dollar unit;
                        $dollar body
                    })*
                    #[cfg(feature = "next-version")]
                    $crate::opcodes::OpCode::$next($dollar unit) => $dollar body,
                }
            };
        }

        $(impl From<$name> for OpCode {
            fn from(op: $name) -> Self { Self::$name(op.into()) }
        })*

        $(impl Operation for $name {
            type Output = output_type!($($output)?);
        })*

        #[cfg(feature = "next-version")]
        impl Operation for $next {
            type Output = String;
        }

        #[cfg(feature = "next-version")]
        impl From<$next> for OpCode {
            fn from(op: $next) -> Self { Self::$next(op) }
        }
    };
}

macro_rules! variant_type {
    ($name:ident) => {
        $name
    };
    ($name:ident $pointer:ident) => {
        $pointer<$name>
    };
}

macro_rules! output_type {
    () => {
        ()
    };
    ($output:ty) => {
        $output
    };
}

// Each line has the struct, Ganeti's OP_ID, the file of its logical unit, and its result if any.
opcodes! {
    $
    /// Destroys the cluster.
    ClusterDestroy = "OP_CLUSTER_DESTROY", "cluster/destroy" -> String;
    /// Replaces certificates.
    ClusterRenewCrypto = "OP_CLUSTER_RENEW_CRYPTO", "cluster/renew_crypto";
    /// Changes the cluster's settings.
    ClusterSetParams in Box = "OP_CLUSTER_SET_PARAMS", "cluster/modify" -> Option<SubmittedJobs>;
    /// Renames the cluster.
    ClusterRename = "OP_CLUSTER_RENAME", "cluster/rename" -> ClusterName;
    /// Runs the hooks for a changed configuration.
    ClusterRedistConf = "OP_CLUSTER_REDIST_CONF", "cluster/redist_conf";
    /// Submits the jobs that verify the cluster.
    ClusterVerify = "OP_CLUSTER_VERIFY", "cluster/verify" -> SubmittedJobs;
    /// Verifies the configuration.
    ClusterVerifyConfig = "OP_CLUSTER_VERIFY_CONFIG", "cluster/verify_config" -> bool;
    /// Verifies a node group.
    ClusterVerifyGroup = "OP_CLUSTER_VERIFY_GROUP", "cluster/verify_group" -> bool;
    /// Submits the jobs that verify all disks.
    ClusterVerifyDisks = "OP_CLUSTER_VERIFY_DISKS", "cluster/verify_disks" -> SubmittedJobs;
    /// Verifies the disks of a node group.
    GroupVerifyDisks = "OP_GROUP_VERIFY_DISKS", "group/verify_disks" -> DiskCheck;
    /// Records the real sizes of disks.
    ClusterRepairDiskSizes = "OP_CLUSTER_REPAIR_DISK_SIZES", "cluster/repair_disk_sizes"
        -> Vec<ResizedDisk>;
    /// Brings the master IP up.
    ClusterActivateMasterIp = "OP_CLUSTER_ACTIVATE_MASTER_IP", "cluster/activate_master_ip";
    /// Takes the master IP down.
    ClusterDeactivateMasterIp = "OP_CLUSTER_DEACTIVATE_MASTER_IP", "cluster/deactivate_master_ip";
    /// Adds a node that holds a join token.
    NodeAdd = "OP_NODE_ADD", "node/add";
    /// Removes a node.
    NodeRemove = "OP_NODE_REMOVE", "node/remove";
    /// Changes a node.
    NodeSetParams = "OP_NODE_SET_PARAMS", "node/modify" -> Vec<ParameterChange>;
    /// Migrates the instances of a node.
    NodeMigrate = "OP_NODE_MIGRATE", "node/migrate" -> SubmittedJobs;
    /// Moves the instances of a node elsewhere.
    NodeEvacuate = "OP_NODE_EVACUATE", "node/evacuate" -> SubmittedJobs;
    /// Lists the logical volumes of nodes.
    NodeQueryvols = "OP_NODE_QUERYVOLS", "node/volumes" -> Rows;
    /// Lists the storage units of nodes.
    NodeQueryStorage = "OP_NODE_QUERY_STORAGE", "node/list_storage" -> Rows;
    /// Changes a storage unit of a node.
    NodeModifyStorage = "OP_NODE_MODIFY_STORAGE", "node/modify_storage";
    /// Removes missing devices from a volume group.
    RepairNodeStorage = "OP_REPAIR_NODE_STORAGE", "node/repair_storage";
    /// Resets a machine.
    NodePowercycle = "OP_NODE_POWERCYCLE", "node/powercycle" -> String;
    /// Runs an allowed program on nodes.
    RestrictedCommand = "OP_RESTRICTED_COMMAND", "node/restricted_command" -> Vec<CommandOutput>;
    /// Controls the power of machines, or queries their health.
    OobCommand = "OP_OOB_COMMAND", "node/power" -> Vec<OobReport>;
    /// Creates an instance.
    InstanceCreate in Box = "OP_INSTANCE_CREATE", "instance/create" -> Vec<NodeName>;
    /// Creates an instance as a copy of another one.
    InstanceClone = "OP_INSTANCE_CLONE", "instance/clone" -> Vec<NodeName>;
    /// Creates several instances.
    InstanceMultiAlloc = "OP_INSTANCE_MULTI_ALLOC", "instance/batch_create" -> BatchAllocation;
    /// Changes an instance.
    InstanceSetParams in Box = "OP_INSTANCE_SET_PARAMS", "instance/modify"
        -> Vec<ParameterChange>;
    /// Renames an instance.
    InstanceRename = "OP_INSTANCE_RENAME", "instance/rename" -> InstanceName;
    /// Takes an instance over from Ganeti, or gives it back.
    InstanceHandOver = "OP_INSTANCE_HAND_OVER", "instance/hand_over" -> Option<String>;
    /// Moves an instance to another node group.
    InstanceChangeGroup = "OP_INSTANCE_CHANGE_GROUP", "instance/change_group" -> SubmittedJobs;
    /// Removes an instance with its disks.
    InstanceRemove = "OP_INSTANCE_REMOVE", "instance/remove";
    /// Reinstalls an instance.
    InstanceReinstall = "OP_INSTANCE_REINSTALL", "instance/reinstall";
    /// Grows a disk of an instance.
    InstanceGrowDisk = "OP_INSTANCE_GROW_DISK", "instance/grow_disk";
    /// Rebuilds or moves replicas of the disks of an instance.
    InstanceReplaceDisks = "OP_INSTANCE_REPLACE_DISKS", "instance/replace_disks";
    /// Makes the disks of an instance usable without its guest.
    InstanceActivateDisks = "OP_INSTANCE_ACTIVATE_DISKS", "instance/activate_disks"
        -> Vec<ActivatedDisk>;
    /// Deactivates the disks of an instance.
    InstanceDeactivateDisks = "OP_INSTANCE_DEACTIVATE_DISKS", "instance/deactivate_disks";
    /// Keeps one side of a split brain.
    InstanceResolveSplitBrain = "OP_INSTANCE_RESOLVE_SPLIT_BRAIN", "instance/resolve_split_brain";
    /// Creates empty disks in place of lost ones.
    InstanceRecreateDisks = "OP_INSTANCE_RECREATE_DISKS", "instance/recreate_disks";
    /// Copies the disks of an instance to another node.
    InstanceMove = "OP_INSTANCE_MOVE", "instance/move";
    /// Exports an instance.
    BackupExport = "OP_BACKUP_EXPORT", "backup/export" -> ExportStatus;
    /// Offers an instance to another cluster.
    BackupPrepare = "OP_BACKUP_PREPARE", "backup/prepare" -> MoveOffer;
    /// Removes an export.
    BackupRemove = "OP_BACKUP_REMOVE", "backup/remove";
    /// Lists the exports.
    BackupQuery = "OP_BACKUP_QUERY", "backup/list" -> Vec<ExportEntry>;
    /// Makes a backup.
    BackupCreate = "OP_BACKUP_CREATE", "backup/create" -> String;
    /// Lists backups.
    BackupCatalog = "OP_BACKUP_CATALOG", "backup/catalog" -> Vec<BackupInfo>;
    /// Restores disks of an instance.
    BackupRestoreDisks = "OP_BACKUP_RESTORE_DISKS", "backup/restore_disks";
    /// Verifies backups.
    BackupVerify = "OP_BACKUP_VERIFY", "backup/verify";
    /// Checks that a backup can be restored and boots.
    BackupDrill = "OP_BACKUP_DRILL", "backup/drill";
    /// Copies backups to another repository.
    BackupCopy = "OP_BACKUP_COPY", "backup/copy";
    /// Protects a backup from removal.
    BackupProtect = "OP_BACKUP_PROTECT", "backup/protect";
    /// Removes backups.
    BackupPrune = "OP_BACKUP_PRUNE", "backup/prune";
    /// Adds or changes a repository of backups.
    RepositorySet = "OP_REPOSITORY_SET", "repository/add";
    /// Removes a repository from the configuration.
    RepositoryRemove = "OP_REPOSITORY_REMOVE", "repository/remove";
    /// Lists the repositories.
    RepositoryQuery = "OP_REPOSITORY_QUERY", "repository/list" -> Vec<Repository>;
    /// Adds an image.
    ImageAdd = "OP_IMAGE_ADD", "image/add";
    /// Makes an image of an instance.
    ImageCapture = "OP_IMAGE_CAPTURE", "image/capture";
    /// Copies an image to all nodes.
    ImageCopy = "OP_IMAGE_COPY", "image/copy";
    /// Removes an image.
    ImageRemove = "OP_IMAGE_REMOVE", "image/remove";
    /// Adds or changes a receiver of notifications.
    NotificationSet = "OP_NOTIFICATION_SET", "notification/add";
    /// Removes a receiver of notifications.
    NotificationRemove = "OP_NOTIFICATION_REMOVE", "notification/remove";
    /// Starts or ends a silence.
    NotificationSilence = "OP_NOTIFICATION_SILENCE", "notification/silence";
    /// Lists the OS definitions.
    OsDiagnose = "OP_OS_DIAGNOSE", "os/diagnose" -> Rows;
    /// Lists the external storage providers.
    ExtStorageDiagnose = "OP_EXT_STORAGE_DIAGNOSE", "storage/diagnose" -> Rows;
    /// Moves a mirrored instance to a given pair of nodes.
    InstanceRelocate = "OP_INSTANCE_RELOCATE", "instance/relocate" -> SubmittedJobs;
    /// Takes a snapshot of the disks of an instance.
    InstanceTakeSnapshot = "OP_INSTANCE_TAKE_SNAPSHOT", "instance/take_snapshot" -> String;
    /// Reverts the disks to a snapshot.
    InstanceRevertSnapshot = "OP_INSTANCE_REVERT_SNAPSHOT", "instance/revert_snapshot";
    /// Removes a snapshot.
    InstanceRemoveSnapshot = "OP_INSTANCE_REMOVE_SNAPSHOT", "instance/remove_snapshot";
    /// Adds, changes or removes the asynchronous replica of an instance.
    InstanceSetReplica = "OP_INSTANCE_SET_REPLICA", "async_replica/set";
    /// Updates that replica.
    InstanceReplicate = "OP_INSTANCE_REPLICATE", "async_replica/replicate";
    /// Deletes the disks that a failover to that replica has left.
    InstanceDropOldDisks = "OP_INSTANCE_DROP_OLD_DISKS", "async_replica/drop_old_disks";
    InstanceUndelete = "OP_INSTANCE_UNDELETE", "recycle_bin/undelete" -> SubmittedJobs;
    DiskPurge = "OP_DISK_PURGE", "recycle_bin/purge_disk";
    /// Stops an instance and starts it on another node.
    InstanceFailover = "OP_INSTANCE_FAILOVER", "instance/failover";
    /// Moves a running instance to another node.
    InstanceMigrate = "OP_INSTANCE_MIGRATE", "instance/migrate";
    /// Starts an instance.
    InstanceStartup = "OP_INSTANCE_STARTUP", "instance/startup";
    /// Stops an instance.
    InstanceShutdown = "OP_INSTANCE_SHUTDOWN", "instance/shutdown";
    /// Suspends an instance to disk.
    InstanceSuspend = "OP_INSTANCE_SUSPEND", "instance/suspend";
    /// Waits between two ranks of the start order.
    InstanceOrderWait = "OP_INSTANCE_ORDER_WAIT", "instance/order_wait";
    /// Restarts an instance.
    InstanceReboot = "OP_INSTANCE_REBOOT", "instance/reboot";
    /// Renames a node group.
    GroupRename = "OP_GROUP_RENAME", "group/rename" -> GroupName;
    /// Creates a node group.
    GroupAdd = "OP_GROUP_ADD", "group/add";
    /// Moves nodes into a group.
    GroupAssignNodes = "OP_GROUP_ASSIGN_NODES", "group/assign_nodes";
    /// Changes a node group.
    GroupSetParams = "OP_GROUP_SET_PARAMS", "group/modify" -> Vec<ParameterChange>;
    /// Removes a node group.
    GroupRemove = "OP_GROUP_REMOVE", "group/remove";
    /// Moves the instances of a group elsewhere.
    GroupEvacuate = "OP_GROUP_EVACUATE", "group/evacuate" -> SubmittedJobs;
    /// Creates a network.
    NetworkAdd = "OP_NETWORK_ADD", "network/add";
    /// Creates a private network.
    NetworkCreate = "OP_NETWORK_CREATE", "network/create";
    /// Forwards a port to an instance.
    NetworkAddForward = "OP_NETWORK_ADD_FORWARD", "network/add_forward";
    /// Stops forwarding a port.
    NetworkRemoveForward = "OP_NETWORK_REMOVE_FORWARD", "network/remove_forward";
    /// Removes a network.
    NetworkRemove = "OP_NETWORK_REMOVE", "network/remove";
    /// Renames a network.
    NetworkRename = "OP_NETWORK_RENAME", "network/rename" -> NetworkName;
    /// Changes a network.
    NetworkSetParams = "OP_NETWORK_SET_PARAMS", "network/modify";
    /// Connects a network to a node group.
    NetworkConnect = "OP_NETWORK_CONNECT", "network/connect";
    /// Disconnects a network from a node group.
    NetworkDisconnect = "OP_NETWORK_DISCONNECT", "network/disconnect";
    /// Replaces the rule sets of a network.
    NetworkSetFirewall = "OP_NETWORK_SET_FIREWALL", "network/set_firewall";
    /// Creates a firewall rule set.
    FirewallAdd = "OP_FIREWALL_ADD", "firewall/add";
    /// Changes a firewall rule set.
    FirewallSetParams = "OP_FIREWALL_SET_PARAMS", "firewall/modify";
    /// Removes a firewall rule set.
    FirewallRemove = "OP_FIREWALL_REMOVE", "firewall/remove";
    /// Lists the firewall rule sets.
    FirewallQuery = "OP_FIREWALL_QUERY", "firewall/list" -> Vec<RuleSetInfo>;
    /// Creates a pool of PCI devices.
    PciPoolAdd = "OP_PCI_POOL_ADD", "pci/add";
    /// Changes the devices of a pool.
    PciPoolSetParams = "OP_PCI_POOL_SET_PARAMS", "pci/modify";
    /// Removes a pool of PCI devices.
    PciPoolRemove = "OP_PCI_POOL_REMOVE", "pci/remove";
    /// Lists the pools of PCI devices.
    PciPoolQuery = "OP_PCI_POOL_QUERY", "pci/list" -> Vec<PciPoolInfo>;
    /// Lists the PCI functions of nodes.
    PciScan = "OP_PCI_SCAN", "pci/scan" -> Vec<ScannedFunction>;
    /// Adds tags.
    TagsSet = "OP_TAGS_SET", "tags/set";
    /// Removes tags.
    TagsDel = "OP_TAGS_DEL", "tags/del";
    /// Lists the tags of an object.
    TagsGet = "OP_TAGS_GET", "tags/list" -> Vec<String>;
    /// Searches all tags.
    TagsSearch = "OP_TAGS_SEARCH", "cluster/search_tags" -> Vec<TagMatch>;
    /// Shows the settings of the cluster.
    ClusterQuery = "OP_CLUSTER_QUERY", "cluster/info" -> GanetiDocument;
    /// Shows fields of the cluster.
    Query = "OP_QUERY", "cluster/query" -> GanetiDocument;
    /// Lists the fields of a table.
    QueryFields = "OP_QUERY_FIELDS", "instance/list_fields" -> GanetiDocument;
    /// Shows how to connect to an instance's console.
    InstanceConsole = "OP_INSTANCE_CONSOLE", "instance/console" -> GanetiDocument;
    /// Shows all details of instances.
    InstanceQueryData = "OP_INSTANCE_QUERY_DATA", "instance/info" -> GanetiDocument;
    /// Waits.
    TestDelay = "OP_TEST_DELAY", "test/delay";
    /// Shows the input or output of an allocator.
    TestAllocator = "OP_TEST_ALLOCATOR", "test/allocator" -> String;
    /// Writes given lines to its job's log.
    TestJqueue = "OP_TEST_JQUEUE", "test/jqueue" -> bool;
    /// Shows that secret parameters arrive.
    TestOsParams = "OP_TEST_OS_PARAMS", "test/os_params";

    @next {
        /// An opcode of the next version, for tests of mixed-version clusters.
        TestNext = "OP_TEST_NEXT", since 2;
    }
}

impl OpCode {
    /// The names of existing objects in the opcode. Objects that it will create are not included.
    #[must_use]
    pub fn referenced_names(&mut self) -> ReferencedNames<'_> {
        let refs = self.field_refs();
        ReferencedNames {
            nodes: refs.nodes.into_iter().map(|(_, name)| name).collect(),
            instances: refs.instances.into_iter().map(|(_, name)| name).collect(),
        }
    }

    /// Removes private and secret values, for views and for finished jobs.
    pub fn redact(&mut self) {
        // Nested secrets are refused, but a gateway records a request before it is validated.
        if let Self::InstanceMultiAlloc(batch) = self {
            for secret in batch.instances.iter_mut().map(|create| &mut create.osparams_secret) {
                *secret = secret.redacted().into();
            }
        }
        let refs = self.field_refs();
        for private in refs.private {
            *private = private.redacted();
        }
        if let Some(secret @ SecretParams::Given(_)) = refs.secret {
            *secret = secret.redacted().into();
        }
    }

    /// The name under which the secret parameters are sealed, once they are.
    #[must_use]
    pub fn secret(&self) -> Option<&SecretName> {
        self.secret_params().and_then(SecretParams::secret)
    }

    /// The opcode's private parameters, and the secrets of a move between clusters.
    pub fn private_mut(&mut self) -> Vec<&mut crate::params::PrivateParams> {
        self.field_refs().private
    }

    /// The opcode's secret parameters, if it has such a field.
    pub fn secret_mut(&mut self) -> Option<&mut SecretParams> {
        self.field_refs().secret
    }

    /// The opcode's summary as shown in job lists: `INSTANCE_STARTUP(web1)`.
    #[must_use]
    pub fn summary(&self) -> String {
        let name = self.op_id().strip_prefix("OP_").unwrap_or(self.op_id());
        match self.summary_detail() {
            Some(detail) => format!("{name}({detail})"),
            None => name.to_owned(),
        }
    }
}

#[cfg(test)]
mod any_json;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests {

    use super::*;
    use crate::names::InstanceName;

    // covers: O36
    #[test]
    fn the_summary_names_the_object() {
        let op = OpCode::from(InstanceStartup::new(InstanceName::new("web1").expect("valid")));
        assert_eq!(op.summary(), "INSTANCE_STARTUP(web1)");
    }

    #[test]
    fn large_opcodes_are_boxed() {
        let size = size_of::<OpCode>();
        assert!(size <= 512, "every opcode takes {size} bytes; mark the largest with `in Box`");
    }

    #[test]
    fn an_opcode_is_encoded_under_its_op_id() {
        let op = OpCode::from(TestDelay::default());
        let json = serde_json::to_value(&op).expect("encodes");
        assert!(json.get("OP_TEST_DELAY").is_some(), "{json}");
    }

    #[test]
    fn op_ids_and_stems_are_unique() {
        for (index, (op_id, stem)) in OpCode::ALL.iter().enumerate() {
            for (other_id, other_stem) in &OpCode::ALL[..index] {
                assert!(op_id != other_id && stem != other_stem);
            }
        }
    }
}
