//! Facts: what a logical unit asks of nodes, under its locks, before it decides.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::config::backups::{BackupId, BackupInfo, Repository, Victims};
use crate::config::disks::DiskTemplate;
use crate::config::exports::FoundExport;
use crate::config::os::OsDefinition;
use crate::config::trust::{AuthorityRecord, SealedSecret};
use crate::config::{GuestSpec, MirrorState, Volume};
use crate::hooks::HookScripts;
use crate::ids::{InstanceUuid, NodeUuid};
use crate::names::InstanceName;
use crate::params::HypervisorKind;
use crate::rpc::report::{GuestReport, NodeInfo};
use crate::storage_units::{ProviderReport, StorageKind, StorageUnit, VolumeReport};
use crate::units::{MiB, Timestamp};
use crate::verify::{Checkup, Examination};

/// How long a program that chooses nodes may take: as in Ganeti.
pub const ALLOCATOR_TIME: Duration = Duration::from_secs(15 * 60);

/// How long a look into a repository may take. A catalog reads one object for each row.
pub const REPOSITORY_TIME: Duration = Duration::from_secs(10 * 60);

/// How long a node may take for a checkup. Ceph and providers need a program for each disk.
pub const CHECKUP_TIME: Duration = Duration::from_secs(60);

/// What is asked of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FactQuery {
    /// Its resources.
    Node,
    /// The id of its machine's present boot. Needs no disk.
    BootId,
    /// The address that a host name resolves to there.
    Host {
        name: String,
        /// Whether the answer is *no* if a machine answers at that address.
        must_be_free: bool,
    },
    /// Whether this guest runs there, asked of the hypervisor now.
    Guest { instance: InstanceUuid, hypervisor: HypervisorKind },
    /// The same, if its hypervisor can move it while it runs, and where it can go. It cannot if it
    /// was started as another guest than this one, which the other node would make.
    Movable(Box<GuestSpec>),
    /// All its guests, asked of its hypervisors now.
    Guests,
    /// Whether it could run this guest: program there, disks there, parameters valid.
    CanRun(Box<GuestSpec>),
    /// How the replica of a mirrored disk stands there.
    Mirror(Box<Volume>),
    /// How large this disk is there, and how much it could grow.
    DiskRoom(Box<Volume>),
    /// Whether it could hold new disks in this pool, and how much is free.
    StorageRoom {
        /// How they would be stored.
        template: DiskTemplate,
        /// A directory, a volume group.
        pool: String,
        /// If the node's last measurement has found this much, it need not measure again.
        enough: Option<MiB>,
    },
    /// Whether it has all that the configuration expects of it.
    Checkup(Box<Checkup>),
    /// Its storage units of this kind.
    StorageUnits(StorageKind),
    /// Its logical volumes, also those that are no disks of instances.
    Volumes,
    /// Its external storage providers, also those that cannot be used.
    Providers,
    /// Its OS definitions, also those that cannot be used.
    OsDefinitions,
    /// The names of the exports that it keeps.
    Exports,
    /// The export in this directory, if there is one.
    Export {
        /// Absolute, or relative to its directory of exports.
        path: String,
    },
    /// All backups of an instance, or the latest of each.
    Catalog { repository: Box<Repository>, instance: Option<InstanceName> },
    /// The backups that a prune would remove now.
    Victims { repository: Box<Repository>, victims: Victims },
    /// A backup, by default the latest, as an export whose stamp is its id.
    Backup { repository: Box<Repository>, instance: InstanceName, id: Option<BackupId> },
    /// An instance that another cluster offers, as an export of whole disks.
    Offered { handshake: crate::params::PrivateParams },
    /// What the running call on this instance has said since the last such question.
    Remarks { instance: InstanceUuid },
    /// Size of an image file that is to be copied onto a disk.
    Image {
        /// Absolute path on that node.
        path: String,
    },
    /// A new authority, its key sealed. Asked of the leader, answered by the leader itself: no
    /// other can seal.
    NewAuthority,
    /// A socket at which a delay may wait. It is made for the question, and goes if no delay comes.
    DelaySocket,
    /// Which scripts of operators it has for this hook.
    Hooks {
        /// Such as `instance-start`.
        hook: String,
    },
    /// Whether it has a program of the operator that chooses nodes.
    HasAllocator {
        /// Its name, in the directories of such programs.
        program: String,
    },
    /// What a program of the operator answers that chooses nodes: an iallocator (X150).
    Allocator {
        /// Its name, in the directories of such programs.
        program: String,
        /// Its options, as it gets them.
        options: Vec<String>,
        /// The document that it is given.
        request: String,
    },
}

impl FactQuery {
    /// What the node is asked to do, to follow "could not".
    #[must_use]
    pub fn task(&self) -> &'static str {
        match self {
            Self::Node => "measure its memory and storage",
            Self::BootId => "read the id of its boot",
            Self::Host { .. } => "resolve a host name",
            Self::Guest { .. } | Self::Movable(_) | Self::Guests | Self::Remarks { .. } => {
                "query its hypervisor"
            }
            Self::CanRun(_) => "check the disks and parameters of a guest",
            Self::Mirror(_) => "inspect a disk replica",
            Self::DiskRoom(_)
            | Self::StorageRoom { .. }
            | Self::StorageUnits(_)
            | Self::Volumes
            | Self::Providers => "query its storage",
            Self::Checkup(_) => "examine itself",
            Self::OsDefinitions => "read its OS definitions",
            Self::Exports | Self::Export { .. } => "read its exports",
            Self::Catalog { .. } | Self::Victims { .. } | Self::Backup { .. } => {
                "read a backup repository"
            }
            Self::Offered { .. } => "query another cluster",
            Self::Image { .. } => "inspect an image",
            Self::NewAuthority => "create an authority",
            Self::DelaySocket => "create a socket",
            Self::Hooks { .. } => "list its hooks",
            Self::HasAllocator { .. } | Self::Allocator { .. } => "run an iallocator",
        }
    }
}

/// The answer to a [`FactQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// Resources of the node.
    Node(NodeInfo),
    /// What the kernel calls this boot.
    BootId(uuid::Uuid),
    /// The first address of the name.
    Host(std::net::IpAddr),
    /// The guest, if the hypervisor has it.
    Guest(Option<GuestReport>),
    /// The guest can move, if there is one.
    Movable(Option<Box<MovableGuest>>),
    /// The guests, each of which could be found out.
    Guests(Vec<GuestReport>),
    /// It can; with warnings for the log.
    CanRun {
        /// Such as: emulated, not accelerated.
        warnings: Vec<String>,
    },
    /// So the replica stands.
    Mirror(MirrorState),
    /// The disk can grow, if it exists.
    DiskRoom(DiskRoom),
    /// It can.
    StorageRoom {
        /// Space left.
        free: MiB,
    },
    /// The result of a checkup.
    Examination(Box<Examination>),
    /// The units.
    StorageUnits(Vec<StorageUnit>),
    /// The volumes, in parts.
    Volumes(Vec<VolumeReport>),
    /// The providers, in the order of the search path.
    Providers(Vec<ProviderReport>),
    /// The definitions, in the order of the search path.
    OsDefinitions(Vec<OsDefinition>),
    /// The names, sorted.
    Exports(Vec<String>),
    /// The export, if there is one.
    Export(Option<Box<FoundExport>>),
    /// The backups, sorted by instance and time.
    Catalog(Vec<BackupInfo>),
    /// The ids of backups.
    Backups(Vec<BackupId>),
    /// The image is there.
    Image {
        /// Its size, rounded up.
        size: MiB,
    },
    /// A new authority, of which nobody has heard yet: as everybody may see it, and its key.
    NewAuthority(Box<(AuthorityRecord, SealedSecret)>),
    /// The socket is there.
    DelaySocket {
        /// Where, absolute.
        path: String,
    },
    /// Lines for the job's log.
    Remarks { lines: Vec<String>, progress: Option<crate::rpc::progress::Progress> },
    /// These scripts are there.
    Hooks(HookScripts),
    /// The program is there.
    HasAllocator,
    /// What the program has written, which may be anything.
    Allocator { answer: String },
    /// The node cannot, or will not; for people.
    No { reason: String },
    /// The node did not answer.
    Unreachable { reason: String },
}

/// A question with the type of its answer.
#[derive(Clone, Debug)]
pub struct Question<T> {
    query: FactQuery,
    read: fn(&Fact) -> Option<&T>,
}

impl<T> Question<T> {
    /// The question as nodes get it.
    #[must_use]
    pub fn query(&self) -> &FactQuery {
        &self.query
    }

    /// What a node has answered to it; `None` if this answers another question.
    #[must_use]
    pub fn read<'a>(&self, fact: &'a Fact) -> Option<&'a T> {
        (self.read)(fact)
    }
}

impl<T> From<Question<T>> for FactQuery {
    fn from(question: Question<T>) -> Self {
        question.query
    }
}

/// The table of questions: `function(parameters) -> Answer = query, answer;`.
macro_rules! questions {
    ($($(#[$doc:meta])* $name:ident($($field:ident: $of:ty),*) -> $answer:ty
        = $query:expr, $fact:pat => $read:expr;)*) => {
        $(impl Question<$answer> {
            $(#[$doc])*
            #[must_use]
            pub fn $name($($field: $of),*) -> Self {
                fn read(fact: &Fact) -> Option<&$answer> {
                    match fact { $fact => Some($read), _ => None }
                }
                Self { query: $query, read }
            }
        })*
    };
}

questions! {
    /// [`FactQuery::Node`].
    node() -> NodeInfo = FactQuery::Node, Fact::Node(info) => info;
    /// [`FactQuery::Guest`].
    guest(instance: InstanceUuid, hypervisor: HypervisorKind) -> Option<GuestReport>
        = FactQuery::Guest { instance, hypervisor }, Fact::Guest(report) => report;
    /// [`FactQuery::BootId`].
    boot_id() -> uuid::Uuid = FactQuery::BootId, Fact::BootId(id) => id;
    /// [`FactQuery::Movable`].
    movable(spec: GuestSpec) -> Option<Box<MovableGuest>>
        = FactQuery::Movable(Box::new(spec)), Fact::Movable(guest) => guest;
    /// [`FactQuery::Guests`].
    guests() -> Vec<GuestReport> = FactQuery::Guests, Fact::Guests(guests) => guests;
    /// [`FactQuery::CanRun`]; the answer are warnings.
    can_run(spec: GuestSpec) -> Vec<String>
        = FactQuery::CanRun(Box::new(spec)), Fact::CanRun { warnings } => warnings;
    /// [`FactQuery::Mirror`].
    mirror(disk: Volume) -> MirrorState
        = FactQuery::Mirror(Box::new(disk)), Fact::Mirror(state) => state;
    /// [`FactQuery::DiskRoom`].
    disk_room(disk: Volume) -> DiskRoom
        = FactQuery::DiskRoom(Box::new(disk)), Fact::DiskRoom(room) => room;
    /// [`FactQuery::StorageRoom`]; the answer is the free space.
    storage_room(template: DiskTemplate, pool: &str) -> MiB
        = FactQuery::StorageRoom { template, pool: pool.to_owned(), enough: None },
        Fact::StorageRoom { free } => free;
    /// The same for a job that rolls back if the space has been taken since it was last measured.
    storage_room_for(template: DiskTemplate, pool: &str, size: MiB) -> MiB
        = FactQuery::StorageRoom { template, pool: pool.to_owned(), enough: Some(size) },
        Fact::StorageRoom { free } => free;
    /// [`FactQuery::StorageUnits`].
    storage_units(kind: StorageKind) -> Vec<StorageUnit>
        = FactQuery::StorageUnits(kind), Fact::StorageUnits(units) => units;
    /// [`FactQuery::Volumes`].
    volumes() -> Vec<VolumeReport> = FactQuery::Volumes, Fact::Volumes(volumes) => volumes;
    /// [`FactQuery::Providers`].
    providers() -> Vec<ProviderReport> = FactQuery::Providers, Fact::Providers(all) => all;
    /// [`FactQuery::OsDefinitions`].
    os_definitions() -> Vec<OsDefinition>
        = FactQuery::OsDefinitions, Fact::OsDefinitions(all) => all;
    /// [`FactQuery::Exports`].
    exports() -> Vec<String> = FactQuery::Exports, Fact::Exports(names) => names;
    /// [`FactQuery::Export`].
    export(path: &str) -> Option<Box<FoundExport>>
        = FactQuery::Export { path: path.to_owned() }, Fact::Export(found) => found;
    /// [`FactQuery::Catalog`].
    catalog(repository: &Repository, instance: Option<InstanceName>) -> Vec<BackupInfo>
        = FactQuery::Catalog { repository: Box::new(repository.clone()), instance },
        Fact::Catalog(rows) => rows;
    /// [`FactQuery::Victims`].
    victims(repository: &Repository, victims: Victims) -> Vec<BackupId>
        = FactQuery::Victims { repository: Box::new(repository.clone()), victims },
        Fact::Backups(ids) => ids;
    /// [`FactQuery::Backup`].
    backup(repository: &Repository, instance: InstanceName, id: Option<BackupId>) -> FoundExport
        = FactQuery::Backup { repository: Box::new(repository.clone()), instance, id },
        Fact::Export(Some(found)) => &**found;
    /// [`FactQuery::Offered`].
    offered(handshake: &crate::params::PrivateParams) -> FoundExport
        = FactQuery::Offered { handshake: handshake.clone() },
        Fact::Export(Some(found)) => &**found;
    /// [`FactQuery::Image`]; the answer is its size.
    image(path: &str) -> MiB
        = FactQuery::Image { path: path.to_owned() }, Fact::Image { size } => size;
    /// [`FactQuery::NewAuthority`].
    new_authority() -> (AuthorityRecord, SealedSecret)
        = FactQuery::NewAuthority, Fact::NewAuthority(made) => &**made;
    /// [`FactQuery::DelaySocket`]; the answer is its path.
    delay_socket() -> String = FactQuery::DelaySocket, Fact::DelaySocket { path } => path;
    /// [`FactQuery::Hooks`].
    hooks(hook: &str) -> HookScripts
        = FactQuery::Hooks { hook: hook.to_owned() }, Fact::Hooks(scripts) => scripts;
    /// [`FactQuery::HasAllocator`].
    has_allocator(program: &str) -> ()
        = FactQuery::HasAllocator { program: program.to_owned() }, Fact::HasAllocator => &();
}

/// The size of a disk on a node, and how much it could grow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DiskRoom {
    /// Its size, rounded down; nothing if it does not exist.
    pub size: Option<MiB>,
    /// Whether a fraction of a MiB follows.
    pub has_fraction: bool,
    /// Free space.
    pub free: MiB,
    /// Whether something on the node has it open, as far as its storage can tell.
    pub in_use: bool,
}

impl DiskRoom {
    /// The size that holds all of it; nothing if it does not exist.
    #[must_use]
    pub fn rounded_up(&self) -> Option<MiB> {
        self.size.map(|size| MiB(size.0.saturating_add(self.has_fraction.into())))
    }
}

/// A guest that can move to another node while it runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MovableGuest {
    pub report: GuestReport,
    /// The machine type that it was started with, complete with its version. The other node must
    /// use the same one. Nothing if the hypervisor has no machine types.
    pub machine: Option<String>,
    /// The version of the program that runs it. The node may have a newer one by now.
    pub version: String,
    /// Where it can go.
    pub fits: FittingVersions,
    /// Why it can only move while it is paused, if that is so.
    pub not_live: Option<String>,
    /// Its [`GuestSpec::places`], which the other node must use too.
    pub places: std::collections::BTreeMap<uuid::Uuid, u32>,
    /// See [`GuestSpec::dimms`].
    pub dimms: Vec<MiB>,
    /// See [`GuestSpec::cpu_level`]. The nodes of its group may have changed since its start.
    pub cpu_level: u8,
}

/// The versions of a hypervisor that can take a running guest.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FittingVersions {
    /// Only the one that runs it.
    Same,
    /// All.
    All,
    /// Exactly these.
    Among(Vec<String>),
    /// Those whose first number is lower than this one.
    Below {
        /// The first number of the first version that cannot.
        major: u32,
        /// Why it cannot, for people.
        why: String,
    },
}

/// Everything that was asked, with the answers and the time; journalled with the plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Facts {
    /// The leader's clock when the answers were complete.
    pub now: Timestamp,
    /// Random bits from which the check may derive ids and secrets. The ids are public, so 64 bits
    /// could be found by trying all.
    pub seed: [u64; 2],
    /// Questions and answers, in the order asked.
    pub answers: Vec<(NodeUuid, FactQuery, Fact)>,
}

impl Facts {
    /// What a node has answered to a question; `None` if it did not, or was not asked.
    #[must_use]
    pub fn answer<T>(&self, node: NodeUuid, question: &Question<T>) -> Option<&T> {
        self.get(node, question.query()).and_then(|fact| question.read(fact))
    }

    /// What became of a question, if it was asked.
    #[must_use]
    pub fn get(&self, node: NodeUuid, query: &FactQuery) -> Option<&Fact> {
        self.answers.iter().find(|(n, q, _)| *n == node && q == query).map(|(_, _, fact)| fact)
    }
}
