//! Helpers that read a guest's serial console through `gantry instance console`.

use crate::rig::{Cluster, Program, eventually};

/// Opens the console through `node`, types `keys` and keeps reading.
pub(crate) fn open(cluster: &Cluster, node: usize, name: &str, keys: &str) -> Program {
    let typed = cluster.place.join(&format!("keys-{node}-{keys}"));
    std::fs::write(&typed, keys).expect("the keys");
    cluster.spawn_with(node, &["instance", "console", name], Some(&typed))
}

/// Waits until the guest has printed `expected`.
pub(crate) fn wait_says(console: &Program, wanted: &str) {
    eventually(&format!("the console says {wanted:?}"), || {
        console.stdout().contains(wanted).then_some(())
    });
}
