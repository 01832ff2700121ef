//! Opcodes on the cluster.

use std::collections::BTreeMap;

use super::declare::opcode;
use crate::config::os::ListChange;
use crate::config::{
    DiskTemplate, JobPlacement, MacPrefix, MasterIpChoice, NicOverrides, PolicyChange, States,
};
use crate::names::ClusterName;
use crate::params::{BackendOverrides, DefaultsChange, HypervisorKind};

opcode! {
    /// Ends the cluster: refused while it has instances or other nodes than the master (O2, C7).
    #[derive(Default)]
    ClusterDestroy {}
}

opcode! {
    /// Replaces the certificates of nodes and, if wanted, the authority that signs them (O16,
    /// C27). Nodes that are off renew by themselves when they come back.
    #[derive(Default)]
    ClusterRenewCrypto {
        /// New keys and certificates for all nodes, the operator and the reader.
        node_certificates: bool,
        /// A new authority, which takes new certificates for all. Ganeti makes its cluster
        /// certificate outside of the opcode, with the daemons stopped; here nothing is stopped.
        cluster_certificate: bool,
        /// Refused: there are no ssh keys.
        renew_ssh_keys: bool,
        /// Refused: there are no ssh keys.
        ssh_key_type: Option<String>,
        /// Refused: there are no ssh keys.
        ssh_key_bits: Option<u32>,
        /// More lines in the job's log.
        verbose: bool,
        /// Taken and without effect: what it does is in the journal of the job.
        debug: bool,
    }
}

opcode! {
    /// Changes what the cluster is set to (O12, C12). Only what is listed here can be changed yet;
    /// a document with another of Ganeti's fields is refused.
    #[derive(Default)]
    ClusterSetParams {
        /// How many nodes should hold the log; from 1 on. A larger pool is filled at once, a
        /// smaller one is left as it is.
        candidate_pool_size: Option<u32>,
        /// How many jobs may run at the same time; from 1 on. Those that run already go on.
        max_running_jobs: Option<u32>,
        /// Most unfinished jobs of a user without the right `write`. Gantry only.
        max_jobs_per_user: Option<u32>,
        /// Kept and shown without effect: every job that runs is followed.
        max_tracked_jobs: Option<u32>,
        /// Whether instances leave a machine by themselves that is proven dead. Not in Ganeti.
        auto_failover: Option<bool>,
        /// Another interface for the address of the master, which moves there (P63).
        master_netdev: Option<String>,
        /// Another length of its prefix.
        master_netmask: Option<u8>,
        /// Whether a script of the operator sets it up.
        use_external_mip_script: Option<bool>,
        /// Another address of the master, or none. Ganeti has one from the name of the cluster, and
        /// changes it by renaming.
        master_ip: Option<MasterIpChoice>,
        /// Who carries jobs out. Not in Ganeti.
        job_placement: Option<JobPlacement>,
        /// Another allocator where none is named; an empty name is the one that is built in (X150).
        default_iallocator: Option<String>,
        /// Its parameters. They replace all existing ones.
        default_iallocator_params: Option<BTreeMap<String, String>>,
        /// Other defaults of hypervisor parameters. Guests have them from their next start on.
        hvparams: Option<DefaultsChange>,
        /// Other defaults of backend parameters.
        beparams: Option<BackendOverrides>,
        /// Other defaults of interfaces.
        nicparams: Option<NicOverrides>,
        /// What else instances may be like.
        ipolicy: Option<PolicyChange>,
        /// The first is the default. One that an instance uses cannot be left out.
        enabled_hypervisors: Option<Vec<HypervisorKind>>,
        /// In the same way.
        enabled_disk_templates: Option<Vec<DiskTemplate>>,
        /// The volume group of new disks; empty is none.
        vg_name: Option<String>,
        mac_prefix: Option<MacPrefix>,
        /// The value `default` restores Ganeti's.
        ndparams: Option<BTreeMap<String, String>> as Typed,
        /// By disk template, in the same way.
        diskparams: Option<BTreeMap<String, BTreeMap<String, String>>> as Typed,
        hv_state: Option<States>,
        disk_state: Option<States>,
        /// Replaces the user ids for guests: ranges that include both ends.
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
        /// Empty is none.
        drbd_helper: Option<String>,
        /// For new disks; each node must list it in its `file-storage-paths`.
        file_storage_dir: Option<String>,
        /// In the same way. It must contain the cluster's marker.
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
        /// In the same way, those that new instances must not have.
        blacklisted_os: Option<Vec<(ListChange, String)>>,
        /// Defaults of OS parameters, by OS or variant. The value `default` removes one.
        osparams: Option<BTreeMap<String, BTreeMap<String, String>>>,
        /// The same for private ones.
        osparams_private_cluster: Option<BTreeMap<String, crate::params::PrivateParams>> as Private,
        /// Defaults of hypervisor parameters, by OS and hypervisor; `default` removes one.
        os_hvp: Option<BTreeMap<String, BTreeMap<String, BTreeMap<String, String>>>> as Typed,
    }
    either {
        force: false,
    }
}

opcode! {
    /// Gives the cluster another name (O11).
    ClusterRename(name) {
        name: ClusterName,
    }
}

opcode! {
    /// Runs the `config-update` hooks (O13). The log already keeps all copies of the
    /// configuration up to date.
    #[derive(Default)]
    ClusterRedistConf {}
}

impl ClusterSetParams {
    /// Whether it changes something of the address of the master.
    #[must_use]
    pub fn changes_master_ip(&self) -> bool {
        self.master_netdev.is_some()
            || self.master_netmask.is_some()
            || self.use_external_mip_script.is_some()
            || self.master_ip.is_some()
    }
}

opcode! {
    /// The master gets its address, also where somebody has taken it down (O14, C29).
    #[derive(Default)]
    ClusterActivateMasterIp {}
}

opcode! {
    /// The address of the master is taken down, until it is activated or another node leads (O15,
    /// C30).
    #[derive(Default)]
    ClusterDeactivateMasterIp {}
}

opcode! {
    /// Lists the OS definitions of all nodes (O57). Those that are invalid, hidden or blacklisted
    /// are left out, unless the field that says so is asked for.
    OsDiagnose {
        /// Columns of the answer: name, valid, hidden, blacklisted, variants, api_versions,
        /// parameters, node_status, os_hvp, osparams, trusted.
        output_fields: Vec<String>,
        /// Which definitions; none are all.
        names: Vec<String>,
    }
}
