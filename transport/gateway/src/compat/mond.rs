//! Ganeti's monitoring agent (mond). As in Ganeti, it requires no authentication.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use gantry_client::{ATTEMPT_TIMEOUT, Client};
use gantry_model::config::{COLLECTORS, ClusterSettings};
use gantry_model::messages::{QueryThisNode, QueryVolumeDetails, local_path};
use gantry_model::params::HypervisorKind;
use gantry_model::query::Resource;
use hyper::{StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};

use super::kernel::{self, STATUS_BAD, STATUS_GOOD, STATUS_UNKNOWN};
use super::query_rows;
use crate::cache::TtlCache;
use crate::response::{ApiError, ApiResult, HttpResponse, JSON, ResponseExt as _};
use crate::tables::{equals, items, text};
use crate::{Gateway, GatewayError, TrustedProxies, response};

/// The CPU load is averaged over this period, as in Ganeti.
const LOAD_WINDOW: Duration = Duration::from_secs(600);

/// How often the collector settings are reloaded, as in Ganeti.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(15);

/// How long a collector waits for the master. Without a master, the agent still reports local data.
const MASTER_TIMEOUT: Duration = Duration::from_secs(3);

const CONNECTIONS_MAX: usize = 512;

struct Agent {
    client: Client,
    /// The cluster's settings, and whether it uses Xen.
    settings: Mutex<(ClusterSettings, bool)>,
    ticks: Mutex<VecDeque<(Instant, Vec<u64>)>>,
    /// One cache per collector. Anyone can send requests, so each runs at most once per interval.
    reports: [TtlCache<Value>; COLLECTORS.len()],
}

/// Returns a collector's category and kind: 0 for performance data, 1 for a status.
fn category_and_kind(name: &str) -> (Option<&'static str>, u8) {
    match name {
        "diskstats" | "lv" => (Some("storage"), 0),
        "drbd" => (Some("storage"), 1),
        "inst-status-xen" => (Some("instance"), 1),
        _ => (None, 0),
    }
}

async fn read_or_empty(path: &str) -> String {
    tokio::fs::read_to_string(path).await.unwrap_or_default()
}

impl Agent {
    fn new(client: Client) -> Self {
        Self {
            client,
            settings: Mutex::default(),
            ticks: Mutex::default(),
            reports: Default::default(),
        }
    }

    async fn read_settings(&self) {
        if let Ok(Ok(info)) = timeout(MASTER_TIMEOUT, self.client.query_cluster()).await {
            let is_xen = |kind: &_| matches!(kind, HypervisorKind::XenPvm | HypervisorKind::XenHvm);
            let has_xen = info.cluster.enabled_hypervisors.iter().any(is_xen);
            *self.settings.lock() = (info.cluster.settings, has_xen);
        }
    }

    fn interval(&self, name: &str) -> Duration {
        Duration::from_secs(self.settings.lock().0.collector(name).interval_s.into())
    }

    fn active_collectors(&self) -> Vec<&'static str> {
        let (settings, has_xen) = &*self.settings.lock();
        let is_active = |name: &&str| {
            settings.collector(name).active && (*has_xen || *name != "inst-status-xen")
        };
        COLLECTORS.into_iter().filter(is_active).collect()
    }

    async fn sample_cpu_ticks(&self) {
        let busy = kernel::parse_busy_ticks(&read_or_empty("/proc/stat").await);
        let now = Instant::now();
        let mut samples = self.ticks.lock();
        samples.push_back((now, busy));
        while samples.len() > 2 && samples.front().is_some_and(|(at, _)| now - *at > LOAD_WINDOW) {
            samples.pop_front();
        }
    }

    fn cpu_load(&self) -> Value {
        let samples = self.ticks.lock();
        let loads = samples.front().zip(samples.back()).map(|((then, old), (now, new))| {
            let ticks = ((*now - *then).as_secs_f64() * 100.0).max(1.0);
            Vec::from_iter(
                old.iter().zip(new).map(|(old, new)| new.saturating_sub(*old) as f64 / ticks),
            )
        });
        let loads = loads.unwrap_or_default();
        json!({ "cpu_number": loads.len(), "cpu_total": loads.iter().sum::<f64>(), "cpus": loads })
    }

    async fn query_local_node(&self) -> ApiResult<(gantry_model::ids::NodeUuid, String)> {
        let (uuid, name) =
            self.client.ask(&local_path(), &QueryThisNode {}, ATTEMPT_TIMEOUT).await??;
        Ok((uuid, name.to_string()))
    }

    /// Despite the collector's name, this covers the guests of all hypervisors.
    async fn collect_guest_loads(&self) -> ApiResult<Value> {
        let guests =
            self.client.query_usage(self.query_local_node().await?.0).await?.guests.into_iter();
        Ok(guests
            .filter_map(|(_, name, usage)| Some((name.to_string(), usage.cpus_average?)))
            .collect())
    }

    async fn collect_drbd(&self) -> ApiResult<Value> {
        let node = self.query_local_node().await?.1;
        let minors = timeout(MASTER_TIMEOUT, super::list_drbd_minors(&self.client, &node)).await;
        let minors = minors.ok().and_then(Result::ok).unwrap_or_default();
        let instance_of =
            |minor| json!(minors.iter().find(|device| device[1] == minor).map(|device| &device[2]));
        Ok(kernel::parse_drbd(&read_or_empty("/proc/drbd").await, instance_of))
    }

    async fn collect_volumes(&self) -> ApiResult<Value> {
        let volumes =
            self.client.ask(&local_path(), &QueryVolumeDetails {}, ATTEMPT_TIMEOUT).await??;
        let node = self.query_local_node().await?.1;
        let filter = crate::tables::parse_filter(&json!([
            "|",
            ["==", "pnode", node],
            ["=[]", "snodes", node]
        ]))?;
        let instances = query_rows(&self.client, Resource::Instance, "name disk.uuids", filter);
        let instances =
            timeout(MASTER_TIMEOUT, instances).await.ok().and_then(Result::ok).unwrap_or_default();
        let volume = |fields: BTreeMap<String, String>| {
            // A volume's name starts with the UUID of its disk.
            let id =
                fields.get("lv_name").and_then(|name| name.split('.').next()).unwrap_or_default();
            let owner = instances
                .iter()
                .find(|instance| items(&instance["disk.uuids"]).contains(&json!(id)));
            let pair = |(key, value): (&String, &String)| {
                let is_number = ["major", "minor", "size", "count", "start", "pe"]
                    .iter()
                    .any(|suffix| key.ends_with(suffix));
                let value = if is_number { kernel::number_or_text(value) } else { json!(value) };
                (key.trim_start_matches("lv_").to_owned(), value)
            };
            let instance = ("instance".to_owned(), json!(owner.map(|owner| &owner["name"])));
            Value::from_iter(fields.iter().map(pair).chain([instance]))
        };
        Ok(volumes.into_iter().map(volume).collect())
    }

    async fn collect_instances(&self) -> ApiResult<Value> {
        let fields = "name uuid admin_state oper_state status mtime events";
        let node = self.query_local_node().await?.1;
        let query =
            query_rows(&self.client, Resource::Instance, fields, Some(equals("pnode", &node)));
        let instance_rows = timeout(MASTER_TIMEOUT, query)
            .await
            .map_err(|_| ApiError::unavailable("no master"))??;
        let status_of = |row: &Value| match row["status"].as_str().unwrap_or_default() {
            "running" | "ADMIN_down" | "ADMIN_suspended" | "USER_down" => {
                (STATUS_GOOD, String::new())
            }
            status => {
                let code = if status.starts_with("ERROR") { STATUS_BAD } else { STATUS_UNKNOWN };
                (code, format!("{} is {status}", text(&row["name"])))
            }
        };
        let describe = |row: &Value| {
            let is_running = row["oper_state"] == true;
            let age_s = row["events"][0]["at"]
                .as_u64()
                .map(|at| crate::now().0.saturating_sub(at) / 1_000_000);
            let uptime = age_s.filter(|_| is_running).map(|seconds| {
                format!("{}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
            });
            // Ganeti reports the job's reason trail here.
            let last = items(&row["events"]).first();
            let reason = last.and_then(|event| {
                Some(json!([
                    "gantry:guest",
                    event["event"],
                    event["at"].as_u64()?.saturating_mul(1_000)
                ]))
            });
            json!({
                "name": row["name"], "uuid": row["uuid"], "adminState": row["admin_state"],
                "actualState": if is_running { "running" } else { "shutdown" }, "uptime": uptime,
                "mtime": row["mtime"], "state_reason": Value::from_iter(reason),
                "status": kernel::combine_statuses([status_of(row)]),
            })
        };
        let instances = Value::from_iter(instance_rows.iter().map(describe));
        let status = kernel::combine_statuses(instance_rows.iter().map(status_of));
        Ok(json!({ "instances": instances, "status": status }))
    }

    /// Runs a collector and wraps its data in Ganeti's report format.
    async fn collect(&self, name: &str) -> ApiResult<Value> {
        let data = match name {
            "cpu-avg-load" => self.cpu_load(),
            "xen-cpu-avg-load" => self.collect_guest_loads().await?,
            "diskstats" => kernel::parse_diskstats(&read_or_empty("/proc/diskstats").await),
            "drbd" => self.collect_drbd().await?,
            "inst-status-xen" => self.collect_instances().await?,
            _ => self.collect_volumes().await?,
        };
        let (category, kind) = category_and_kind(name);
        Ok(json!({
            "name": name, "version": "B", "format_version": 1, "timestamp": crate::now().0 * 1_000,
            "category": category, "kind": kind, "data": data,
        }))
    }

    /// Returns the cached report, or null if the collector has failed.
    async fn cached_report(self: &Arc<Self>, name: &str) -> Value {
        let index = COLLECTORS.iter().position(|collector| *collector == name).unwrap_or_default();
        let agent = Arc::clone(self);
        let name = COLLECTORS[index];
        let collect = async move {
            let log_failure = |error: &ApiError| {
                tracing::warn!(name, reason = error.text, "a collector has failed");
            };
            agent.collect(name).await.inspect_err(log_failure)
        };
        self.reports[index].get(self.interval(name), Box::pin(collect)).await.unwrap_or_default()
    }

    async fn respond(self: &Arc<Self>, path: &str) -> HttpResponse {
        let active = self.active_collectors();
        let category = |name| category_and_kind(name).0.unwrap_or("default");
        let body = match Vec::from_iter(path.split('/').filter(|part| !part.is_empty()))[..] {
            [] => Some(json!([1])),
            ["1"] => Some(Value::Null),
            ["1", "list", "collectors"] => Some(
                active
                    .iter()
                    .map(|name| json!([name, category(name), category_and_kind(name).1]))
                    .collect(),
            ),
            // A failing collector must not hide the other reports.
            ["1", "report", "all"] => {
                let reports = futures_util::future::join_all(
                    active.iter().map(|name| self.cached_report(name)),
                )
                .await;
                Some(reports.into_iter().filter(|report| !report.is_null()).collect())
            }
            ["1", "report", requested, name]
                if active.contains(&name) && requested == category(name) =>
            {
                Some(self.cached_report(name).await).filter(|report| !report.is_null())
            }
            _ => None,
        };
        let text = "Unable to produce a report for the requested resource";
        let unknown = || response::bytes("text/plain", text).with_status(StatusCode::NOT_FOUND);
        body.map_or_else(unknown, |body| response::bytes(JSON, body.to_string()))
    }

    async fn run_background_tasks(&self) {
        let sample_loop = async {
            loop {
                self.sample_cpu_ticks().await;
                sleep(self.interval("cpu-avg-load")).await;
            }
        };
        let settings_loop = async {
            loop {
                sleep(SETTINGS_INTERVAL).await;
                self.read_settings().await;
            }
        };
        tokio::join!(sample_loop, settings_loop);
    }
}

/// Binds the listener and returns the future that serves it.
pub(crate) async fn start(
    gateway: &Arc<Gateway>,
    address: SocketAddr,
) -> Result<impl Future<Output = ()> + use<>, GatewayError> {
    let agent = Arc::new(Agent::new(gateway.client.clone()));
    agent.query_local_node().await.map_err(|error| {
        GatewayError::Input(format!("the monitoring agent must run on a node: {}", error.text))
    })?;
    agent.read_settings().await;
    let listener = crate::server::bind(address, TcpListener::bind).await?;
    tracing::info!("serving mond at {}", listener.local_addr().unwrap_or(address));
    let shared = agent.clone();
    // Ganeti's agent ignores the method and repeated slashes, which routes cannot express.
    let router =
        Router::new().fallback(move |uri: Uri| async move { shared.respond(uri.path()).await });
    Ok(async move {
        tokio::join!(
            agent.run_background_tasks(),
            crate::server::serve(
                listener,
                CONNECTIONS_MAX,
                None,
                TrustedProxies::default(),
                router
            )
        );
    })
}

/// Runs one of the [`COLLECTORS`] on this node. The CPU load is measured over one second.
///
/// # Errors
/// [`GatewayError::Input`] if the node daemon does not respond or the collector fails.
pub async fn collect_once(client: Client, name: &str) -> Result<Value, GatewayError> {
    let agent = Agent::new(client);
    if name == "cpu-avg-load" {
        agent.sample_cpu_ticks().await;
        sleep(Duration::from_secs(1)).await;
        agent.sample_cpu_ticks().await;
    }
    agent.collect(name).await.map_err(|error| GatewayError::Input(error.text))
}
