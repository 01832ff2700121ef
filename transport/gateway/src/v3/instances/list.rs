//! Lists instances from the gateway's copy of their table.

use std::cmp::Ordering;
use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_model::messages::{InstanceDetails, os_label};
use gantry_model::names::ProjectName;
use gantry_model::query::{InstanceStatus, Resource, Table};
use serde::Deserialize;
use uuid::Uuid;

use crate::auth::rights::{Right, Subject};
use crate::call::Call;
use crate::instance_table::{Row, sort_key};
use crate::response::{ApiError, ApiResult};
use crate::v3::content::Json;
use crate::v3::usage::{Load, Loads, latest_loads};
use crate::v3::views;

/// Limit for the words in a search. Each is compared with every instance.
const SEARCH_WORDS_MAX: usize = 8;

#[derive(Deserialize)]
struct Columns {
    name: String,
    uuid: Uuid,
    status: Option<InstanceStatus>,
    project: Option<ProjectName>,
    pnode: String,
    snodes: Vec<String>,
    #[serde(rename = "pnode.group")]
    group: String,
    os: Option<String>,
    #[serde(rename = "be/vcpus")]
    vcpus: u32,
    #[serde(rename = "be/maxmem")]
    memory_mib: u64,
    #[serde(rename = "disk.sizes")]
    disk_sizes: Vec<u64>,
    #[serde(rename = "nic.ips")]
    ips: Vec<Option<String>>,
    #[serde(rename = "nic.ip6s")]
    ip6s: Vec<Option<String>>,
    #[serde(rename = "nic.macs")]
    macs: Vec<String>,
    tags: Vec<String>,
    needs_restart: Option<bool>,
}

impl View for Columns {
    const RESOURCE: Resource = Resource::Instance;
}

pub(crate) struct ListedInstance {
    subject: Subject,
    columns: Columns,
}

impl Row for ListedInstance {
    fn fields() -> Vec<&'static str> {
        Columns::fields().to_vec()
    }

    fn parse(table: Table) -> ApiResult<Vec<Self>> {
        Ok(Columns::from_table(&table)?.into_iter().map(Self::new).collect())
    }

    fn subject(&self) -> &Subject {
        &self.subject
    }
}

impl ListedInstance {
    fn new(columns: Columns) -> Self {
        let subject = Subject {
            name: columns.name.clone(),
            uuid: columns.uuid.to_string(),
            tags: columns.tags.clone(),
            group: columns.group.clone(),
            project: columns.project.clone(),
        };
        Self { subject, columns }
    }

    pub(super) fn from_details(instance: &InstanceDetails) -> Self {
        let nics = || instance.nics.iter().map(|nic| &nic.config);
        Self::new(Columns {
            name: instance.name.to_string(),
            uuid: instance.uuid.0,
            status: instance.observed.status,
            project: instance.settings.project.clone(),
            pnode: instance.primary.name.to_string(),
            snodes: instance.secondary.iter().map(|node| node.name.to_string()).collect(),
            group: instance.primary.group.to_string(),
            os: os_label(&instance.os, &instance.osparams),
            vcpus: instance.beparams.vcpus,
            memory_mib: instance.beparams.maxmem.into(),
            disk_sizes: instance.disks.iter().map(|disk| disk.request.size.0).collect(),
            ips: nics().map(|nic| nic.ip.map(|ip| ip.to_string())).collect(),
            ip6s: nics().map(|nic| nic.ip6.map(|ip| ip.to_string())).collect(),
            macs: nics().map(|nic| nic.mac.to_string()).collect(),
            tags: instance.tags.clone(),
            needs_restart: Some(!instance.observed.pending_changes.is_empty()),
        })
    }

    pub(crate) fn status(&self) -> api::InstanceStatus {
        match self.columns.status {
            None => api::InstanceStatus::Unknown,
            Some(InstanceStatus::Running) => api::InstanceStatus::Running,
            Some(InstanceStatus::AdminDown) => api::InstanceStatus::Stopped,
            Some(InstanceStatus::AdminSuspended) => api::InstanceStatus::Suspended,
            Some(InstanceStatus::AdminOffline) => api::InstanceStatus::Offline,
            Some(InstanceStatus::UserDown) => api::InstanceStatus::StoppedByGuest,
            Some(InstanceStatus::ErrorDown) => api::InstanceStatus::Failed,
            Some(InstanceStatus::ErrorUp) => api::InstanceStatus::UnexpectedlyRunning,
            Some(InstanceStatus::WrongNode) => api::InstanceStatus::WrongNode,
            Some(InstanceStatus::NodeDown) => api::InstanceStatus::NodeDown,
            Some(InstanceStatus::NodeOffline) => api::InstanceStatus::NodeOffline,
        }
    }

    pub(super) fn to_item(&self, call: &Call, loads: &Loads) -> api::InstanceItem {
        let columns = &self.columns;
        let load = self.load(loads);
        api::InstanceItem {
            name: columns.name.clone(),
            uuid: columns.uuid,
            status: self.status(),
            project: self.project().map(str::to_owned),
            node: columns.pnode.clone(),
            secondary_node: columns.snodes.first().cloned(),
            group: columns.group.clone(),
            os: columns.os.clone(),
            vcpus: columns.vcpus,
            memory_mib: columns.memory_mib,
            disk_mib: self.disk_mib(),
            addresses: self.addresses().cloned().collect(),
            tags: columns.tags.clone(),
            needs_restart: columns.needs_restart == Some(true),
            used_cpus: load.cpus,
            used_memory_mib: load.memory_mib,
            right: views::right(call.caller.rights.level_for(&self.subject).unwrap_or(Right::List)),
        }
    }

    fn project(&self) -> Option<&str> {
        self.columns.project.as_ref().map(ProjectName::as_str)
    }

    fn disk_mib(&self) -> u64 {
        self.columns.disk_sizes.iter().sum()
    }

    fn addresses(&self) -> impl Iterator<Item = &String> {
        self.columns.ips.iter().chain(&self.columns.ip6s).flatten()
    }

    /// A node keeps the last measurement of a guest for a while after it has stopped.
    fn load(&self, loads: &Loads) -> Load {
        let runs =
            matches!(self.columns.status, Some(InstanceStatus::Running | InstanceStatus::ErrorUp));
        runs.then(|| loads.get(&self.columns.uuid).copied()).flatten().unwrap_or_default()
    }

    /// `word` is in lower case.
    fn matches(&self, word: &str) -> bool {
        let Columns { name, pnode, tags, macs, .. } = &self.columns;
        name.contains(word)
            || pnode.contains(word)
            || self.project() == Some(word)
            || tags
                .iter()
                .chain(macs)
                .chain(self.addresses())
                .any(|text| text.eq_ignore_ascii_case(word))
    }
}

pub(crate) async fn list(call: Call) -> ApiResult<Json<api::Page<api::InstanceItem>>> {
    let limit = call.limit()?;
    let order = call.choice("sort")?.unwrap_or(api::InstanceOrder::Name);
    let rows = call.gateway.caches.v3_instances.rows(&call.client).await?;
    let loads = latest_loads(&call.gateway).await;
    let mut selected = select(&call, &rows)?;
    sort(&mut selected, order, &loads);
    let is_descending = call.flag("descending");
    if is_descending {
        selected.reverse();
    }
    // A name keeps its position while other instances come and go.
    let is_by_name = order == api::InstanceOrder::Name;
    let total = selected.len();
    let start = match call.text("after") {
        None => 0,
        Some(name) if is_by_name => {
            let later = if is_descending { Ordering::Less } else { Ordering::Greater };
            selected
                .partition_point(|row| sort_key(&row.columns.name).cmp(&sort_key(name)) != later)
        }
        Some(offset) => {
            let invalid = |_| ApiError::bad_request("after must be the value of next");
            offset.parse::<usize>().map_err(invalid)?.min(total)
        }
    };
    let end = total.min(start + limit);
    let items = selected[start..end].iter().map(|row| row.to_item(&call, &loads)).collect();
    let next = (end < total)
        .then(|| if is_by_name { selected[end - 1].columns.name.clone() } else { end.to_string() });
    Ok(Json::new(&call, &api::Page { items, total, next }))
}

fn select<'a>(call: &Call, rows: &'a [Arc<ListedInstance>]) -> ApiResult<Vec<&'a ListedInstance>> {
    let search = call.text("search").unwrap_or_default().to_lowercase();
    let words = Vec::from_iter(search.split_whitespace());
    if words.len() > SEARCH_WORDS_MAX {
        let text = format!("search must not have more than {SEARCH_WORDS_MAX} words");
        return Err(ApiError::bad_request(text));
    }
    let status = call.choice::<api::InstanceStatus>("status")?;
    let node = call.text("node");
    let project = call.text("project");
    let tag = call.text("tag");
    let rights = &call.caller.rights;
    let sees_all = rights.has(Right::Read);
    let selected = rows.iter().map(Arc::as_ref).filter(|row| {
        (sees_all || rights.level_for(&row.subject) >= Some(Right::Read))
            && status.is_none_or(|status| status == row.status())
            && node.is_none_or(|node| node == row.columns.pnode)
            && (project.is_none() || project == row.project())
            && tag.is_none_or(|tag| row.columns.tags.iter().any(|other| other == tag))
            && words.iter().all(|word| row.matches(word))
    });
    Ok(selected.collect())
}

/// The rows are sorted by name, and equal ones stay so.
fn sort(rows: &mut [&ListedInstance], order: api::InstanceOrder, loads: &Loads) {
    use api::InstanceOrder as Order;
    match order {
        Order::Name => {}
        Order::Status => rows.sort_by_key(|row| row.status()),
        Order::Node => rows.sort_by_cached_key(|row| sort_key(&row.columns.pnode)),
        Order::Project => rows.sort_by_key(|row| row.project()),
        Order::Vcpus => rows.sort_by_key(|row| row.columns.vcpus),
        Order::Memory => rows.sort_by_key(|row| row.columns.memory_mib),
        Order::Disk => rows.sort_by_cached_key(|row| row.disk_mib()),
        Order::CpuUse => {
            rows.sort_by_cached_key(|row| row.load(loads).cpus.map(|cpus| (cpus * 1e3) as u64));
        }
        Order::MemoryUse => rows.sort_by_cached_key(|row| row.load(loads).memory_mib),
    }
}
