//! The observed state: what the nodes have reported about themselves and their guests.
//!
//! A node daemon numbers its events, starting over at each boot. The observed state applies them in
//! order, asks for missing events, and asks for a full report if it does not know that boot. It
//! only serves queries and makes no decisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::messages::{LOCAL_ACTIONS_MAX, LocalAction, Report, ReportAck};
use gantry_model::rpc::report::{GuestReport, NodeInfo, ReportEvent, UnreadableGuest};
use gantry_model::rpc::size_limits::GUESTS_MAX;
use gantry_wire::BootId;

/// On a node with this many guests, further reports lose their settings. A lower limit would hide
/// the pending changes of a large node; with a higher one, a node could fill the master's memory.
const GUESTS_WITH_SETTINGS_MAX: usize = 2_000;

/// The observed state of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedNode {
    /// The run of the node daemon that sent this data.
    pub boot: BootId,
    /// The sequence number of the next expected event.
    pub next_seq: u64,
    /// Whether the node is connected. If it is not, the other fields are stale.
    pub connected: bool,
    pub info: NodeInfo,
    pub guests: BTreeMap<InstanceUuid, GuestReport>,
    /// The guests whose state the node cannot read. Their entries in `guests` are stale.
    pub unreadable: BTreeMap<InstanceUuid, UnreadableGuest>,
}

/// The observed state of all nodes. Clones share each node's data until it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedState {
    nodes: BTreeMap<NodeUuid, Arc<ObservedNode>>,
    /// The local overrides of each node that has any.
    local_overrides: BTreeMap<NodeUuid, Vec<LocalAction>>,
    /// The nodes that report each guest, so that a guest on a wrong node is found without a scan.
    guest_locations: BTreeMap<InstanceUuid, Vec<NodeUuid>>,
    /// Whether nodes may still send their first report to a new master.
    expects_reports: bool,
    /// Whether this accompanies a historical configuration.
    is_historical: bool,
}

impl ObservedState {
    /// Returns an observed state for a historical configuration. Nothing is known about nodes and
    /// guests, not even whether they were down.
    #[must_use]
    pub fn historical() -> Self {
        Self { is_historical: true, ..Self::default() }
    }

    pub(crate) fn is_historical(&self) -> bool {
        self.is_historical
    }

    /// Whether anything differs that is not part of an [`ObservedNode`].
    pub(crate) fn differs_beyond_nodes(&self, other: &Self) -> bool {
        self.expects_reports != other.expects_reports
            || self.local_overrides != other.local_overrides
    }

    /// Sets whether nodes may still send their first report. After that, silent nodes are down.
    pub fn expect_reports(&mut self, expected: bool) {
        self.expects_reports = expected;
    }

    /// Whether the first report of a node is still expected.
    #[must_use]
    pub fn awaits_first_report(&self, node: NodeUuid) -> bool {
        self.expects_reports && !self.nodes.contains_key(&node)
    }

    /// Returns the observed state of one node.
    #[must_use]
    pub fn node(&self, node: NodeUuid) -> Option<&ObservedNode> {
        self.nodes.get(&node).map(Arc::as_ref)
    }

    /// Returns the nodes that report a guest of the instance.
    #[must_use]
    pub fn guest_locations(&self, instance: InstanceUuid) -> &[NodeUuid] {
        self.guest_locations.get(&instance).map(Vec::as_slice).unwrap_or_default()
    }

    /// Replaces the local overrides of a node with the full list that the node has sent, and
    /// returns the new entries.
    pub fn set_local_overrides(
        &mut self,
        node: NodeUuid,
        actions: Vec<LocalAction>,
    ) -> Vec<LocalAction> {
        let n_older = actions.len().saturating_sub(LOCAL_ACTIONS_MAX as usize);
        let actions: Vec<LocalAction> =
            actions.into_iter().skip(n_older).map(LocalAction::truncated).collect();
        let known = self.local_overrides(node);
        let new = actions.iter().filter(|action| !known.contains(action)).cloned().collect();
        if actions.is_empty() {
            self.local_overrides.remove(&node);
        } else {
            self.local_overrides.insert(node, actions);
        }
        new
    }

    /// Returns the local overrides of a node, oldest first.
    #[must_use]
    pub fn local_overrides(&self, node: NodeUuid) -> &[LocalAction] {
        self.local_overrides.get(&node).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the latest local override of an instance on any node.
    #[must_use]
    pub fn last_local_override(&self, instance: InstanceUuid) -> Option<(NodeUuid, &LocalAction)> {
        let actions = self
            .local_overrides
            .iter()
            .flat_map(|(node, actions)| actions.iter().map(|action| (*node, action)));
        actions
            .filter(|(_, action)| action.instance == instance)
            .max_by_key(|(_, action)| action.at)
    }

    /// Applies a report and returns what the node should send next.
    pub fn apply_report(&mut self, report: Report) -> ReportAck {
        let Report { node, boot, first, events } = report;
        for (number, event) in (first..).zip(events) {
            match event.into_truncated() {
                ReportEvent::Full { info, guests, unreadable } => {
                    let known = self.nodes.get(&node).filter(|known| known.boot == boot);
                    if known.is_none_or(|known| number >= known.next_seq) {
                        let guests =
                            guests.into_iter().map(|guest| (guest.instance, guest)).collect();
                        let unreadable =
                            unreadable.into_iter().map(|guest| (guest.instance, guest)).collect();
                        let next_seq = number + 1;
                        let connected = true;
                        let observed =
                            ObservedNode { boot, next_seq, connected, info, guests, unreadable };
                        self.replace(node, observed);
                    }
                }
                mut event => match self.nodes.get(&node) {
                    Some(known) if known.boot == boot => {
                        if number == known.next_seq {
                            if let ReportEvent::Info(info) = &mut event
                                && !info.restore_memory_guests(&known.info.memory_guests)
                            {
                                return ReportAck::Full;
                            }
                            self.apply_event(node, event);
                        } else if number > known.next_seq {
                            return ReportAck::Next(known.next_seq);
                        }
                    }
                    _ => return ReportAck::Full,
                },
            }
        }
        match self.nodes.get_mut(&node) {
            Some(known) if known.boot == boot => {
                if !known.connected {
                    Arc::make_mut(known).connected = true;
                }
                ReportAck::Next(known.next_seq)
            }
            _ => ReportAck::Full,
        }
    }

    /// Marks a node as disconnected, which makes its data stale.
    pub fn mark_disconnected(&mut self, node: NodeUuid) {
        if let Some(known) = self.nodes.get_mut(&node) {
            Arc::make_mut(known).connected = false;
        }
    }

    /// Removes a node that has left the cluster.
    pub fn forget(&mut self, node: NodeUuid) {
        self.local_overrides.remove(&node);
        self.forget_guests(node);
    }

    fn forget_guests(&mut self, node: NodeUuid) {
        if let Some(known) = self.nodes.remove(&node) {
            for instance in known.guests.keys() {
                self.remove_location(*instance, node);
            }
        }
    }

    fn replace(&mut self, node: NodeUuid, observed: ObservedNode) {
        self.forget_guests(node);
        for instance in observed.guests.keys() {
            self.guest_locations.entry(*instance).or_default().push(node);
        }
        self.nodes.insert(node, Arc::new(observed));
    }

    fn apply_event(&mut self, node: NodeUuid, event: ReportEvent) {
        let Some(known) = self.nodes.get_mut(&node).map(Arc::make_mut) else { return };
        known.next_seq += 1;
        match event {
            ReportEvent::Info(info) => known.info = info,
            ReportEvent::Guest(mut guest) => {
                let instance = guest.instance;
                if known.guests.len() >= GUESTS_WITH_SETTINGS_MAX {
                    guest.settings = None;
                }
                if known.guests.len() >= GUESTS_MAX && !known.guests.contains_key(&instance) {
                    return;
                }
                if known.guests.insert(instance, guest).is_none() {
                    self.guest_locations.entry(instance).or_default().push(node);
                }
            }
            ReportEvent::Gone { instance, .. } => {
                if known.guests.remove(&instance).is_some() {
                    self.remove_location(instance, node);
                }
            }
            ReportEvent::Full { .. } => {}
        }
    }

    fn remove_location(&mut self, instance: InstanceUuid, node: NodeUuid) {
        if let Some(nodes) = self.guest_locations.get_mut(&instance) {
            nodes.retain(|other| *other != node);
            if nodes.is_empty() {
                self.guest_locations.remove(&instance);
            }
        }
    }
}
