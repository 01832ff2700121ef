//! Opcodes on instances.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::declare::opcode;
use super::devices::{DeviceChange, DiskRequest, DiskValues, NicRequest};
use crate::config::DiskTemplate;
use crate::names::{GroupName, InstanceName, NodeName};
use crate::params::{
    BackendOverrides, GivenParams, HypervisorKind, MigrationMode, PrivateParams, SecretParams,
};
use crate::units::{MiB, Millis, Seconds};

/// How long a guest may take to shut down where nothing is said.
pub const SHUTDOWN_TIMEOUT: Seconds = Seconds(Millis(120_000));

/// Ganeti's default for the boot of a helper guest.
pub const HELPER_STARTUP_TIMEOUT: Seconds = Seconds(Millis(300_000));

/// Ganeti's default for its work.
pub const HELPER_SHUTDOWN_TIMEOUT: Seconds = Seconds(Millis(7_200_000));

opcode! {
    /// Makes an instance (O31, I1).
    InstanceCreate(instance_name) {
        /// Its name; must be free.
        instance_name: InstanceName,
        /// Where it will run; without it the cluster chooses (S48).
        pnode: Option<NodeName> as Existing,
        /// Where the secondary replicas of its disks will be, with a template that has them.
        snode: Option<NodeName> as Existing,
        /// Who chooses the nodes if none is named; `None` is the cluster's default.
        iallocator: Option<String>,
        /// The group in which the allocator chooses; `None` is any group.
        group_name: Option<GroupName>,
        /// How its disks are stored.
        disk_template: DiskTemplate,
        /// Its disks.
        disks: Vec<DiskRequest>,
        /// What runs it; `None` is the cluster's default.
        hypervisor: Option<HypervisorKind>,
        /// How that differs from the cluster's defaults.
        hvparams: GivenParams as Typed,
        /// How its resources differ.
        beparams: BackendOverrides as Typed,
        /// Its OS; needed unless there is an `os-image`.
        os_type: Option<String>,
        /// Accept a variant that the OS does not list.
        force_variant: bool,
        /// OS parameters. `os-image` is an absolute path on the node, copied onto disk 0.
        osparams: BTreeMap<String, String>,
        /// OS parameters that nobody is shown.
        osparams_private: PrivateParams as Private,
        /// OS parameters for this job alone.
        osparams_secret: SecretParams as Secret,
        /// Install nothing.
        no_install: bool,
        /// Start it afterwards.
        start: bool = true,
        /// Its tags.
        tags: Vec<String>,
        /// Its interfaces.
        nics: Vec<NicRequest>,
        /// Refuse an address that another interface on the same link has.
        conflicts_check: bool = true,
        /// Subdirectory for its disks in the file storage directory of the cluster.
        file_storage_dir: Option<String>,
        /// Make it also when the instance policy does not allow it.
        ignore_ipolicy: bool,
        /// Refuse a name that the master cannot resolve. Needed for `ip=auto`.
        name_check: bool,
        /// Also refuse it if a machine answers at its address.
        ip_check: bool,
        /// Wait until the replicas of its disks are in sync.
        wait_for_sync: bool = true,
        /// An import takes from its export what the other fields leave open.
        mode: super::CreateMode,
        /// The node that keeps the export; `None` asks all.
        src_node: Option<NodeName> as Existing,
        /// The directory of the export, or the instance of the backup; `None` is the new name.
        src_path: Option<String>,
        /// The repository of the backup; `None` is the only one.
        repository: Option<crate::names::RepositoryName>,
        /// The id of the backup; `None` is the latest.
        backup: Option<String>,
        /// `none`, or one of the cluster's compression tools, for the way from that node.
        compress: String = "none".to_owned(),
        /// Do not store parameters of the export that equal the cluster's defaults.
        identify_defaults: bool,
        /// Leave out the interfaces of the export. Not in Ganeti.
        no_nics: bool,
        /// Start the guest of a restore before its disks are copied. Not in Ganeti.
        live: bool,
        /// For mode `remote-import`: the result of `OP_BACKUP_PREPARE`, and its `secret`.
        source_handshake: PrivateParams as Private,
        /// Add an interface that leads to the metadata service.
        instance_communication: bool,
        /// How long a helper guest may take until it asks the metadata service.
        helper_startup_timeout: Seconds = HELPER_STARTUP_TIMEOUT,
        /// How long it may take to install the OS and shut down.
        helper_shutdown_timeout: Seconds = HELPER_SHUTDOWN_TIMEOUT,
    }
    only {
        commit: false,
        file_driver: "loop",
        forthcoming: false,
        source_instance_name: (),
        source_shutdown_timeout: 120,
        source_x509_ca: (),
    }
    either {
        opportunistic_locking: false,
    }
}

opcode! {
    /// Removes an instance with its disks (O34, I10).
    InstanceRemove(instance_name) {
        instance_name: InstanceName as Existing,
        /// How long its guest may take to shut down.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Go on when the guest cannot be stopped or a disk cannot be removed.
        ignore_failures: bool,
        /// Fail if the instance no longer has this serial. Not in Ganeti.
        serial: Option<u64>,
    }
}

opcode! {
    /// Reinstalls an instance: copies an image to its first disk (O33, I8). It must be stopped.
    InstanceReinstall(instance_name) {
        instance_name: InstanceName as Existing,
        /// The OS that it has from then on; `None` keeps the one it has.
        os_type: Option<String>,
        /// Accept a variant that the OS does not list.
        force_variant: bool,
        /// OS parameters that change; `os-image` is an absolute path on the node. What is not named
        /// stays as it is.
        osparams: BTreeMap<String, String>,
        /// The same of those that nobody is shown.
        osparams_private: PrivateParams as Private,
        /// OS parameters for this job alone.
        osparams_secret: SecretParams as Secret,
        /// Also wipe the disks after the first. Gantry only.
        wipe_all_disks: bool,
    }
}

opcode! {
    /// Makes a disk of an instance larger (O49, I21).
    InstanceGrowDisk(instance_name) {
        /// Which instance.
        instance_name: InstanceName as Existing,
        /// Which of its disks, from 0.
        disk: u32,
        /// By how much, or to which size.
        amount: MiB,
        /// Whether the amount is the new size.
        absolute: bool,
        /// Wait until the replicas of the disk are in sync.
        wait_for_sync: bool = true,
        /// Do it even if the instance policy does not allow the new size.
        ignore_ipolicy: bool,
    }
}

opcode! {
    /// Stops an instance and starts it on another node (O40, I19).
    InstanceFailover(instance_name) {
        instance_name: InstanceName as Existing,
        /// How long its guest may take to shut down.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Use its disks also when they lack something on the other node.
        ignore_consistency: bool,
        /// No operator has decided this: refuse if a loss of writes cannot be ruled out. Gantry
        /// only.
        unattended: bool,
        /// Where to; only with disks that every node sees.
        target_node: Option<NodeName> as Existing,
        /// Who chooses that node if it is not named; `None` is the cluster's default.
        iallocator: Option<String>,
        /// Do it also when the instance policy does not allow the instance.
        ignore_ipolicy: bool,
    }
    only {
        cleanup: false,
    }
}

opcode! {
    /// Moves a running instance to another node (O41, I17, I18).
    InstanceMigrate(instance_name) {
        instance_name: InstanceName as Existing,
        /// How; `None` is what the hypervisor is set to.
        mode: Option<MigrationMode>,
        /// The same as old clients say it: whether the guest executes meanwhile.
        live: Option<bool>,
        /// Bring an earlier migration to an end instead.
        cleanup: bool,
        /// Where to; only with disks that every node sees.
        target_node: Option<NodeName> as Existing,
        /// Who chooses that node if it is not named; `None` is the cluster's default.
        iallocator: Option<String>,
        /// Fail it over where it cannot move while it runs.
        allow_failover: bool,
        /// Do it also when the instance policy does not allow the instance.
        ignore_ipolicy: bool,
        /// Do it also between different versions of the hypervisor.
        ignore_hvversions: bool,
        /// Reduce the guest's memory, down to `minmem`, if the new node has too little.
        allow_runtime_changes: bool = true,
    }
}

impl InstanceCreate {
    /// Without disks, interfaces or an OS, and with all defaults.
    #[must_use]
    pub fn new(instance_name: InstanceName, disk_template: DiskTemplate) -> Self {
        Self {
            instance_name,
            pnode: None,
            snode: None,
            iallocator: None,
            group_name: None,
            disk_template,
            disks: Vec::new(),
            hypervisor: None,
            hvparams: GivenParams::default(),
            beparams: BackendOverrides::default(),
            os_type: None,
            force_variant: false,
            osparams: BTreeMap::new(),
            osparams_private: PrivateParams::default(),
            osparams_secret: SecretParams::default(),
            no_install: false,
            start: true,
            tags: Vec::new(),
            nics: Vec::new(),
            conflicts_check: true,
            file_storage_dir: None,
            ignore_ipolicy: false,
            name_check: false,
            ip_check: false,
            wait_for_sync: true,
            mode: super::CreateMode::Create,
            src_node: None,
            src_path: None,
            repository: None,
            backup: None,
            compress: "none".to_owned(),
            identify_defaults: false,
            no_nics: false,
            live: false,
            source_handshake: PrivateParams::default(),
            instance_communication: false,
            helper_startup_timeout: HELPER_STARTUP_TIMEOUT,
            helper_shutdown_timeout: HELPER_SHUTDOWN_TIMEOUT,
        }
    }
}

impl InstanceMigrate {
    /// How it was asked for, in either of the two ways.
    #[must_use]
    pub fn wanted_mode(&self) -> Option<MigrationMode> {
        let by_flag = |live| if live { MigrationMode::Live } else { MigrationMode::NonLive };
        self.mode.or_else(|| self.live.map(by_flag))
    }

    /// The usual migration.
    #[must_use]
    pub fn new(instance_name: InstanceName) -> Self {
        Self {
            instance_name,
            mode: None,
            live: None,
            cleanup: false,
            target_node: None,
            iallocator: None,
            allow_failover: false,
            ignore_ipolicy: false,
            ignore_hvversions: false,
            allow_runtime_changes: true,
        }
    }
}

opcode! {
    /// Starts an instance (O36, I5).
    InstanceStartup(instance_name) {
        instance_name: InstanceName as Existing,
        /// Do not change the configured state.
        no_remember: bool,
        /// Leave the guest stopped at its first instruction.
        startup_paused: bool,
        /// Start it also when the secondary replicas of its disks cannot be used.
        force: bool,
        /// When its node is offline, only change the configured state.
        ignore_offline_nodes: bool,
        /// How its hypervisor parameters differ, for this run only.
        hvparams: GivenParams as Typed,
        /// How its resources differ, for this run only.
        beparams: BackendOverrides as Typed,
        /// Do nothing if it is not to run any more. Not in Ganeti.
        if_wanted: bool,
    }
    only {
        shutdown_timeout: 120,
    }
}

impl InstanceStartup {
    /// The usual start.
    #[must_use]
    pub fn new(instance_name: InstanceName) -> Self {
        Self {
            instance_name,
            no_remember: false,
            startup_paused: false,
            force: false,
            ignore_offline_nodes: false,
            hvparams: GivenParams::default(),
            beparams: BackendOverrides::default(),
            if_wanted: false,
        }
    }
}

opcode! {
    /// Stops an instance (O37, I6).
    InstanceShutdown(instance_name) {
        instance_name: InstanceName as Existing,
        /// How long its guest may take; then it is killed.
        timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Do not change the configured state.
        no_remember: bool,
        /// Also when the instance is marked offline.
        force: bool,
        /// When its node is offline, only change the configured state.
        ignore_offline_nodes: bool,
    }
    only {
        admin_state_source: "admin",
    }
}

/// How to restart (O103).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RebootType {
    /// The hypervisor resets the guest, without asking it.
    Soft,
    /// The guest shuts down and is started with the present parameters.
    Hard,
    /// The same, and its disks are set up anew.
    Full,
}

impl RebootType {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Soft, Self::Hard, Self::Full];

    /// Ganeti's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Soft => "soft",
            Self::Hard => "hard",
            Self::Full => "full",
        }
    }
}

opcode! {
    /// Restarts an instance (O38, I7).
    InstanceReboot(instance_name) {
        instance_name: InstanceName as Existing,
        /// How.
        reboot_type: RebootType,
        /// How long its guest may take to shut down, where it is asked to.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Start it also when the secondary replicas of its disks cannot be used.
        ignore_secondaries: bool,
    }
}

opcode! {
    /// Changes an instance (O48). The answer lists the changes as pairs of name and value.
    InstanceSetParams(instance_name) {
        instance_name: InstanceName as Existing,
        /// Carried out in order: an index counts the devices as the earlier changes left them.
        nics: Vec<DeviceChange<NicRequest>>,
        /// In the same way.
        disks: Vec<DeviceChange<DiskValues>>,
        /// The value `default` restores the cluster's.
        beparams: Option<BTreeMap<String, String>> as Typed,
        /// The value `default` restores the cluster's.
        hvparams: Option<BTreeMap<String, String>> as Typed,
        /// Another OS. Nothing is installed.
        os_name: Option<String>,
        /// Accept a variant that this OS does not list.
        force_variant: bool,
        /// The value `default` removes a parameter.
        osparams: Option<BTreeMap<String, String>> as Typed,
        /// The same for those that are never displayed.
        osparams_private: PrivateParams as Private,
        /// Whether the instance must not be started.
        offline: Option<bool>,
        /// Record another primary node for a stopped instance. No data is copied.
        pnode: Option<NodeName> as Existing,
        /// Convert the disks of a stopped instance to this template.
        disk_template: Option<DiskTemplate>,
        /// The secondary node, if that template needs one.
        remote_node: Option<NodeName> as Existing,
        /// For new or converted disks of template `ext`: `provider`, and its parameters.
        ext_params: BTreeMap<String, String>,
        /// Do it even if the node cannot run the changed instance.
        force: bool,
        ignore_ipolicy: bool,
        /// Refuse IP addresses that conflict with other interfaces or with networks.
        conflicts_check: bool = true,
        /// Wait until the replicas of new disks are in sync.
        wait_for_sync: bool = true,
        /// Change the devices, CPUs and memory of the running guest, too.
        hotplug: bool = true,
        /// The memory that the running guest uses from now on, between `minmem` and `maxmem`.
        runtime_mem: Option<MiB>,
        /// Add or remove the interface that leads to the metadata service.
        instance_communication: Option<bool>,
    }
    only {
        file_driver: (),
        file_storage_dir: (),
        iallocator: (),
    }
}

impl InstanceSetParams {
    /// Changes nothing yet.
    #[must_use]
    pub fn new(instance_name: InstanceName) -> Self {
        Self {
            instance_name,
            nics: Vec::new(),
            disks: Vec::new(),
            beparams: None,
            hvparams: None,
            os_name: None,
            force_variant: false,
            osparams: None,
            osparams_private: PrivateParams::default(),
            offline: None,
            pnode: None,
            disk_template: None,
            ext_params: BTreeMap::new(),
            remote_node: None,
            force: false,
            ignore_ipolicy: false,
            conflicts_check: true,
            wait_for_sync: true,
            hotplug: true,
            runtime_mem: None,
            instance_communication: None,
        }
    }

    /// Whether it has only options that say how to change something.
    #[must_use]
    pub fn changes_nothing(&self) -> bool {
        let Self { force, ignore_ipolicy, conflicts_check, wait_for_sync, hotplug, .. } = *self;
        let none = Self::new(self.instance_name.clone());
        *self == Self { force, ignore_ipolicy, conflicts_check, wait_for_sync, hotplug, ..none }
    }
}

opcode! {
    /// Gives a stopped instance another name (O35).
    InstanceRename(instance_name) {
        instance_name: InstanceName as Existing,
        /// No other instance may have it.
        new_name: InstanceName,
        /// Refuse a name that the master cannot resolve.
        name_check: bool,
        /// Also refuse it if a machine answers at its address.
        ip_check: bool,
    }
}

opcode! {
    /// Submits a job that moves an instance to another node group (O50).
    InstanceChangeGroup(instance_name) {
        instance_name: InstanceName as Existing,
        /// `None` is the cluster's default.
        iallocator: Option<String>,
        /// If empty, all other groups.
        target_groups: Vec<GroupName>,
    }
    either {
        early_release: false,
    }
}

opcode! {
    /// Chooses nodes for several new instances together, and submits a job for each (O32).
    InstanceMultiAlloc {
        /// Either all of them name their nodes, or none does.
        instances: Vec<InstanceCreate> as Nested,
        /// `None` is the cluster's default.
        iallocator: Option<String>,
    }
    either {
        opportunistic_locking: false,
    }
}
