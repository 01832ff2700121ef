//! Opcodes on instances.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::declare::opcode;
use super::devices::{DeviceChange, DiskRequest, DiskValues, NicRequest};
use crate::config::{DiskTemplate, SettingChanges};
use crate::names::{GroupName, InstanceName, NodeName};
use crate::params::{
    BackendOverrides, HypervisorKind, MigrationMode, PrivateParams, RawHvParams, SecretParams,
};
use crate::units::{MiB, Millis, Seconds};

/// The default time that a guest may take to shut down.
pub const SHUTDOWN_TIMEOUT: Seconds = Seconds(Millis(120_000));

/// The default time that a helper guest may take to boot, as in Ganeti.
pub const HELPER_STARTUP_TIMEOUT: Seconds = Seconds(Millis(300_000));

/// The default time that a helper guest may take to finish and shut down, as in Ganeti.
pub const HELPER_SHUTDOWN_TIMEOUT: Seconds = Seconds(Millis(7_200_000));

opcode! {
    /// Takes an instance over from Ganeti, or gives it back, without stopping its guest. The result
    /// says why that needs a restart, if it does. Not in Ganeti.
    InstanceHandOver(instance_name) {
        instance_name: InstanceName as Existing,
        /// Whether Ganeti gets the instance.
        to_ganeti: bool = false,
    }
}

opcode! {
    /// Creates an instance.
    InstanceCreate(instance_name) {
        /// Must not be in use.
        instance_name: InstanceName,
        /// The primary node. If unset, an allocator chooses.
        pnode: Option<NodeName> as Existing,
        /// The secondary node, for a mirrored disk template.
        snode: Option<NodeName> as Existing,
        /// The allocator that chooses the nodes if none is named; `None` is the cluster's default.
        iallocator: Option<String>,
        /// The group in which the allocator chooses; `None` is any group.
        group_name: Option<GroupName>,
        /// How the disks are stored.
        disk_template: DiskTemplate,
        /// The disks to create.
        disks: Vec<DiskRequest>,
        /// `None` is the cluster's default.
        hypervisor: Option<HypervisorKind>,
        /// Hypervisor parameters that override the cluster's defaults.
        hvparams: RawHvParams as Typed,
        /// Fills in the kvm parameters that suit this kind of guest. Not in Ganeti.
        profile: Option<crate::params::GuestProfile>,
        /// The first start boots from the CD, and happens even with `no_install`. Not in Ganeti.
        boot_cdrom: bool,
        /// Backend parameters that override the cluster's defaults.
        beparams: BackendOverrides as Typed,
        /// The OS; required unless there is an `os-image`.
        os_type: Option<String>,
        /// Accept a variant that the OS does not list.
        force_variant: bool,
        /// OS parameters. `os-image` is an absolute path on the node, copied onto disk 0.
        osparams: BTreeMap<String, String>,
        /// OS parameters that are never displayed.
        osparams_private: PrivateParams as Private,
        /// OS parameters that are used for this job only.
        osparams_secret: SecretParams as Secret,
        /// Install nothing.
        no_install: bool,
        /// Start the instance afterwards.
        start: bool = true,
        /// The initial tags.
        tags: Vec<String>,
        /// Settings such as `protected`, `notes` and `start_order`. Not in Ganeti.
        settings: Option<SettingChanges> as Typed,
        /// The network interfaces to create.
        nics: Vec<NicRequest>,
        /// Refuse an address that another interface on the same link has.
        conflicts_check: bool = true,
        /// Subdirectory for the disks in the cluster's file storage directory.
        file_storage_dir: Option<String>,
        /// Create the instance even if the instance policy does not allow it.
        ignore_ipolicy: bool,
        /// Refuse a name that the master cannot resolve. Needed for `ip=auto`.
        name_check: bool,
        /// Also refuse the name if a machine answers at its address.
        ip_check: bool,
        /// Wait until the replicas of its disks are in sync.
        wait_for_sync: bool = true,
        /// The source of the content. An import takes unset fields from the export.
        mode: super::CreateMode,
        /// The node that keeps the export; `None` asks all.
        src_node: Option<NodeName> as Existing,
        /// The directory of the export, or the instance of the backup; `None` is the new name.
        src_path: Option<String>,
        /// Remove the export once the instance exists, and before it starts.
        /// A `file` disk on the export's file system needs no copy that way. Gantry only.
        remove_export: bool,
        /// The repository of the backup; `None` is the only one.
        repository: Option<crate::names::RepositoryName>,
        /// The id of the backup; `None` is the latest.
        backup: Option<String>,
        /// `none`, or one of the cluster's compression tools, for the transfer from `src_node`.
        compress: super::Compression,
        /// Do not store parameters of the export that equal the cluster's defaults.
        identify_defaults: bool,
        /// Leave out the interfaces of the export. Not in Ganeti.
        no_nics: bool,
        /// Whether an import or restore keeps the machine's UUID, serial numbers and cloud-init id.
        /// `None` keeps them unless the instance is a copy. Not in Ganeti.
        keep_identity: Option<bool>,
        /// Start the guest of a restore before its disks are copied. Not in Ganeti.
        live: bool,
        /// For mode `remote-import`: the result of `OP_BACKUP_PREPARE`, and its `secret`.
        source_handshake: PrivateParams as Private,
        /// Add an interface that leads to the metadata service.
        instance_communication: bool,
        /// How long a helper guest may take until it asks the metadata service.
        helper_startup_timeout: Seconds = HELPER_STARTUP_TIMEOUT,
        /// How long a helper guest may take to install the OS and shut down.
        helper_shutdown_timeout: Seconds = HELPER_SHUTDOWN_TIMEOUT,
        /// Only reserve the name, the addresses and a place on the nodes.
        forthcoming: bool,
        /// Create the forthcoming instance of this name. It keeps its nodes, disks and interfaces.
        commit: bool,
    }
    only {
        file_driver: "loop",
        source_instance_name: (),
        source_shutdown_timeout: 120,
        source_x509_ca: (),
    }
    either {
        opportunistic_locking: false,
    }
}

opcode! {
    /// Removes an instance with its disks.
    InstanceRemove(instance_name) {
        instance_name: InstanceName as Existing,
        /// How long its guest may take to shut down.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Continue if the guest cannot be stopped or a disk cannot be removed.
        ignore_failures: bool,
        /// Fail if the instance no longer has this serial. Not in Ganeti.
        serial: Option<u64>,
        /// Whether it goes to the bin, if the cluster has one. `None` asks the cluster's setting
        /// for Ganeti's clients. With `ignore_failures` it never does. Not in Ganeti.
        use_bin: Option<bool>,
    }
}

opcode! {
    /// Reinstalls an instance: copies an image to its first disk. It must be stopped.
    InstanceReinstall(instance_name) {
        instance_name: InstanceName as Existing,
        /// The new OS; `None` keeps the current one.
        os_type: Option<String>,
        /// Accept a variant that the OS does not list.
        force_variant: bool,
        /// OS parameters to change; the others stay. `os-image` is an absolute path on the node.
        osparams: BTreeMap<String, String>,
        /// Like `osparams`, for parameters that are never displayed.
        osparams_private: PrivateParams as Private,
        /// OS parameters that are used for this job only.
        osparams_secret: SecretParams as Secret,
        /// Also wipe the disks after the first. Gantry only.
        wipe_all_disks: bool,
    }
}

opcode! {
    /// Grows a disk of an instance.
    InstanceGrowDisk(instance_name) {
        instance_name: InstanceName as Existing,
        /// The index of the disk, from 0.
        disk: u32,
        /// The amount to add, or the new size if `absolute` is set.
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
    /// Stops an instance and starts it on another node.
    InstanceFailover(instance_name) {
        instance_name: InstanceName as Existing,
        /// How long its guest may take to shut down.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Fail over even if the replicas on the other node have missed writes.
        ignore_consistency: bool,
        /// Marks an automatic failover, which is refused if writes might be lost. Gantry only.
        unattended: bool,
        /// The new primary node; only for disks on shared storage.
        target_node: Option<NodeName> as Existing,
        /// The allocator that chooses the node if none is named; `None` is the cluster's default.
        iallocator: Option<String>,
        /// Fail over even if the instance policy does not allow the instance.
        ignore_ipolicy: bool,
    }
    only {
        cleanup: false,
    }
}

opcode! {
    /// Moves a running instance to another node.
    InstanceMigrate(instance_name) {
        instance_name: InstanceName as Existing,
        /// `None` uses the hypervisor parameter `migration_mode`.
        mode: Option<MigrationMode>,
        /// The form of `mode` that old clients use.
        live: Option<bool>,
        /// Clean up after an earlier migration instead.
        cleanup: bool,
        /// The new primary node; only for disks on shared storage.
        target_node: Option<NodeName> as Existing,
        /// The allocator that chooses the node if none is named; `None` is the cluster's default.
        iallocator: Option<String>,
        /// Fail over if the instance cannot be migrated.
        allow_failover: bool,
        /// Refuse a failover if the guest runs, whatever else allows it. Gantry only.
        never_restart: bool,
        /// Migrate even if the instance policy does not allow the instance.
        ignore_ipolicy: bool,
        /// Migrate even between different versions of the hypervisor.
        ignore_hvversions: bool,
        /// Reduce the guest's memory, down to `minmem`, if the new node has too little.
        allow_runtime_changes: bool = true,
    }
}

impl InstanceCreate {
    /// Creates an opcode with all defaults, and without disks, interfaces or an OS.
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
            hvparams: RawHvParams::default(),
            profile: None,
            boot_cdrom: false,
            beparams: BackendOverrides::default(),
            os_type: None,
            force_variant: false,
            osparams: BTreeMap::new(),
            osparams_private: PrivateParams::default(),
            osparams_secret: SecretParams::default(),
            no_install: false,
            start: true,
            tags: Vec::new(),
            settings: None,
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
            remove_export: false,
            repository: None,
            backup: None,
            compress: super::Compression::None,
            identify_defaults: false,
            no_nics: false,
            keep_identity: None,
            live: false,
            source_handshake: PrivateParams::default(),
            instance_communication: false,
            helper_startup_timeout: HELPER_STARTUP_TIMEOUT,
            helper_shutdown_timeout: HELPER_SHUTDOWN_TIMEOUT,
            forthcoming: false,
            commit: false,
        }
    }
}

impl InstanceMigrate {
    /// The mode from `mode`, or else from `live`.
    #[must_use]
    pub fn requested_mode(&self) -> Option<MigrationMode> {
        let by_flag = |live| if live { MigrationMode::Live } else { MigrationMode::NonLive };
        self.mode.or_else(|| self.live.map(by_flag))
    }

    /// A migration with default options.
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
            never_restart: false,
            ignore_ipolicy: false,
            ignore_hvversions: false,
            allow_runtime_changes: true,
        }
    }
}

opcode! {
    /// Starts an instance.
    InstanceStartup(instance_name) {
        instance_name: InstanceName as Existing,
        /// Do not change the configured state.
        no_remember: bool,
        /// Leave the guest stopped at its first instruction.
        startup_paused: bool,
        /// Start the instance even if the secondary replicas of its disks cannot be used.
        force: bool,
        /// If the primary node is offline, only change the configured state.
        ignore_offline_nodes: bool,
        /// Hypervisor parameters for this run only.
        hvparams: RawHvParams as Typed,
        /// Backend parameters for this run only.
        beparams: BackendOverrides as Typed,
        /// Do nothing if the instance is no longer configured to run. Not in Ganeti.
        if_wanted: bool,
    }
    only {
        shutdown_timeout: 120,
    }
}

impl InstanceStartup {
    /// A start with default options.
    #[must_use]
    pub fn new(instance_name: InstanceName) -> Self {
        Self {
            instance_name,
            no_remember: false,
            startup_paused: false,
            force: false,
            ignore_offline_nodes: false,
            hvparams: RawHvParams::default(),
            beparams: BackendOverrides::default(),
            if_wanted: false,
        }
    }
}

opcode! {
    /// Stops an instance.
    InstanceShutdown(instance_name) {
        instance_name: InstanceName as Existing,
        /// How long the guest may take to shut down before it is killed.
        timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Do not change the configured state.
        no_remember: bool,
        /// Proceed even if the instance is marked offline.
        force: bool,
        /// If the primary node is offline, only change the configured state.
        ignore_offline_nodes: bool,
        /// If the instance is suspended, delete its saved memory. Not in Ganeti.
        discard_memory: bool,
    }
    only {
        admin_state_source: "admin",
    }
}

opcode! {
    /// Saves the memory of a guest on its node, and ends the guest. The next start continues it.
    InstanceSuspend(instance_name) {
        instance_name: InstanceName as Existing,
    }
}

/// How to restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RebootType {
    /// The hypervisor resets the guest, without asking it.
    Soft,
    /// The guest shuts down and is started with the current parameters.
    Hard,
    /// Like `Hard`, and the disks are also reactivated.
    Full,
}

impl RebootType {
    pub const ALL: [Self; 3] = [Self::Soft, Self::Hard, Self::Full];

    /// The name of the type in Ganeti.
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
    /// Restarts an instance.
    InstanceReboot(instance_name) {
        instance_name: InstanceName as Existing,
        /// How thoroughly the instance is restarted.
        reboot_type: RebootType,
        /// How long the guest may take to shut down in a hard or full reboot.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Start the instance even if the secondary replicas of its disks cannot be used.
        ignore_secondaries: bool,
    }
}

opcode! {
    /// Changes an instance. The answer lists the changes as pairs of name and value.
    InstanceSetParams(instance_name) {
        instance_name: InstanceName as Existing,
        /// Applied in order: an index refers to the devices as the earlier changes left them.
        nics: Vec<DeviceChange<NicRequest>>,
        /// Applied in order, like `nics`.
        disks: Vec<DeviceChange<DiskValues>>,
        /// The value `default` restores the cluster's value.
        beparams: Option<BTreeMap<String, String>> as Typed,
        /// The value `default` restores the cluster's value.
        hvparams: Option<BTreeMap<String, String>> as Typed,
        /// The new OS. Nothing is installed.
        os_name: Option<String>,
        /// Accept a variant that this OS does not list.
        force_variant: bool,
        /// The value `default` removes a parameter.
        osparams: Option<BTreeMap<String, String>> as Typed,
        /// Like `osparams`, for parameters that are never displayed.
        osparams_private: PrivateParams as Private,
        /// Whether the instance must not be started.
        offline: Option<bool>,
        /// Settings such as `protected` and `notes`; `default` resets one. Not in Ganeti.
        settings: Option<SettingChanges> as Typed,
        /// Give the display of a stopped instance another TCP port.
        new_display_port: bool,
        /// Record another primary node for a stopped instance. No data is copied.
        pnode: Option<NodeName> as Existing,
        /// Convert the disks of a stopped instance to this template.
        disk_template: Option<DiskTemplate>,
        /// The secondary node, if that template needs one.
        remote_node: Option<NodeName> as Existing,
        /// Chooses that node if it is not named; `None` is the cluster's default.
        iallocator: Option<String>,
        /// For a conversion to files: their subdirectory in the cluster's storage directory.
        file_storage_dir: Option<String>,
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
        /// Whether removed disks go to the bin, as for the removal of an instance. Not in Ganeti.
        use_bin: Option<bool>,
    }
    only {
        file_driver: "loop",
    }
}

impl InstanceSetParams {
    /// Creates an opcode that requests no change yet.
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
            settings: None,
            new_display_port: false,
            pnode: None,
            disk_template: None,
            ext_params: BTreeMap::new(),
            remote_node: None,
            iallocator: None,
            file_storage_dir: None,
            force: false,
            ignore_ipolicy: false,
            conflicts_check: true,
            wait_for_sync: true,
            hotplug: true,
            runtime_mem: None,
            instance_communication: None,
            use_bin: None,
        }
    }

    /// Whether the opcode requests no change. Modifiers such as `force` do not count.
    #[must_use]
    pub fn changes_nothing(&self) -> bool {
        let Self { force, ignore_ipolicy, conflicts_check, wait_for_sync, hotplug, .. } = *self;
        let empty = Self { use_bin: self.use_bin, ..Self::new(self.instance_name.clone()) };
        *self == Self { force, ignore_ipolicy, conflicts_check, wait_for_sync, hotplug, ..empty }
    }
}

opcode! {
    /// Renames a stopped instance.
    InstanceRename(instance_name) {
        instance_name: InstanceName as Existing,
        /// Must not be in use.
        new_name: InstanceName,
        /// Refuse a name that the master cannot resolve.
        name_check: bool,
        /// Also refuse the name if a machine answers at its address.
        ip_check: bool,
    }
}

opcode! {
    /// Submits a job that moves an instance to another node group.
    InstanceChangeGroup(instance_name) {
        instance_name: InstanceName as Existing,
        /// `None` is the cluster's default.
        iallocator: Option<String>,
        /// If empty, all other groups.
        target_groups: Vec<GroupName>,
        /// Remove old replicas before their copies are complete.
        early_release: bool,
    }
}

opcode! {
    /// Chooses nodes for several new instances together, and submits a job for each.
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
