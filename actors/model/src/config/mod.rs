//! The objects of the cluster configuration.

mod addresses;
pub mod adoption;
pub mod async_replica;
pub mod backups;
pub mod bin;
pub mod change_tracking;
pub mod cloud_init;
mod cluster;
mod defaults;
pub mod description;
mod disk;
pub mod disks;
pub mod drills;
pub mod exports;
pub mod firewall;
mod group;
pub mod images;
mod instance;
mod instance_settings;
pub mod job_filters;
pub mod machine;
mod master_ip;
pub mod metadata;
mod network;
mod network_options;
mod nic;
mod nic_mode;
mod node;
mod node_change;
mod node_params;
pub mod os;
pub mod pci;
mod policy;
mod policy_violation;
pub mod private_network;
pub mod qualification;
mod rate_limits;
pub mod replicas;
pub mod repository_key;
pub mod reserves;
pub mod running;
mod saved_memory;
mod settings;
mod snapshot;
mod transfers;
pub mod trust;

pub use addresses::{Address, AddressError, AddressRange, AddressSet, Subnet};
pub use cluster::{Cluster, JoinTokenRecord, Successor, TOKEN_VALIDITY_MAX};
pub use defaults::Defaults;
pub use disk::{
    DISKS_MAX, DetachedDisk, Disk, DiskDamage, DiskMode, FIRMWARE_DISK_SIZE,
    FIRMWARE_DISK_SIZE_MAX, FirmwareDisk, Growth, MirrorRole, MirrorState, Replica, ReplicaProblem,
    Volume,
};
pub use group::{AllocPolicy, GroupPolicyChange, GroupSettings, NodeGroup, OrDefault};
pub use instance::{AdminState, Forthcoming, GuestSpec, Instance, OpenMigration};
pub use instance_settings::{
    Affinity, AllowedValues, InstanceSettings, SettingChanges, SettingError, SnapshotPolicy,
    StartOrder, is_reserved_word,
};
pub use master_ip::{InvalidMasterIp, MasterIp, MasterIpChoice, MasterIpError, MasterIpSettings};
pub use network::{MacPrefix, Network, NetworkError, OrNone, RANGES_MAX};
pub use network_options::{NetworkOptions, ROUTED_GATEWAY, ROUTED_GATEWAY6};
pub use nic::{MacAddress, NICS_MAX, Nic, NicError, NicOverrides, NicParams, VLAN_MAX, Vlans};
pub use nic_mode::{LinkKind, ModeFeatures, NicMode, PacketFilter};
pub use node::{
    JoinOptions, JoinOptionsError, Node, ResourceStates, change_own_parameters, check_states,
    host_of,
};
pub use node_change::{NodeChange, NodeRole};
pub use node_params::{CLUSTER_NODE_PARAMETERS, GroupOnlyError, NodeOverrides, NodeParams};
pub use policy::{
    InstancePolicy, InstanceResources, InstanceSpec, InvalidRatio, PolicyChange, PolicyError,
    Ratio, SPEC_NAMES, SpecBounds,
};
pub use policy_violation::PolicyViolation;
pub use rate_limits::RateLimits;
pub use saved_memory::{MemoryId, Suspension};
pub use settings::{
    COLLECTORS, COMPRESSION_TOOLS, ClusterSettings, Collector, DISK_STATE_KEYS, HV_STATE_KEYS,
    JobPlacement, WatcherPause,
};
pub use snapshot::{
    CaptureMode, InvalidSnapshotName, SNAPSHOTS_MAX, Snapshot, SnapshotState, check_snapshot_name,
};
pub use transfers::{BulkAddress, StreamCount};

pub use crate::config::disks::{DISK_PARAMETERS, DiskLocation, DiskTemplate};
