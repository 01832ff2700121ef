//! Writes Ganeti's `ssconf_*` files, from which scripts on a node read the configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gantry_model::params::HypervisorKind;
use gantry_model::query::Resource;
use serde_json::Value;

use super::{Configuration, query_rows};
use crate::response::{ApiError, ApiResult};
use crate::tables::{items, text};
use crate::{Gateway, GatewayError, files};

/// The interval between polls for changes. Each poll is a small query from every node to the
/// master. A higher value delays updates.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay between polls is this multiple of the last poll's duration, which limits the load
/// while jobs keep changing the configuration.
const DELAY_FACTOR: u32 = 100;

/// Scripts written for Ganeti expect a change in the files within five seconds.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(3);

type Files = BTreeMap<String, Vec<String>>;

/// Formats a value as Python does, except that null becomes an empty string.
fn format_value(value: &Value) -> String {
    match value {
        Value::Bool(flag) => (if *flag { "True" } else { "False" }).to_owned(),
        Value::Null => String::new(),
        other => text(other),
    }
}

fn render_files(configuration: &Configuration, instances: &[Value], networks: &[Value]) -> Files {
    let Configuration { info, cluster, nodes } = configuration;
    let scalar = |key: &str| vec![format_value(&cluster[key])];
    let list = |key: &str| items(&cluster[key]).iter().map(format_value).collect();
    let nodes_where = |flag: &str, value: bool, key: &str| {
        nodes
            .iter()
            .filter(|node| node[flag] == value)
            .map(|node| format_value(&node[key]))
            .collect()
    };
    let pairs = |objects: &[Value], [first, separator, second]: [&str; 3]| {
        objects
            .iter()
            .map(|object| {
                [format_value(&object[first]), format_value(&object[second])].join(separator)
            })
            .collect()
    };
    let names =
        |objects: &[Value]| objects.iter().map(|object| format_value(&object["name"])).collect();
    let range = |(first, last): &(u32, u32)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    let family = if cluster["primary_ip_version"] == 6 { "10" } else { "2" };
    let entries: [(&str, Vec<String>); 21] = [
        ("cluster_name", scalar("name")),
        ("cluster_tags", list("tags")),
        ("master_candidates", nodes_where("master_candidate", true, "name")),
        ("master_candidates_ips", nodes_where("master_candidate", true, "pip")),
        // Only Ganeti's node daemon reads the digests.
        ("master_candidates_certs", Vec::new()),
        ("master_node", scalar("master")),
        ("node_list", names(nodes)),
        ("node_primary_ips", pairs(nodes, ["name", " ", "pip"])),
        ("node_secondary_ips", pairs(nodes, ["name", " ", "sip"])),
        ("node_vm_capable", pairs(nodes, ["name", "=", "vm_capable"])),
        ("offline_nodes", nodes_where("offline", true, "name")),
        ("online_nodes", nodes_where("offline", false, "name")),
        ("primary_ip_family", vec![family.to_owned()]),
        ("instance_list", names(instances)),
        ("release_version", scalar("software_version")),
        ("hypervisor_list", list("enabled_hypervisors")),
        ("uid_pool", info.cluster.settings.uid_pool.iter().map(range).collect()),
        (
            "nodegroups",
            info.groups.iter().map(|group| format!("{} {}", group.uuid, group.name)).collect(),
        ),
        ("networks", pairs(networks, ["uuid", " ", "name"])),
        ("ssh_ports", pairs(nodes, ["name", "=", "ndp/ssh_port"])),
        ("enabled_user_shutdown", scalar("enabled_user_shutdown")),
    ];
    let same_as_key = "file_storage_dir shared_file_storage_dir gluster_storage_dir master_ip \
        master_netdev master_netmask maintain_node_health";
    let hvparams_file = |kind: HypervisorKind| {
        let values = info.cluster.hvparams.values(kind).into_iter();
        let lines = values.map(|(name, value)| format!("{name}={}", value.to_text()));
        (format!("hvparams_{kind}"), lines.collect())
    };
    let named = entries.into_iter().chain(same_as_key.split(' ').map(|key| (key, scalar(key))));
    let named = named.map(|(name, lines)| (name.to_owned(), lines));
    named.chain(HypervisorKind::ALL.map(hvparams_file)).collect()
}

async fn read(gateway: &Gateway) -> ApiResult<Files> {
    let configuration = Configuration::get_cached(gateway).await?;
    let client = &gateway.client;
    let instances = query_rows(client, Resource::Instance, "name", None).await?;
    let networks = query_rows(client, Resource::Network, "name uuid", None).await?;
    Ok(render_files(&configuration, &instances, &networks))
}

/// Rewrites each file whose content differs, whether the cluster or the file has changed.
async fn write(directory: PathBuf, files: Arc<Files>) -> std::io::Result<()> {
    let write_all = move || {
        files.iter().try_for_each(|(name, lines)| {
            let path = directory.join(format!("ssconf_{name}"));
            let lines = lines.iter().filter(|line| !line.is_empty());
            let content: String = lines.map(|line| format!("{line}\n")).collect();
            if std::fs::read(&path).is_ok_and(|old| old == content.as_bytes()) {
                Ok(())
            } else {
                files::replace(&path, content.as_bytes(), 0o444)
            }
        })
    };
    tokio::task::spawn_blocking(write_all).await?
}

/// Writes the files and returns the future that keeps them up to date.
pub(crate) async fn start(
    gateway: &Arc<Gateway>,
    directory: &Path,
) -> Result<impl Future<Output = ()> + use<>, GatewayError> {
    if directory.join("config.data").exists() {
        let text =
            format!("{} belongs to a Ganeti cluster, whose files must stay", directory.display());
        return Err(GatewayError::Input(text));
    }
    files::make_directory(directory, 0o755)?;
    let mut stamp = gateway.client.query_change_stamp().await?;
    let mut files = Arc::new(read(gateway).await.map_err(|error| GatewayError::Input(error.text))?);
    write(directory.to_owned(), files.clone()).await.map_err(GatewayError::file(directory))?;
    let gateway = Arc::clone(gateway);
    let directory = directory.to_owned();
    let mut delay = POLL_INTERVAL;
    Ok(async move {
        loop {
            tokio::time::sleep(delay).await;
            let started = tokio::time::Instant::now();
            let update = async {
                let current = gateway.client.query_change_stamp().await?;
                if current.revision != stamp.revision {
                    files = Arc::new(read(&gateway).await?);
                    stamp = current;
                }
                write(directory.clone(), files.clone()).await.map_err(ApiError::internal)
            };
            if let Err(error) = update.await {
                tracing::warn!(reason = error.text, "the ssconf files may be out of date");
            }
            delay = (started.elapsed() * DELAY_FACTOR).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX);
        }
    })
}
