//! Decides what `gantry teardown` removes. Whatever may be more than a trial stays.

use std::path::{Path, PathBuf};

use gantry_client::{ATTEMPT_TIMEOUT, Client, View};
use gantry_framework::error::CommandError;
use gantry_model::config::Cluster;
use gantry_model::config::bin::BinEntry;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::messages::{QueryAccounts, QueryRepositories, cluster_path};
use gantry_model::names::{ImageName, InstanceName, NetworkName, NodeName, ProjectName};
use gantry_model::opcodes::{ImageRemove, InstanceRemove, NetworkRemove, OpRequest};
use gantry_model::query::Resource;
use gantry_model::search_paths::export_dir;
use gantry_model::units::{Millis, Seconds};
use serde::Deserialize;

use super::NetworkView;
use super::record::Launches;

#[derive(Deserialize, PartialEq)]
pub(super) struct InstanceView {
    pub(super) name: InstanceName,
    uuid: InstanceUuid,
    serial_no: u64,
    os: String,
    tags: Vec<String>,
    #[serde(rename = "disk.uuids")]
    disks: Vec<DiskUuid>,
    snapshots: Vec<String>,
    project: Option<ProjectName>,
    protected: bool,
}

impl View for InstanceView {
    const RESOURCE: Resource = Resource::Instance;
}

impl InstanceView {
    fn is_as_launched(&self, launches: &Launches) -> bool {
        launches.has_made(&self.name, &self.tags)
            && self.disks.len() == 1
            && self.project.is_none()
            && !self.protected
    }
}

#[derive(Deserialize)]
struct NodeView {
    name: NodeName,
}

impl View for NodeView {
    const RESOURCE: Resource = Resource::Node;
}

/// What is removed.
#[derive(Default, PartialEq)]
pub(super) struct Plan {
    pub(super) instances: Vec<InstanceView>,
    pub(super) images: Vec<ImageName>,
    pub(super) networks: Vec<NetworkName>,
    /// Only purged if nothing else keeps the cluster.
    pub(super) bin: Vec<BinEntry>,
    /// What the cluster has that `launch` has not made, or that something else uses.
    pub(super) others: Vec<String>,
}

impl Plan {
    pub(super) async fn make(
        client: &Client,
        launches: &Launches,
        state_dir: &Path,
        is_own_cluster: bool,
    ) -> Result<Self, CommandError> {
        let cluster = client.query_cluster().await?.cluster;
        let query = QueryAccounts { known: None };
        let accounts = client.ask(&cluster_path(), &query, ATTEMPT_TIMEOUT).await??;
        let accounts = accounts.unwrap_or_default();
        let projects = || accounts.projects.values();
        let instances = client.list::<InstanceView>(&[]).await?.into_iter();
        let (instances, kept): (Vec<_>, Vec<_>) =
            instances.partition(|instance| instance.is_as_launched(launches));
        let others = kept.iter().map(|instance| format!("instance {}", instance.name)).collect();
        let mut plan = Self { instances, others, ..Self::default() };

        for image in &cluster.images {
            let os = image.os_name();
            let is_used = kept.iter().any(|instance| Some(&instance.os) == os.as_ref())
                || projects().any(|project| project.images.contains(&image.name));
            if launches.images.contains(&image.uuid) && !is_used {
                plan.images.push(image.name.clone());
            } else {
                plan.others.push(format!("image {}", image.name));
            }
        }
        for network in client.list::<NetworkView>(&[]).await? {
            let is_used = kept.iter().any(|instance| network.inst_list.contains(&instance.name))
                || projects().any(|project| project.networks.contains(&network.name));
            if launches.networks.contains(&network.uuid) && !is_used {
                plan.networks.push(network.name);
            } else {
                plan.others.push(format!("network {}", network.name));
            }
        }
        let nodes = client.list::<NodeView>(&[]).await?;
        if nodes.len() > 1 {
            plan.others.extend(nodes.iter().map(|node| format!("node {}", node.name)));
        }
        let repositories =
            client.ask(&cluster_path(), &QueryRepositories {}, ATTEMPT_TIMEOUT).await??;
        let kinds = [
            ("backup repositories", !repositories.is_empty()),
            ("users or projects", !accounts.users.is_empty() || !accounts.projects.is_empty()),
            ("rule sets", !cluster.rule_sets.is_empty()),
            ("exports", !list_files(&export_dir(state_dir)).is_empty()),
        ];
        plan.others
            .extend(kinds.iter().filter(|(_, exist)| *exist).map(|(kind, _)| (*kind).into()));
        if plan.others.is_empty() {
            if is_own_cluster {
                plan.bin = client.query_bin().await?;
            }
            if let Some(file) = plan.find_other_file(&cluster) {
                plan.others.push(file.display().to_string());
                plan.bin.clear();
            }
        }
        Ok(plan)
    }

    /// A file among the disks that belongs to none of the instances.
    fn find_other_file(&self, cluster: &Cluster) -> Option<PathBuf> {
        let disks = self.instances.iter().flat_map(|instance| &instance.disks);
        let disks = disks.chain(self.bin.iter().flat_map(|entry| &entry.disks));
        let disks: Vec<String> = disks.map(ToString::to_string).collect();
        let dirs = [&cluster.file_storage_dir, &cluster.shared_file_storage_dir];
        let mut files = dirs.into_iter().flat_map(|dir| list_files(Path::new(dir)));
        files.find(|file| disks.iter().all(|disk| !file.to_string_lossy().contains(disk)))
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let instances = self.instances.iter().map(|InstanceView { name, snapshots, .. }| {
            if snapshots.is_empty() {
                format!("instance {name}, with its disk")
            } else {
                format!("instance {name}, with its disk and the snapshots {}", snapshots.join(", "))
            }
        });
        let images = self.images.iter().map(|name| format!("image {name}"));
        let networks = self.networks.iter().map(|name| format!("network {name}"));
        let bin = self
            .bin
            .iter()
            .map(|entry| format!("{}, from the bin", crate::recycle_bin::describe(entry)));
        instances.chain(bin).chain(images).chain(networks).collect()
    }

    /// An instance is only removed if it has not changed since the plan was made.
    pub(super) fn opcodes(&self) -> Result<Vec<OpRequest>, CommandError> {
        let mut ops = Vec::new();
        for instance in &self.instances {
            let by_uuid = InstanceName::new(&instance.uuid.to_string());
            let remove = InstanceRemove {
                instance_name: by_uuid.map_err(CommandError::failure)?,
                // Its disk is about to be deleted, so the guest need not shut down.
                shutdown_timeout: Seconds(Millis(0)),
                ignore_failures: false,
                serial: Some(instance.serial_no),
                use_bin: Some(false),
            };
            ops.push(remove.into());
        }
        ops.extend(self.bin.iter().map(|entry| entry.purge(false)));
        ops.extend(self.images.iter().map(|name| ImageRemove { image_name: name.clone() }.into()));
        ops.extend(
            self.networks.iter().map(|name| NetworkRemove { network_name: name.clone() }.into()),
        );
        Ok(ops)
    }
}

/// Everything below a directory that is not a directory itself.
fn list_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in dir.read_dir().into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.extend(list_files(&entry.path()));
        } else {
            files.push(entry.path());
        }
    }
    files.sort();
    files
}
