//! Ganeti's monitoring agent (mond). As in Ganeti, it requires no authentication.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gantry_client::{ATTEMPT_TIMEOUT, Client};
use gantry_model::config::{COLLECTORS, ClusterSettings};
use gantry_model::messages::{QueryThisNode, QueryVolumeDetails, local_path};
use gantry_model::params::HypervisorKind;
use gantry_model::query::Resource;
use hyper::StatusCode;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};

use super::kernel::{self, BAD, GOOD, UNKNOWN};
use super::rows;
use crate::answer::{self, Answer, JSON, Outcome, Refusal, With as _};
use crate::cache::Recent;
use crate::tables::{equals, items, text};
use crate::{Gateway, GatewayError, lock};

/// The CPU load is averaged over this period, as in Ganeti.
const WINDOW: Duration = Duration::from_secs(600);

/// How often the collector settings are reloaded, as in Ganeti.
const SETTINGS_EVERY: Duration = Duration::from_secs(15);

/// How long a collector waits for the master. Without a master, the agent still reports local data.
const MASTER_TIME: Duration = Duration::from_secs(3);

const CONNECTIONS_MAX: usize = 512;

struct Agent {
    client: Client,
    /// The cluster's settings, and whether it uses Xen.
    settings: Mutex<(ClusterSettings, bool)>,
    ticks: Mutex<VecDeque<(Instant, Vec<u64>)>>,
    /// One cache per collector. Anyone can send requests, so each runs at most once per interval.
    reports: [Recent<Value>; COLLECTORS.len()],
}

/// Returns a collector's category and kind: 0 for performance data, 1 for a status.
fn class(name: &str) -> (Option<&'static str>, u8) {
    match name {
        "diskstats" | "lv" => (Some("storage"), 0),
        "drbd" => (Some("storage"), 1),
        "inst-status-xen" => (Some("instance"), 1),
        _ => (None, 0),
    }
}

async fn file(path: &str) -> String {
    tokio::fs::read_to_string(path).await.unwrap_or_default()
}

impl Agent {
    fn new(client: Client) -> Self {
        let (settings, ticks, reports) = Default::default();
        Self { client, settings, ticks, reports }
    }

    async fn read_settings(&self) {
        if let Ok(Ok(info)) = timeout(MASTER_TIME, self.client.cluster()).await {
            let is_xen = |it: &_| matches!(it, HypervisorKind::XenPvm | HypervisorKind::XenHvm);
            let has_xen = info.cluster.enabled_hypervisors.iter().any(is_xen);
            *lock(&self.settings) = (info.cluster.settings, has_xen);
        }
    }

    fn interval(&self, name: &str) -> Duration {
        Duration::from_secs(lock(&self.settings).0.collector(name).interval_s.into())
    }

    fn active(&self) -> Vec<&'static str> {
        let (settings, has_xen) = &*lock(&self.settings);
        let is_active =
            |it: &&str| settings.collector(it).active && (*has_xen || *it != "inst-status-xen");
        COLLECTORS.into_iter().filter(is_active).collect()
    }

    async fn sample(&self) {
        let busy = kernel::busy_ticks(&file("/proc/stat").await);
        let now = Instant::now();
        let mut all = lock(&self.ticks);
        all.push_back((now, busy));
        while all.len() > 2 && all.front().is_some_and(|(at, _)| now - *at > WINDOW) {
            all.pop_front();
        }
    }

    fn load(&self) -> Value {
        let all = lock(&self.ticks);
        let loads = all.front().zip(all.back()).map(|((then, old), (now, new))| {
            let ticks = ((*now - *then).as_secs_f64() * 100.0).max(1.0);
            Vec::from_iter(
                old.iter().zip(new).map(|(old, new)| new.saturating_sub(*old) as f64 / ticks),
            )
        });
        let loads = loads.unwrap_or_default();
        json!({ "cpu_number": loads.len(), "cpu_total": loads.iter().sum::<f64>(), "cpus": loads })
    }

    async fn node(&self) -> Outcome<(gantry_model::ids::NodeUuid, String)> {
        let (uuid, name) =
            self.client.ask(&local_path(), &QueryThisNode {}, ATTEMPT_TIMEOUT).await??;
        Ok((uuid, name.to_string()))
    }

    /// Despite the collector's name, this covers the guests of all hypervisors.
    async fn guest_loads(&self) -> Outcome<Value> {
        let guests = self.client.usage(self.node().await?.0).await?.guests.into_iter();
        Ok(guests.filter_map(|(_, name, it)| Some((name.to_string(), it.cpus_average?))).collect())
    }

    async fn drbd(&self) -> Outcome<Value> {
        let node = self.node().await?.1;
        let minors = timeout(MASTER_TIME, super::drbd_minors(&self.client, &node)).await;
        let minors = minors.ok().and_then(Result::ok).unwrap_or_default();
        let instance_of = |minor| json!(minors.iter().find(|it| it[1] == minor).map(|it| &it[2]));
        Ok(kernel::drbd(&file("/proc/drbd").await, instance_of))
    }

    async fn volumes(&self) -> Outcome<Value> {
        let all = self.client.ask(&local_path(), &QueryVolumeDetails {}, ATTEMPT_TIMEOUT).await??;
        let node = self.node().await?.1;
        let filter =
            crate::tables::filter(&json!(["|", ["==", "pnode", node], ["=[]", "snodes", node]]))?;
        let instances = rows(&self.client, Resource::Instance, "name disk.uuids", filter);
        let instances =
            timeout(MASTER_TIME, instances).await.ok().and_then(Result::ok).unwrap_or_default();
        let volume = |fields: BTreeMap<String, String>| {
            // A volume's name starts with the UUID of its disk.
            let id = fields.get("lv_name").and_then(|it| it.split('.').next()).unwrap_or_default();
            let owner = instances.iter().find(|it| items(&it["disk.uuids"]).contains(&json!(id)));
            let pair = |(key, value): (&String, &String)| {
                let is_number = ["major", "minor", "size", "count", "start", "pe"]
                    .iter()
                    .any(|it| key.ends_with(it));
                let value = if is_number { kernel::number_or_text(value) } else { json!(value) };
                (key.trim_start_matches("lv_").to_owned(), value)
            };
            let instance = ("instance".to_owned(), json!(owner.map(|it| &it["name"])));
            Value::from_iter(fields.iter().map(pair).chain([instance]))
        };
        Ok(all.into_iter().map(volume).collect())
    }

    async fn instances(&self) -> Outcome<Value> {
        let fields = "name uuid admin_state oper_state status mtime events";
        let node = self.node().await?.1;
        let asked = rows(&self.client, Resource::Instance, fields, Some(equals("pnode", &node)));
        let all =
            timeout(MASTER_TIME, asked).await.map_err(|_| Refusal::unavailable("no master"))??;
        let verdict = |it: &Value| match it["status"].as_str().unwrap_or_default() {
            "running" | "ADMIN_down" | "USER_down" => (GOOD, String::new()),
            status => {
                let code = if status.starts_with("ERROR") { BAD } else { UNKNOWN };
                (code, format!("{} is {status}", text(&it["name"])))
            }
        };
        let one = |it: &Value| {
            let runs = it["oper_state"] == true;
            let age_s = it["events"][0]["at"]
                .as_u64()
                .map(|at| crate::now().0.saturating_sub(at) / 1_000_000);
            let uptime = age_s
                .filter(|_| runs)
                .map(|s| format!("{}:{:02}:{:02}", s / 3_600, s / 60 % 60, s % 60));
            // Ganeti has the reason trail of the job here (row X186).
            let last = items(&it["events"]).first();
            let reason = last.and_then(|it| {
                Some(json!(["gantry:guest", it["event"], it["at"].as_u64()?.saturating_mul(1_000)]))
            });
            json!({
                "name": it["name"], "uuid": it["uuid"], "adminState": it["admin_state"],
                "actualState": if runs { "running" } else { "shutdown" }, "uptime": uptime,
                "mtime": it["mtime"], "state_reason": Value::from_iter(reason),
                "status": kernel::status([verdict(it)]),
            })
        };
        let instances = Value::from_iter(all.iter().map(one));
        Ok(json!({ "instances": instances, "status": kernel::status(all.iter().map(verdict)) }))
    }

    /// Runs a collector and wraps its data in Ganeti's report format.
    async fn collect(&self, name: &str) -> Outcome<Value> {
        let data = match name {
            "cpu-avg-load" => self.load(),
            "xen-cpu-avg-load" => self.guest_loads().await?,
            "diskstats" => kernel::diskstats(&file("/proc/diskstats").await),
            "drbd" => self.drbd().await?,
            "inst-status-xen" => self.instances().await?,
            _ => self.volumes().await?,
        };
        let (category, kind) = class(name);
        Ok(json!({
            "name": name, "version": "B", "format_version": 1, "timestamp": crate::now().0 * 1_000,
            "category": category, "kind": kind, "data": data,
        }))
    }

    /// Returns the cached report, or null if the collector has failed.
    async fn report(self: &Arc<Self>, name: &str) -> Value {
        let place = COLLECTORS.iter().position(|it| *it == name).unwrap_or_default();
        let agent = Arc::clone(self);
        let name = COLLECTORS[place];
        let collecting = async move {
            let failed =
                |it: &Refusal| tracing::warn!(name, why = it.text, "a collector has failed");
            agent.collect(name).await.inspect_err(failed)
        };
        self.reports[place].get(self.interval(name), Box::pin(collecting)).await.unwrap_or_default()
    }

    async fn respond(self: &Arc<Self>, path: &str) -> Answer {
        let active = self.active();
        let category = |name| class(name).0.unwrap_or("default");
        let found = match Vec::from_iter(path.split('/').filter(|part| !part.is_empty()))[..] {
            [] => Some(json!([1])),
            ["1"] => Some(Value::Null),
            ["1", "list", "collectors"] => Some(
                active.iter().map(|name| json!([name, category(name), class(name).1])).collect(),
            ),
            // A failing collector must not hide the other reports.
            ["1", "report", "all"] => {
                let all =
                    futures_util::future::join_all(active.iter().map(|it| self.report(it))).await;
                Some(all.into_iter().filter(|report| !report.is_null()).collect())
            }
            ["1", "report", wanted, name] if active.contains(&name) && wanted == category(name) => {
                Some(self.report(name).await).filter(|report| !report.is_null())
            }
            _ => None,
        };
        let text = "Unable to produce a report for the requested resource";
        let unknown = || answer::bytes("text/plain", text).with_status(StatusCode::NOT_FOUND);
        found.map_or_else(unknown, |found| answer::bytes(JSON, found.to_string()))
    }

    async fn keep_measuring(&self) {
        let measuring = async {
            loop {
                self.sample().await;
                sleep(self.interval("cpu-avg-load")).await;
            }
        };
        let reading = async {
            loop {
                sleep(SETTINGS_EVERY).await;
                self.read_settings().await;
            }
        };
        tokio::join!(measuring, reading);
    }
}

/// Binds the listener and returns the future that serves it.
pub(crate) async fn start(
    gateway: &Arc<Gateway>,
    address: SocketAddr,
) -> Result<impl Future<Output = ()> + use<>, GatewayError> {
    let agent = Arc::new(Agent::new(gateway.client.clone()));
    agent.node().await.map_err(|it| {
        GatewayError::Input(format!("the monitoring agent must run on a node: {}", it.text))
    })?;
    agent.read_settings().await;
    let listener = crate::server::bind(address, TcpListener::bind).await?;
    tracing::info!("serving mond at {}", listener.local_addr().unwrap_or(address));
    let shared = agent.clone();
    let respond = move |request: hyper::Request<_>, _| {
        let agent = shared.clone();
        async move { agent.respond(request.uri().path()).await }
    };
    Ok(async move {
        tokio::join!(
            agent.keep_measuring(),
            crate::server::serve((listener, CONNECTIONS_MAX), None, respond)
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
        agent.sample().await;
        sleep(Duration::from_secs(1)).await;
        agent.sample().await;
    }
    agent.collect(name).await.map_err(|refusal| GatewayError::Input(refusal.text))
}
