//! Diagnostic queries about a node's actors and links. No decision depends on them.

use std::time::Duration;

use gantry_link::PeerTraffic;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{
    FLIGHT_ROWS_MAX, FlightRow, LinkCounts, LinkRow, LinkTable, QueryFlight, QueryLinks,
};
use gantry_model::units::Timestamp;
use gantry_runtime::{Context, Handler, Reply, System};
use gantry_wire::ActorPath;
use tokio::time::Instant;

use super::NodeActor;

fn to_micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Converts monotonic instants into wall-clock timestamps.
struct WallClock {
    now: Instant,
    wall: Duration,
}

impl WallClock {
    fn new(system: &System) -> Self {
        let clock = system.platform().clock();
        Self { now: clock.now(), wall: clock.wall() }
    }

    fn to_timestamp(&self, instant: Instant) -> Timestamp {
        Timestamp(to_micros(self.wall.saturating_sub(self.now.saturating_duration_since(instant))))
    }
}

impl Handler<QueryFlight> for NodeActor {
    fn handle(
        &mut self,
        message: QueryFlight,
        reply: Reply<Result<Vec<FlightRow>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        reply.send(collect_flight_rows(ctx.system(), &message));
    }
}

fn collect_flight_rows(system: &System, query: &QueryFlight) -> Result<Vec<FlightRow>, Fault> {
    let reject = |code, text: String| Err(Fault::new(code, text));
    let paths = match &query.path {
        None => system.actors().into_iter().map(|info| info.path).collect(),
        Some(text) => match ActorPath::new(text) {
            Ok(path) => vec![path],
            Err(error) => return reject(FaultCode::WrongInput, format!("path {text:?}: {error}")),
        },
    };
    let clock = WallClock::new(system);
    let epoch = system.started_at();
    let mut rows = Vec::new();
    for path in paths {
        let Some(records) = system.flight(&path) else {
            if query.path.is_some() {
                let text = format!("no actor exists at {path} on this node");
                return reject(FaultCode::UnknownEntity, text);
            }
            // The actor has stopped since it was listed.
            continue;
        };
        rows.extend(records.iter().map(|record| FlightRow {
            at: clock.to_timestamp(epoch + record.at),
            path: path.to_string(),
            message: record.name.to_owned(),
            took_ns: u64::try_from(record.took.as_nanos()).unwrap_or(u64::MAX),
        }));
    }
    // Newest first. The sort is stable, so an actor's records within a microsecond stay in order.
    rows.reverse();
    rows.sort_by_key(|row| std::cmp::Reverse(row.at));
    rows.truncate(query.limit.min(FLIGHT_ROWS_MAX) as usize);
    Ok(rows)
}

impl Handler<QueryLinks> for NodeActor {
    fn handle(
        &mut self,
        _: QueryLinks,
        reply: Reply<Result<LinkTable, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let clock = WallClock::new(ctx.system());
        let links = ctx.system().link().map(|link| link.traffic()).unwrap_or_default();
        let mut rows: Vec<LinkRow> = links.iter().map(|link| link_row(link, &clock)).collect();
        rows.sort_by(|left, right| left.peer.cmp(&right.peer));
        reply.send(Ok(LinkTable { now: clock.to_timestamp(clock.now), rows }));
    }
}

fn link_row(traffic: &PeerTraffic, clock: &WallClock) -> LinkRow {
    let PeerTraffic { peer, counts } = traffic;
    LinkRow {
        peer: peer.node.to_string(),
        role: peer.role.to_string(),
        address: peer.addr.to_string(),
        version: peer.version,
        counts: counts.map(|counts| LinkCounts {
            since: clock.to_timestamp(counts.since),
            rtt_us: to_micros(counts.rtt),
            sent_bytes: counts.sent_bytes,
            received_bytes: counts.received_bytes,
            lost_packets: counts.lost_packets,
            streams: counts.streams,
        }),
    }
}
