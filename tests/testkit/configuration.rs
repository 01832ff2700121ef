//! The initial configuration of a simulated cluster.

use gantry_engine::state::{InitCluster, STATE_LEVEL};
use gantry_model::config::{Cluster, ClusterSettings, DiskTemplate, Node, NodeGroup};
use gantry_model::ids::{ClusterUuid, GroupUuid, NodeUuid};
use gantry_model::names::{ClusterName, GroupName, NodeName};
use gantry_model::params::HypervisorKind;
use gantry_model::units::Timestamp;
use gantry_sim::{SimFiles, derive_uuid};

/// The first entry of the log: one group, one node, fake hypervisor and storage.
pub(crate) fn first_entry(
    seed: u64,
    node: NodeUuid,
    name: NodeName,
    address: String,
    now: Timestamp,
) -> InitCluster {
    let group = NodeGroup::new(
        GroupUuid(derive_uuid(seed, "group", 1)),
        GroupName::new("default").expect("a valid name"),
        now,
    );
    let node = Node { master_candidate: true, ..Node::new(node, name, address, group.uuid, now) };
    InitCluster { cluster: cluster(seed, now), group, node, level: STATE_LEVEL }
}

/// Enables the templates that store their disks in `files`, instead of the fake ones.
pub(crate) fn use_files(cluster: &mut Cluster, files: &SimFiles) {
    cluster.enabled_disk_templates = vec![DiskTemplate::File, DiskTemplate::SharedFile];
    cluster.file_storage_dir = files.local_disks().display().to_string();
    cluster.shared_file_storage_dir = files.shared_disks().display().to_string();
}

fn cluster(seed: u64, now: Timestamp) -> Cluster {
    Cluster {
        enabled_hypervisors: vec![HypervisorKind::Fake],
        enabled_disk_templates: vec![
            DiskTemplate::Fake,
            DiskTemplate::FakeMirrored,
            DiskTemplate::Diskless,
        ],
        file_storage_dir: "/srv/gantry".into(),
        settings: ClusterSettings { user_shutdown: true, ..ClusterSettings::default() },
        ..Cluster::new(
            ClusterUuid(derive_uuid(seed, "cluster", 1)),
            ClusterName::new("simulated.example").expect("a valid name"),
            now,
        )
    }
}
