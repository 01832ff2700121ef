//! Has guests on different nodes send each other small and full-size packets.

use std::net::IpAddr;

use futures_util::future::join_all;
use gantry_model::config::firewall::RuleSetList;
use gantry_model::config::{LinkKind, OrDefault, OrNone};
use gantry_model::opcodes::{FirewallAdd, IpChoice, NicRequest};
use gantry_model::query::Resource;

use super::discard_guest;
use crate::guest::{Guest, parse_pair};
use crate::outcome::{Check, Failure, Measurements, Outcome, Problem};
use crate::plan::NetworkTrial;
use crate::session::Session;
use crate::site::numbered;

/// How long the first packet may take. A bridge with STP forwards after 30 seconds.
const FIRST_PACKET_SECONDS: u64 = 40;

/// How long a full-size packet is tried, once small ones arrive.
const LARGE_PACKET_SECONDS: u64 = 8;

const SMALL_PAYLOAD_BYTES: u32 = 56;

/// An interface of a guest that is up.
#[derive(Clone, Copy)]
struct Link {
    address: IpAddr,
    mtu: u32,
}

pub(super) async fn run(session: &Session<'_>, trial: &NetworkTrial) {
    let numbers: Vec<u32> = trial.guests.iter().map(|_| session.next_guest_number()).collect();
    let nic = prepare_nic(session, trial).await;
    let create = async |(number, placement): (&u32, &_)| {
        Guest::create(session, *number, *placement, Some(nic.clone()?), false).await
    };
    let mut guests = join_all(numbers.iter().zip(&trial.guests).map(create)).await;

    for (vlan, tag) in numbered(&trial.vlans) {
        let bring_up = async |guest: &mut Result<Guest<'_>, Failure>| {
            let guest = guest.as_mut().map_err(|failure| failure.clone())?;
            bring_link_up(session, trial, guest, *tag).await
        };
        let links = join_all(guests.iter_mut().map(bring_up)).await;
        let test =
            async |(guest, (from, to)): (&mut Result<Guest<'_>, Failure>, (usize, usize))| {
                let result = match (guest, &links[from], &links[to]) {
                    (Ok(guest), Ok(own), Ok(peer)) => send_packets(guest, own.mtu, *peer).await,
                    (_, Err(failure), _) | (_, _, Err(failure)) => Err(failure.clone()),
                    (Err(failure), _, _) => Err(failure.clone()),
                };
                let subject = trial.subject(vlan, from, to);
                session.record(Outcome::from_result(Check::Network, subject, result)).await;
            };
        join_all(guests.iter_mut().zip(trial.pairs()).map(test)).await;
    }
    join_all(numbers.iter().map(|number| discard_guest(session, *number))).await;
}

fn is_routed(trial: &NetworkTrial) -> bool {
    trial.connection.mode.link_kind() == LinkKind::RoutingTable
}

/// An interface's own rule set comes before those of its network, which may drop pings.
async fn prepare_nic(session: &Session<'_>, trial: &NetworkTrial) -> Result<NicRequest, Failure> {
    let network = &session.site.networks[trial.network.0];
    let Some(name) = &network.name else {
        return Ok(NicRequest {
            mode: Some(OrDefault::Own(trial.connection.mode)),
            link: Some(trial.connection.link.clone()),
            vlan: Some(trial.connection.vlan.clone()),
            ..NicRequest::default()
        });
    };
    let mut nic = NicRequest {
        network: Some(OrNone(Some(name.clone()))),
        ip: is_routed(trial).then_some(IpChoice::Pool),
        ..NicRequest::default()
    };
    if network.has_rule_sets {
        let name = session.run.rule_set_name();
        let info = session.cluster.client.query_cluster().await?;
        if !info.cluster.rule_sets.contains_key(&name) {
            let rules = ["in:accept,proto=icmp", "out:accept,proto=icmp"];
            let rules = rules.map(|rule| rule.parse().expect("a valid rule")).into();
            session.cluster.execute(FirewallAdd { name: name.clone(), rules }).await?;
        }
        nic.firewall = Some(RuleSetList(vec![name]));
    }
    Ok(nic)
}

/// Guests use link-local addresses, except in a routed network.
async fn bring_link_up(
    session: &Session<'_>,
    trial: &NetworkTrial,
    guest: &mut Guest<'_>,
    tag: Option<u16>,
) -> Result<Link, Failure> {
    let mut address = "-".to_owned();
    if is_routed(trial) {
        let names = [guest.name.to_string()];
        let listing = session.cluster.client.list_column(Resource::Instance, "nic.ip/0", &names);
        address = listing.await?.pop().ok_or(Problem::NoLink)?;
    }
    let answer = guest.ask(&format!("link {} {address}", tag.unwrap_or(0))).await?;
    let (address, mtu) = parse_pair(&answer)?;
    Ok(Link { address, mtu })
}

async fn send_packets(
    guest: &mut Guest<'_>,
    mtu: u32,
    peer: Link,
) -> Result<Measurements, Failure> {
    let mut ping = async |payload_bytes: u32, seconds: u64| {
        let answer = guest.ask(&format!("ping {} {payload_bytes} {seconds}", peer.address)).await;
        answer.map(|answer| answer == "true")
    };
    if !ping(SMALL_PAYLOAD_BYTES, FIRST_PACKET_SECONDS).await? {
        return Err(Problem::NoPackets.into());
    }
    // If the network sets no MTU, each guest may inherit the MTU of its node's bridge.
    let mtu = mtu.max(peer.mtu);
    let header_bytes = if peer.address.is_ipv4() { 28 } else { 48 };
    if !ping(mtu.saturating_sub(header_bytes), LARGE_PACKET_SECONDS).await? {
        return Err(Problem::LargePacketsLost.with(format!("the MTU is {mtu}")));
    }
    Ok(Measurements { mtu: Some(mtu), ..Measurements::default() })
}
