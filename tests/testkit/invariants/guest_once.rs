//! Invariant: a guest never runs on two nodes at once. The fake hypervisor records past violations
//! itself; this module checks the guests that are running now.

use std::collections::BTreeMap;

use gantry_hv::fake::FakeRunning;

/// Checks the invariant. It holds at all times.
#[must_use]
pub fn check(running: &[FakeRunning]) -> Vec<String> {
    let mut places: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for guest in running.iter().filter(|guest| guest.executes) {
        places.entry(guest.instance).or_default().push(&guest.node);
    }
    places.retain(|_, nodes| nodes.len() > 1);
    places.iter().map(|(instance, nodes)| format!("{instance} runs on {nodes:?}")).collect()
}
