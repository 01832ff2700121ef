//! Facts: the data that a logical unit collects from nodes, under its locks, before it plans.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::config::backups::{BackupId, BackupInfo, PruneSelection, Repository};
use crate::config::description::FoundBackup;
use crate::config::disks::StoragePool;
use crate::config::exports::FoundExport;
use crate::config::os::OsDefinition;
use crate::config::pci::HostFunction;
use crate::config::private_network::NodePort;
use crate::config::trust::{CaRecord, SealedSecret};
use crate::config::{GuestSpec, MemoryId, MirrorState, Subnet, Volume};
use crate::fence_agent::FenceAgent;
use crate::hooks::HookScripts;
use crate::ids::{InstanceUuid, NodeUuid};
use crate::lease::WatchdogTimeout;
use crate::names::InstanceName;
use crate::params::HypervisorKind;
use crate::rpc::memory_table::Fingerprint;
use crate::rpc::report::{GuestReport, NodeInfo};
use crate::storage_units::{ProviderReport, StorageKind, StorageUnit, VolumeReport};
use crate::tasks::MasterTask;
use crate::units::{MiB, Timestamp};
use crate::verify::{HealthCheck, HealthReport, Problem};

/// Timeout for an iallocator, as in Ganeti.
pub const ALLOCATOR_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Timeout for queries of a backup repository. Listing a catalog reads one object per row.
pub const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Timeout for a node's health check. Ceph and external storage run a program for each disk.
pub const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// A request for a fact about a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FactQuery {
    /// The node's resources.
    Node,
    /// Like `Node`, without the pools and the problems of disks and storage. It asks no storage
    /// backend, so it is cheaper and does not wait for one that hangs.
    NodeMemory,
    /// The form in which the master sends `Node` and `NodeMemory`; logical units never use it. The
    /// answer may give the memory of the guests as the changes since `base`.
    NodeSince { base: Fingerprint, with_storage: bool },
    /// The id of the machine's current boot. Works even if the node's disk has failed.
    BootId,
    /// Whether the node's watchdog works with this timeout.
    Watchdog(WatchdogTimeout),
    /// Runs a fence agent to learn whether the machine that it controls is on.
    Power(Box<FenceAgent>),
    /// The address that a host name resolves to on the node.
    Host {
        name: String,
        /// Answer [`Fact::No`] if a machine responds at that address.
        must_be_free: bool,
    },
    /// The current state of a guest, fetched from the hypervisor.
    Guest { instance: InstanceUuid, hypervisor: HypervisorKind },
    /// Like `Guest`, with the spec that the guest runs with and the versions it can migrate to.
    Movable { instance: InstanceUuid, hypervisor: HypervisorKind },
    /// Like `Movable`, for the guest as it was when its memory was saved.
    SavedGuest { instance: InstanceUuid, hypervisor: HypervisorKind, memory: MemoryId },
    /// The current state of all guests, fetched from the hypervisors.
    Guests,
    /// Whether the node could run this guest: the hypervisor and the disks exist, and the
    /// parameters are valid.
    CanRun(Box<GuestSpec>),
    /// The state of the node's replica of a mirrored disk.
    Mirror(Box<Volume>),
    /// The size of a disk, and how much it could grow.
    DiskCapacity(Box<Volume>),
    /// Whether the node can create disks in this pool, and how much space is free.
    FreeSpace {
        pool: StoragePool,
        /// If the last measurement found at least this much free space, the node may reuse it.
        enough: Option<MiB>,
    },
    /// Whether the node has everything that the configuration expects of it.
    HealthCheck(Box<HealthCheck>),
    /// What a private network would meet on the node, whose daemon listens at `host`.
    NetworkSurvey { host: String },
    /// The node's PCI functions.
    PciFunctions,
    /// The node's storage units of this kind.
    StorageUnits {
        kind: StorageKind,
        /// The pools to list if they are in a storage cluster. A node finds the others itself.
        pools: Vec<StoragePool>,
    },
    /// The node's logical volumes, including those that are not instance disks.
    Volumes,
    /// The node's external storage providers, including unusable ones.
    Providers,
    /// The node's OS definitions, including unusable ones.
    OsDefinitions,
    /// The names of the exports that the node stores.
    Exports,
    /// The export in this directory, if there is one.
    Export {
        /// Absolute, or relative to the node's export directory.
        path: String,
    },
    /// All backups of an instance, or without `instance` the latest backup of each instance.
    Catalog { repository: Box<Repository>, instance: Option<InstanceName>, id: Option<BackupId> },
    /// The backups that a prune would remove now.
    PrunePreview { repository: Box<Repository>, selection: PruneSelection },
    /// A backup, by default the latest, described as an export whose stamp is the backup's id.
    Backup { repository: Box<Repository>, instance: InstanceName, id: Option<BackupId> },
    /// An instance that another cluster offers, as an export of whole disks.
    CrossClusterOffer { handshake: crate::params::PrivateParams },
    /// The output of the running call on this instance since the previous query.
    CallOutput { instance: InstanceUuid },
    /// Size of an image file that is to be copied onto a disk.
    Image {
        /// Absolute path on that node.
        path: String,
    },
    /// A new certificate authority with a sealed key. The leader answers this query itself, because
    /// no other node can seal.
    NewAuthority,
    /// The outcomes of the tasks that run without a job. The leader answers this query itself.
    MasterTasks,
    /// Creates a socket through which a delay can be interrupted. The node removes the socket if no
    /// delay uses it.
    DelaySocket,
    /// The node's scripts for this hook.
    Hooks {
        /// Such as `instance-start`.
        hook: String,
    },
    /// Whether the node has this iallocator.
    HasAllocator {
        /// The file name, in the iallocator search path.
        program: String,
    },
    /// Runs an iallocator and returns its output.
    Allocator {
        /// The file name, in the iallocator search path.
        program: String,
        /// The command-line options.
        options: Vec<String>,
        /// The input document.
        request: String,
    },
}

impl FactQuery {
    /// Describes the query for error messages, as a phrase that follows "could not".
    #[must_use]
    pub fn description(&self) -> &'static str {
        match self {
            Self::Node | Self::NodeSince { with_storage: true, .. } => {
                "measure its memory and storage"
            }
            Self::NodeMemory | Self::NodeSince { with_storage: false, .. } => "measure its memory",
            Self::BootId => "read the id of its boot",
            Self::Watchdog(_) => "test its watchdog",
            Self::Power(_) => "run a fence agent",
            Self::Host { .. } => "resolve a host name",
            Self::Guest { .. } | Self::Movable { .. } | Self::Guests | Self::CallOutput { .. } => {
                "query its hypervisor"
            }
            Self::SavedGuest { .. } => "read saved memory",
            Self::CanRun(_) => "check the disks and parameters of a guest",
            Self::Mirror(_) => "inspect a disk replica",
            Self::DiskCapacity(_)
            | Self::FreeSpace { .. }
            | Self::StorageUnits { .. }
            | Self::Volumes
            | Self::Providers => "query its storage",
            Self::HealthCheck(_) => "examine itself",
            Self::NetworkSurvey { .. } => "examine its network",
            Self::PciFunctions => "list its PCI devices",
            Self::OsDefinitions => "read its OS definitions",
            Self::Exports | Self::Export { .. } => "read its exports",
            Self::Catalog { .. } | Self::PrunePreview { .. } | Self::Backup { .. } => {
                "read a backup repository"
            }
            Self::CrossClusterOffer { .. } => "query another cluster",
            Self::Image { .. } => "inspect an image",
            Self::NewAuthority => "create a CA",
            Self::MasterTasks => "list its background tasks",
            Self::DelaySocket => "create a socket",
            Self::Hooks { .. } => "list its hooks",
            Self::HasAllocator { .. } | Self::Allocator { .. } => "run an iallocator",
        }
    }
}

/// The answer to a [`FactQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// Resources of the node.
    Node(NodeInfo),
    /// The kernel's id for the current boot.
    BootId(uuid::Uuid),
    /// The watchdog works.
    Watchdog,
    /// Whether the machine is on.
    Power(bool),
    /// The first address that the name resolves to.
    Host {
        address: std::net::IpAddr,
        /// The fully qualified name, after following aliases.
        canonical_name: String,
    },
    /// The guest, if the hypervisor has it.
    Guest(Option<GuestReport>),
    /// The guest can be migrated; `None` if there is no guest.
    Movable(Option<Box<MovableGuest>>),
    /// All guests. The state of each one could be determined.
    Guests(Vec<GuestReport>),
    /// The node can run the guest.
    CanRun {
        /// Warnings for the job's log, for example that the guest would run without acceleration.
        warnings: Vec<String>,
    },
    /// The state of the replica.
    Mirror(MirrorState),
    /// The size of the disk and the free space. If the disk exists, its storage can grow it.
    DiskCapacity(DiskCapacity),
    /// The node can create disks in the pool.
    FreeSpace {
        free: MiB,
    },
    /// The result of a health check.
    HealthReport(Box<HealthReport>),
    /// The node can provide private networks.
    NetworkSurvey(Box<NetworkSurvey>),
    /// The functions, sorted by address.
    PciFunctions(Vec<HostFunction>),
    StorageUnits(Vec<StorageUnit>),
    /// The logical volumes, with one entry for each device that a volume is on.
    Volumes(Vec<VolumeReport>),
    /// The providers, in the order of the search path.
    Providers(Vec<ProviderReport>),
    /// The definitions, in the order of the search path.
    OsDefinitions(Vec<OsDefinition>),
    /// The names, sorted.
    Exports(Vec<String>),
    /// The export, if there is one.
    Export(Option<Box<FoundExport>>),
    Backup(Box<FoundBackup>),
    /// The backups, sorted by instance and time.
    Catalog(Vec<BackupInfo>),
    /// The ids of backups.
    Backups(Vec<BackupId>),
    /// The image exists.
    Image {
        /// Its size, rounded up.
        size: MiB,
    },
    /// The public record and the sealed key of a new CA, which is not yet trusted anywhere.
    NewAuthority(Box<(CaRecord, SealedSecret)>),
    MasterTasks(Vec<MasterTask>),
    /// The socket was created.
    DelaySocket {
        /// An absolute path.
        path: String,
    },
    /// Lines for the job's log.
    CallOutput {
        lines: Vec<String>,
        progress: Option<crate::rpc::progress::Progress>,
    },
    /// The scripts that the node has for the hook.
    Hooks(HookScripts),
    /// The iallocator exists.
    HasAllocator,
    /// The iallocator's output, which has not been validated.
    Allocator {
        answer: String,
    },
    /// A negative answer or a failure, with a message for the user.
    No {
        reason: String,
    },
    /// The node did not answer.
    Unreachable {
        reason: String,
    },
}

/// A [`FactQuery`] whose answer has the type `T`.
#[derive(Debug)]
pub struct TypedQuery<T> {
    query: FactQuery,
    read: fn(&Fact) -> Option<&T>,
}

// A derived implementation would need `T: Clone`.
impl<T> Clone for TypedQuery<T> {
    fn clone(&self) -> Self {
        Self { query: self.query.clone(), read: self.read }
    }
}

impl<T> TypedQuery<T> {
    /// The query that is sent to nodes.
    #[must_use]
    pub fn query(&self) -> &FactQuery {
        &self.query
    }

    /// Extracts the answer from `fact`; `None` if the fact is of a different kind.
    #[must_use]
    pub fn read<'a>(&self, fact: &'a Fact) -> Option<&'a T> {
        (self.read)(fact)
    }
}

impl<T> From<TypedQuery<T>> for FactQuery {
    fn from(typed: TypedQuery<T>) -> Self {
        typed.query
    }
}

/// Declares typed queries. A row has the form
/// `function(parameters) -> Answer = query, pattern => answer;`.
macro_rules! typed_queries {
    ($($(#[$doc:meta])* $name:ident($($field:ident: $ty:ty),*) -> $answer:ty
        = $query:expr, $fact:pat => $read:expr;)*) => {
        $(impl TypedQuery<$answer> {
            $(#[$doc])*
            #[must_use]
            pub fn $name($($field: $ty),*) -> Self {
                fn read(fact: &Fact) -> Option<&$answer> {
                    match fact { $fact => Some($read), _ => None }
                }
                Self { query: $query, read }
            }
        })*
    };
}

typed_queries! {
    /// [`FactQuery::Node`].
    node() -> NodeInfo = FactQuery::Node, Fact::Node(info) => info;
    /// [`FactQuery::NodeMemory`].
    node_memory() -> NodeInfo = FactQuery::NodeMemory, Fact::Node(info) => info;
    /// [`FactQuery::Guest`].
    guest(instance: InstanceUuid, hypervisor: HypervisorKind) -> Option<GuestReport>
        = FactQuery::Guest { instance, hypervisor }, Fact::Guest(report) => report;
    /// [`FactQuery::BootId`].
    boot_id() -> uuid::Uuid = FactQuery::BootId, Fact::BootId(id) => id;
    /// [`FactQuery::Movable`].
    movable(instance: InstanceUuid, hypervisor: HypervisorKind) -> Option<Box<MovableGuest>>
        = FactQuery::Movable { instance, hypervisor }, Fact::Movable(guest) => guest;
    /// [`FactQuery::SavedGuest`].
    saved_guest(instance: InstanceUuid, hypervisor: HypervisorKind, memory: MemoryId)
        -> Option<Box<MovableGuest>>
        = FactQuery::SavedGuest { instance, hypervisor, memory }, Fact::Movable(guest) => guest;
    /// [`FactQuery::Guests`].
    guests() -> Vec<GuestReport> = FactQuery::Guests, Fact::Guests(guests) => guests;
    /// [`FactQuery::CanRun`]; the answer is a list of warnings.
    can_run(spec: GuestSpec) -> Vec<String>
        = FactQuery::CanRun(Box::new(spec)), Fact::CanRun { warnings } => warnings;
    /// [`FactQuery::Mirror`].
    mirror(disk: Volume) -> MirrorState
        = FactQuery::Mirror(Box::new(disk)), Fact::Mirror(state) => state;
    /// [`FactQuery::DiskCapacity`].
    disk_capacity(disk: Volume) -> DiskCapacity
        = FactQuery::DiskCapacity(Box::new(disk)), Fact::DiskCapacity(space) => space;
    /// [`FactQuery::FreeSpace`]; the answer is the free space.
    free_space(pool: &StoragePool) -> MiB
        = FactQuery::FreeSpace { pool: pool.clone(), enough: None },
        Fact::FreeSpace { free } => free;
    /// [`FactQuery::FreeSpace`], which may reuse an earlier measurement of at least `size`. Use
    /// it in jobs that roll back if the space has been taken since.
    free_space_for(pool: &StoragePool, size: MiB) -> MiB
        = FactQuery::FreeSpace { pool: pool.clone(), enough: Some(size) },
        Fact::FreeSpace { free } => free;
    /// [`FactQuery::NetworkSurvey`].
    network_survey(host: &str) -> NetworkSurvey
        = FactQuery::NetworkSurvey { host: host.to_owned() },
        Fact::NetworkSurvey(survey) => &**survey;
    /// [`FactQuery::PciFunctions`].
    pci_functions() -> Vec<HostFunction>
        = FactQuery::PciFunctions, Fact::PciFunctions(functions) => functions;
    /// [`FactQuery::StorageUnits`].
    storage_units(kind: StorageKind, pools: Vec<StoragePool>) -> Vec<StorageUnit>
        = FactQuery::StorageUnits { kind, pools }, Fact::StorageUnits(units) => units;
    /// [`FactQuery::Volumes`].
    volumes() -> Vec<VolumeReport> = FactQuery::Volumes, Fact::Volumes(volumes) => volumes;
    /// [`FactQuery::Providers`].
    providers() -> Vec<ProviderReport>
        = FactQuery::Providers, Fact::Providers(providers) => providers;
    /// [`FactQuery::OsDefinitions`].
    os_definitions() -> Vec<OsDefinition>
        = FactQuery::OsDefinitions, Fact::OsDefinitions(definitions) => definitions;
    /// [`FactQuery::Exports`].
    exports() -> Vec<String> = FactQuery::Exports, Fact::Exports(names) => names;
    /// [`FactQuery::Export`].
    export(path: &str) -> Option<Box<FoundExport>>
        = FactQuery::Export { path: path.to_owned() }, Fact::Export(export) => export;
    /// [`FactQuery::Catalog`].
    catalog(repository: &Repository, instance: Option<InstanceName>, id: Option<BackupId>)
        -> Vec<BackupInfo>
        = FactQuery::Catalog { repository: Box::new(repository.clone()), instance, id },
        Fact::Catalog(rows) => rows;
    /// [`FactQuery::PrunePreview`].
    prune_preview(repository: &Repository, selection: PruneSelection) -> Vec<BackupId>
        = FactQuery::PrunePreview { repository: Box::new(repository.clone()), selection },
        Fact::Backups(ids) => ids;
    /// [`FactQuery::Backup`].
    backup(repository: &Repository, instance: InstanceName, id: Option<BackupId>) -> FoundBackup
        = FactQuery::Backup { repository: Box::new(repository.clone()), instance, id },
        Fact::Backup(backup) => &**backup;
    /// [`FactQuery::CrossClusterOffer`].
    cross_cluster_offer(handshake: &crate::params::PrivateParams) -> FoundExport
        = FactQuery::CrossClusterOffer { handshake: handshake.clone() },
        Fact::Export(Some(export)) => &**export;
    /// [`FactQuery::Image`]; the answer is its size.
    image(path: &str) -> MiB
        = FactQuery::Image { path: path.to_owned() }, Fact::Image { size } => size;
    /// [`FactQuery::NewAuthority`].
    new_authority() -> (CaRecord, SealedSecret)
        = FactQuery::NewAuthority, Fact::NewAuthority(authority) => &**authority;
    /// [`FactQuery::DelaySocket`]; the answer is its path.
    delay_socket() -> String = FactQuery::DelaySocket, Fact::DelaySocket { path } => path;
    /// [`FactQuery::Hooks`].
    hooks(hook: &str) -> HookScripts
        = FactQuery::Hooks { hook: hook.to_owned() }, Fact::Hooks(scripts) => scripts;
    /// [`FactQuery::HasAllocator`].
    has_allocator(program: &str) -> ()
        = FactQuery::HasAllocator { program: program.to_owned() }, Fact::HasAllocator => &();
}

/// The parts of a node's network that a private network must not disturb.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NetworkSurvey {
    /// The destinations of its routes, without default routes, and its name servers.
    pub routes: Vec<Subnet>,
    /// The largest packet in bytes that a tunnel can carry; `None` if the node uses loopback.
    pub tunnel_mtu: Option<u32>,
    /// The ports on which its programs accept packets from other machines.
    pub ports: Vec<NodePort>,
    /// What would keep guests from working, such as the rules of the host's firewall.
    pub problems: Vec<Problem>,
}

/// The size of a disk on a node, and how much it could grow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskCapacity {
    /// The size, rounded down; `None` if the disk does not exist.
    pub size: Option<MiB>,
    /// Whether the disk is larger than `size` by a fraction of a MiB.
    pub has_fraction: bool,
    /// The free space in the disk's pool.
    pub free: MiB,
    /// Whether the disk is open on the node, as far as the storage backend can tell.
    pub in_use: bool,
}

impl DiskCapacity {
    /// The size, rounded up; `None` if the disk does not exist.
    #[must_use]
    pub fn size_rounded_up(&self) -> Option<MiB> {
        self.size.map(|size| MiB(size.0.saturating_add(self.has_fraction.into())))
    }
}

/// A running guest that can be migrated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MovableGuest {
    pub report: GuestReport,
    /// The versioned machine type that the guest was started with, which the target node must use
    /// too. `None` if the hypervisor has no machine types.
    pub machine: Option<String>,
    /// The version of the hypervisor that runs the guest. A newer one may be installed by now.
    pub version: String,
    /// The hypervisor versions that the guest can migrate to.
    pub compatible_versions: CompatibleVersions,
    /// If the guest can only migrate while it is paused: the reason.
    pub non_live_reason: Option<String>,
    /// Whether it can send its memory over several connections.
    pub supports_channels: bool,
    /// The spec that the guest runs with, including what hotplug has changed. The node removes
    /// [`GuestSpec::metadata`] from its answer, because that contains secrets.
    pub spec: GuestSpec,
}

/// The hypervisor versions that a running guest can migrate to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CompatibleVersions {
    /// Only the version that runs the guest.
    Same,
    /// Any version.
    All,
    /// Exactly these versions.
    Among(Vec<String>),
    /// All versions with a lower major version than `major`.
    Below {
        /// The first incompatible major version.
        major: u32,
        /// A message that explains the incompatibility.
        reason: String,
    },
}

/// All facts that a logical unit has collected. They are journalled with the plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Facts {
    /// The leader's clock when the answers were complete.
    pub now: Timestamp,
    /// Random bits from which the check may derive ids and secrets. The ids are public, so a 64-bit
    /// seed could be recovered by brute force.
    pub seed: [u64; 2],
    /// The queries and their answers, in the order in which they were sent.
    pub answers: Vec<(NodeUuid, FactQuery, Fact)>,
}

impl Facts {
    /// A node's answer to a query; `None` if the node was not asked, failed, or did not answer.
    #[must_use]
    pub fn answer<T>(&self, node: NodeUuid, typed: &TypedQuery<T>) -> Option<&T> {
        self.get(node, typed.query()).and_then(|fact| typed.read(fact))
    }

    /// The fact that was recorded for a query, including failures; `None` if it was not sent.
    #[must_use]
    pub fn get(&self, node: NodeUuid, query: &FactQuery) -> Option<&Fact> {
        self.answers
            .iter()
            .find(|(asked_node, asked, _)| *asked_node == node && asked == query)
            .map(|(_, _, fact)| fact)
    }
}
