//! Opcodes on the cluster.

use std::collections::BTreeMap;

use super::declare::opcode;
use crate::config::os::ListChange;
use crate::config::{
    DiskTemplate, JobPlacement, MacPrefix, MasterIpChoice, NicOverrides, PolicyChange,
    ResourceStates,
};
use crate::names::ClusterName;
use crate::params::{BackendOverrides, DefaultsChange, HypervisorKind};
use crate::units::Seconds;

opcode! {
    /// Destroys the cluster. Refused while it has instances, or nodes other than the master.
    #[derive(Default)]
    ClusterDestroy {}
}

opcode! {
    /// Replaces the certificates of nodes and, optionally, the CA that signs them. Nodes that are
    /// off renew automatically when they come back.
    #[derive(Default)]
    ClusterRenewCrypto {
        /// New keys and certificates for all nodes, the operator and the reader.
        node_certificates: bool,
        /// A new CA, which implies new certificates for everyone. Unlike in Ganeti, no daemon is
        /// stopped for this.
        cluster_certificate: bool,
        /// Refused: there are no ssh keys.
        renew_ssh_keys: bool,
        /// Refused: there are no ssh keys.
        ssh_key_type: Option<String>,
        /// Refused: there are no ssh keys.
        ssh_key_bits: Option<u32>,
        /// More lines in the job's log.
        verbose: bool,
        /// Accepted and ignored. The job's journal records every step.
        debug: bool,
    }
}

opcode! {
    /// Changes the cluster's settings. Ganeti's fields that are not listed here are refused.
    #[derive(Default)]
    ClusterSetParams {
        /// The number of master candidates, at least 1. A pool that is too small is filled at once;
        /// surplus candidates are not demoted.
        candidate_pool_size: Option<u32>,
        /// How many jobs may run at the same time, at least 1. Running jobs are not affected.
        max_running_jobs: Option<u32>,
        /// Maximum number of unfinished jobs of a user without the `write` permission. Gantry only.
        max_jobs_per_user: Option<u32>,
        /// Stored and shown, but ignored: every running job is tracked.
        max_tracked_jobs: Option<u32>,
        /// Whether instances fail over automatically from a node that is proven dead. Gantry only.
        auto_failover: Option<bool>,
        /// When the node groups are balanced: a cron expression, times of day, or `none`. Gantry
        /// only.
        balance_schedule: Option<String>,
        /// The time zone of that schedule, such as `Europe/Berlin`. Gantry only.
        balance_time_zone: Option<String>,
        /// How long the bin keeps deleted instances and disks; 0 deletes them at once. Gantry only.
        bin_time: Option<Seconds>,
        /// Whether Ganeti's commands and version 2 of the API use the bin. Gantry only.
        bin_for_ganeti: Option<bool>,
        /// The interface for the master IP. The address moves there.
        master_netdev: Option<String>,
        /// The prefix length of the master IP.
        master_netmask: Option<u8>,
        /// Whether an operator's script configures the master IP.
        use_external_mip_script: Option<bool>,
        /// The master IP, or none. Ganeti instead resolves the cluster name, and changes the
        /// address by renaming the cluster.
        master_ip: Option<MasterIpChoice>,
        /// Which nodes run jobs. Not in Ganeti.
        job_placement: Option<JobPlacement>,
        /// The allocator to use if an opcode names none. Empty selects the built-in one.
        default_iallocator: Option<String>,
        /// The allocator's parameters. They replace all existing ones.
        default_iallocator_params: Option<BTreeMap<String, String>>,
        /// Changes to the default hypervisor parameters. Guests get them at their next start.
        hvparams: Option<DefaultsChange>,
        /// Changes to the default backend parameters.
        beparams: Option<BackendOverrides>,
        /// Changes to the default NIC parameters.
        nicparams: Option<NicOverrides>,
        /// Changes to the instance policy.
        ipolicy: Option<PolicyChange>,
        /// The first is the default. One that an instance uses cannot be left out.
        enabled_hypervisors: Option<Vec<HypervisorKind>>,
        /// The first is the default. One that an instance uses cannot be left out.
        enabled_disk_templates: Option<Vec<DiskTemplate>>,
        /// The volume group of new disks; empty is none.
        vg_name: Option<String>,
        mac_prefix: Option<MacPrefix>,
        /// The value `default` restores Ganeti's default.
        ndparams: Option<BTreeMap<String, String>> as Typed,
        /// By disk template. The value `default` restores Ganeti's default.
        diskparams: Option<BTreeMap<String, BTreeMap<String, String>>> as Typed,
        hv_state: Option<ResourceStates>,
        disk_state: Option<ResourceStates>,
        /// Replaces the inclusive ranges of user IDs for guests.
        uid_pool: Option<Vec<(u32, u32)>>,
        add_uids: Option<Vec<(u32, u32)>>,
        remove_uids: Option<Vec<(u32, u32)>>,
        maintain_node_health: Option<bool>,
        prealloc_wipe_disks: Option<bool>,
        enabled_user_shutdown: Option<bool>,
        modify_etc_hosts: Option<bool>,
        /// Switches collectors of the monitoring agent on or off, by name.
        enabled_data_collectors: Option<BTreeMap<String, bool>>,
        /// Microseconds between their measurements, by name: whole seconds from 1 to 3,600.
        data_collector_interval: Option<BTreeMap<String, u64>>,
        /// DRBD's usermode helper; empty is none.
        drbd_helper: Option<String>,
        /// For new disks; each node must list it in its `file-storage-paths`.
        file_storage_dir: Option<String>,
        /// Like `file_storage_dir`. The directory must contain the cluster's marker.
        shared_file_storage_dir: Option<String>,
        gluster_storage_dir: Option<String>,
        install_image: Option<String>,
        /// The network of the metadata service; it is created and connected. Empty is none.
        instance_communication_network: Option<String>,
        zeroing_image: Option<String>,
        compression_tools: Option<Vec<String>>,
        /// Logical volumes that `verify` accepts: regular expressions for the whole `group/name`.
        reserved_lvs: Option<Vec<String>>,
        /// Operating systems that `gnt-os list` leaves out from now on, or shows again.
        hidden_os: Option<Vec<(ListChange, String)>>,
        /// Operating systems that are added to or removed from the blacklist for new instances.
        blacklisted_os: Option<Vec<(ListChange, String)>>,
        /// Defaults of OS parameters, by OS or variant. The value `default` removes one.
        osparams: Option<BTreeMap<String, BTreeMap<String, String>>>,
        /// Like `osparams`, for private parameters.
        osparams_private_cluster: Option<BTreeMap<String, crate::params::PrivateParams>> as Private,
        /// Defaults of hypervisor parameters, by OS and hypervisor; `default` removes one.
        os_hvp: Option<BTreeMap<String, BTreeMap<String, BTreeMap<String, String>>>> as Typed,
    }
    either {
        force: false,
    }
}

opcode! {
    /// Renames the cluster.
    ClusterRename(name) {
        name: ClusterName,
    }
}

opcode! {
    /// Runs the `config-update` hooks. The log already keeps all copies of the
    /// configuration up to date.
    #[derive(Default)]
    ClusterRedistConf {}
}

impl ClusterSetParams {
    /// Whether the opcode changes any setting of the master IP.
    #[must_use]
    pub fn changes_master_ip(&self) -> bool {
        self.master_netdev.is_some()
            || self.master_netmask.is_some()
            || self.use_external_mip_script.is_some()
            || self.master_ip.is_some()
    }
}

opcode! {
    /// Brings the master IP up, even if it was deactivated.
    #[derive(Default)]
    ClusterActivateMasterIp {}
}

opcode! {
    /// Takes the master IP down until it is activated or another node becomes the master.
    #[derive(Default)]
    ClusterDeactivateMasterIp {}
}

opcode! {
    /// Lists the OS definitions of all nodes. Invalid, hidden and blacklisted ones are left out
    /// unless the corresponding field is requested.
    OsDiagnose {
        /// Columns of the answer: name, valid, hidden, blacklisted, variants, api_versions,
        /// parameters, node_status, os_hvp, osparams, trusted.
        output_fields: Vec<String>,
        /// The definitions to list. If empty, all.
        names: Vec<String>,
    }
}
