//! Invariant: a guest never runs on two nodes at once. The fake hypervisor records past violations
//! itself; this module checks the guests that are running now.

use std::collections::BTreeMap;

use gantry_hv::fake::FakeGuestInfo;

/// Checks the invariant. It holds at all times.
#[must_use]
pub fn check(running: &[FakeGuestInfo]) -> Vec<String> {
    let mut nodes_by_instance: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for guest in running.iter().filter(|guest| guest.executes) {
        nodes_by_instance.entry(guest.instance).or_default().push(&guest.node);
    }
    nodes_by_instance.retain(|_, nodes| nodes.len() > 1);
    nodes_by_instance
        .iter()
        .map(|(instance, nodes)| format!("{instance} runs on {nodes:?}"))
        .collect()
}
