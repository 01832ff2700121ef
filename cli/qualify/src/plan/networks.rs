//! Plans the tests of networks.

use gantry_model::config::{LinkKind, NicParams, Vlans};

use super::{Placement, Planner};
use crate::args::Part;
use crate::outcome::{Check, Omission, Subject};
use crate::site::{Network, Number, numbered};

/// A guest on each node of one group, each of which sends packets to the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NetworkTrial {
    pub(crate) network: Number,
    pub(crate) connection: NicParams,
    /// At least two. A group with one node has both on that node.
    pub(crate) guests: Vec<Placement>,
    /// The tags with which the guests send; `None` is untagged.
    pub(crate) vlans: Vec<Option<u16>>,
}

impl NetworkTrial {
    /// Pairs of positions in `guests`. Replies use the way back, so two guests are one pair.
    pub(crate) fn pairs(&self) -> Vec<(usize, usize)> {
        let n_guests = self.guests.len();
        let n_pairs = if n_guests == 2 { 1 } else { n_guests };
        (0..n_pairs).map(|from| (from, (from + 1) % n_guests)).collect()
    }

    pub(crate) fn subject(&self, vlan: Number, from: usize, to: usize) -> Subject {
        Subject {
            network: Some(self.network),
            vlan: self.vlans[vlan.0].map(|_| vlan),
            node: Some(self.guests[from].node),
            peer: Some(self.guests[to].node),
            ..Subject::default()
        }
    }

    pub(super) fn subjects(&self) -> Vec<Subject> {
        let of_vlan = |(vlan, _)| {
            self.pairs().into_iter().map(move |(from, to)| self.subject(vlan, from, to))
        };
        numbered(&self.vlans).flat_map(of_vlan).collect()
    }
}

fn check_testable(network: &Network, connection: &NicParams) -> Result<(), Omission> {
    match connection.mode.link_kind() {
        _ if network.has_project => Err(Omission::ProjectNetwork),
        LinkKind::None => Err(Omission::IsolatedGuests),
        LinkKind::PciPool => Err(Omission::NoDriver),
        LinkKind::RoutingTable if !network.has_ipv4_pool => Err(Omission::NoPool),
        LinkKind::RoutingTable | LinkKind::Bridge | LinkKind::Switch | LinkKind::OwnBridge => {
            Ok(())
        }
    }
}

/// The tagged VLANs come first, so that their numbers in the report begin with 1.
pub(crate) fn list_vlans(connection: &NicParams) -> Vec<Option<u16>> {
    let vlans: Vlans = connection.vlan.parse().unwrap_or_default();
    let has_untagged = vlans.untagged.is_some() || vlans.tagged.is_empty();
    vlans.tagged.into_iter().map(Some).chain(has_untagged.then_some(None)).collect()
}

impl Planner<'_> {
    pub(super) fn add_network_trials(&mut self) {
        if self.skips(Part::Networks, Check::Network) {
            return;
        }
        for &number in &self.selection.networks {
            let network = &self.site.networks[number.0];
            let subject = Subject { network: Some(number), ..Subject::default() };
            let mut connections = Vec::from_iter(&network.connections);
            connections.retain(|(group, _)| !self.nodes_of(**group).is_empty());
            if connections.is_empty() {
                self.skip(Check::Network, subject, Omission::NotConnected);
            }
            for (group, connection) in connections {
                match check_testable(network, connection).and_then(|()| self.place_ring(*group)) {
                    Ok(guests) => self.plan.networks.push(NetworkTrial {
                        network: number,
                        connection: connection.clone(),
                        guests,
                        vlans: list_vlans(connection),
                    }),
                    Err(reason) => self.skip(Check::Network, subject, reason),
                }
            }
        }
    }

    fn place_ring(&self, group: Number) -> Result<Vec<Placement>, Omission> {
        let hypervisor = *self.hypervisors.first().ok_or(Omission::NoTestGuest)?;
        let mut nodes = self.nodes_of(group);
        if let [only] = nodes[..] {
            nodes.push(only);
        }
        let place = |node| self.place_anywhere(hypervisor, node, self.neighbour(node), |_| true);
        nodes.into_iter().map(|node| place(node).ok_or(Omission::NoDisks)).collect()
    }
}
