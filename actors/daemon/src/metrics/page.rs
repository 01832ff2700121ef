//! Collects the metrics and renders the `/metrics` page.

use std::fmt;
use std::sync::atomic::AtomicU64;

use gantry_host::own_memory_bytes;
use gantry_model::config::AdminState;
use gantry_model::ids::NodeUuid;
use gantry_model::metrics_text;
use gantry_model::opcodes::JobStatus;
use gantry_model::rpc::report::GuestState;
use gantry_store::Store;
use gantry_wire::Role;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use super::{Sources, lock_waits};

type Seconds = Gauge<f64, AtomicU64>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    state: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PeerLabels {
    peer: String,
    role: String,
}

/// The labels of a metric about one instance. None is called `instance`, because Prometheus
/// reserves that label for the scraped address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct InstanceLabels {
    name: String,
    node: String,
}

/// Renders all metrics in Prometheus's text format.
pub(super) fn render_page(sources: &Sources) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("gantry");
    let info = Info::new(vec![
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("node", sources.node_name.clone()),
        ("cluster", sources.cluster_name.clone()),
    ]);
    registry.register("daemon", "The program and where it runs", info);
    add_process(&mut registry);
    add_actors(sources, &mut registry);
    add_links(sources, &mut registry);
    add_state(sources, &mut registry);
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(metrics_text::from_openmetrics(&text))
}

pub(super) fn add_gauge(registry: &mut Registry, name: &str, help: &str, value: u64) {
    let gauge = Gauge::<i64>::default();
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
    registry.register(name, help, gauge);
}

fn add_process(registry: &mut Registry) {
    // Omit the metric if it cannot be read.
    if let Ok(bytes) = own_memory_bytes() {
        add_gauge(registry, "memory_bytes", "Resident memory of the daemon", bytes);
    }
}

fn add_actors(sources: &Sources, registry: &mut Registry) {
    let actors = Family::<KindLabels, Gauge>::default();
    let waiting = Family::<KindLabels, Gauge>::default();
    // Gauges rather than counters, because the sums drop when an actor stops.
    let [handled, restarts, stalls] = [(); 3].map(|()| Family::<KindLabels, Gauge>::default());
    for actor in sources.system.actors().into_iter().chain(sources.system.background_tasks()) {
        let labels = KindLabels { kind: actor.kind.to_owned() };
        actors.get_or_create(&labels).inc();
        let messages = i64::try_from(actor.mailbox_messages).unwrap_or(i64::MAX);
        waiting.get_or_create(&labels).inc_by(messages);
        handled.get_or_create(&labels).inc_by(i64::try_from(actor.handled).unwrap_or(i64::MAX));
        restarts.get_or_create(&labels).inc_by(i64::from(actor.restarts));
        stalls.get_or_create(&labels).inc_by(i64::from(actor.stalls));
    }
    registry.register("actors", "Live actors", actors);
    registry.register("mailbox_messages", "Messages waiting to be handled", waiting);
    registry.register("turns", "Turns of the live actors", handled);
    registry.register("actor_restarts", "Restarts of the live actors", restarts);
    registry.register("actor_stalls", "Turns that held their thread for too long", stalls);
}

fn add_links(sources: &Sources, registry: &mut Registry) {
    let up = Family::<PeerLabels, Gauge>::default();
    let rtt = Family::<PeerLabels, Seconds>::default();
    let sent = Family::<PeerLabels, Counter>::default();
    let received = Family::<PeerLabels, Counter>::default();
    let lost = Family::<PeerLabels, Counter>::default();
    let links = sources.system.link().map(|link| link.traffic()).unwrap_or_default();
    // Skip clients: each has its own ID and would create a new time series.
    for link in links.iter().filter(|link| is_node(link.peer.role)) {
        // Only Raft members know the names of other nodes.
        let name =
            sources.store.get().map(|store| store.snapshot().name_of_node(link.peer.node.into()));
        let peer = name.unwrap_or_else(|| link.peer.node.to_string());
        let labels = PeerLabels { peer, role: link.peer.role.to_string() };
        up.get_or_create(&labels).set(1);
        if let Some(counts) = link.counts {
            rtt.get_or_create(&labels).set(counts.rtt.as_secs_f64());
            sent.get_or_create(&labels).inc_by(counts.sent_bytes);
            received.get_or_create(&labels).inc_by(counts.received_bytes);
            lost.get_or_create(&labels).inc_by(counts.lost_packets);
        }
    }
    registry.register("link_up", "Nodes that are connected", up);
    registry.register("link_rtt_seconds", "Round-trip time to the node", rtt);
    registry.register("link_sent_bytes", "Bytes sent over the current connection", sent);
    registry.register(
        "link_received_bytes",
        "Bytes received over the current connection",
        received,
    );
    registry.register("link_lost_packets", "Sent packets that were lost", lost);
}

fn is_node(role: Role) -> bool {
    matches!(role, Role::Candidate | Role::Node)
}

/// Adds the flush count and time of the log. The ratio of their rates is the mean flush latency,
/// which every change has to wait for.
fn add_flushes(store: &Store, registry: &mut Registry) {
    let (count, elapsed) = store.flush_stats();
    let flushes = Counter::<u64>::default();
    flushes.inc_by(count);
    registry.register("log_flushes", "Transactions of the log that the disk has flushed", flushes);
    let seconds = Counter::<f64, AtomicU64>::default();
    seconds.inc_by(elapsed.as_secs_f64());
    registry.register("log_flush_seconds", "Time spent flushing the log", seconds);
}

/// Adds metrics from the replicated state, which only Raft members have.
fn add_state(sources: &Sources, registry: &mut Registry) {
    let Some(store) = &sources.store.get() else { return };
    let state = store.snapshot();
    let is_leader = matches!(*store.leadership().borrow(), gantry_store::Leadership::Leader);
    add_gauge(registry, "is_master", "Whether this node is the master", u64::from(is_leader));
    add_gauge(
        registry,
        "log_revision",
        "The last entry of the log that is applied",
        state.revision.0,
    );
    add_flushes(store, registry);
    lock_waits::register_metrics(&sources.lock_waits.snapshot(), registry);
    add_gauge(registry, "instances", "Instances of the cluster", state.instances.len() as u64);
    add_gauge(registry, "nodes", "Nodes of the cluster", state.nodes.len() as u64);
    let jobs = Family::<StateLabels, Gauge>::default();
    for status in JobStatus::ALL {
        jobs.get_or_create(&StateLabels { state: status.as_str().to_owned() }).set(0);
    }
    for job in state.jobs.values() {
        jobs.get_or_create(&StateLabels { state: job.status().as_str().to_owned() }).inc();
    }
    registry.register("jobs", "Jobs that are not archived, by their status in the log", jobs);
    let held: usize = state.locks.values().map(|locks| locks.len()).sum();
    add_gauge(registry, "locks_held", "Locks of jobs, as recorded in the log", held as u64);
    let guests = Family::<StateLabels, Gauge>::default();
    for guest in state.guests.values() {
        let label = match guest.last.state {
            Some(GuestState::Running) => "running",
            Some(GuestState::Paused | GuestState::IoError | GuestState::Arriving) => "paused",
            Some(GuestState::Suspended) => "suspended",
            Some(GuestState::Crashed) => "crashed",
            Some(GuestState::Moved) => "moved",
            Some(GuestState::Leaving) => "leaving",
            Some(GuestState::Shutdown) => "shutdown",
            None => "none",
        };
        guests.get_or_create(&StateLabels { state: label.to_owned() }).inc();
    }
    registry.register("guests", "Guests of the cluster, by their last transition", guests);
    add_instances(sources, store, is_leader, registry);
}

/// Adds the instance metrics. Only the master is connected to all nodes, so only its metrics show
/// a dead node immediately.
fn add_instances(sources: &Sources, store: &Store, is_leader: bool, registry: &mut Registry) {
    let state = store.snapshot();
    let peers = sources.system.link().map(|link| link.peers()).unwrap_or_default();
    let is_up = |node: NodeUuid| {
        let is_connected = || {
            sources.system.node() == node.into()
                || peers.iter().any(|peer| peer.node == node.into())
        };
        state.nodes.get(&node).is_some_and(|node| !node.offline) && (!is_leader || is_connected())
    };
    let [running, admin_up] = [(); 2].map(|()| Family::<InstanceLabels, Gauge>::default());
    for instance in state.instances.values() {
        let labels = InstanceLabels {
            name: instance.name.to_string(),
            node: state.name_of_node(instance.primary),
        };
        let last = state.last_transition(instance.uuid).and_then(|last| last.state);
        let is_running = last == Some(GuestState::Running) && is_up(instance.primary);
        running.get_or_create(&labels).set(is_running.into());
        admin_up.get_or_create(&labels).set((instance.admin_state == AdminState::Up).into());
    }
    registry.register("instance_running", "Whether the guest runs on a node that is up", running);
    registry.register("instance_admin_up", "Whether the instance should be running", admin_up);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_metric_has_its_type_and_help() {
        let mut registry = Registry::with_prefix("gantry");
        add_gauge(&mut registry, "nodes", "Nodes of the cluster", 3);
        add_process(&mut registry);
        let mut text = String::new();
        encode(&mut text, &registry).expect("written");
        assert!(text.contains("# HELP gantry_nodes Nodes of the cluster.\n"), "{text}");
        assert!(text.contains("# TYPE gantry_nodes gauge\n"), "{text}");
        assert!(text.contains("\ngantry_nodes 3\n"), "{text}");
        assert!(text.contains("gantry_memory_bytes "), "{text}");
    }
}
