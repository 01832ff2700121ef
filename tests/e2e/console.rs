//! Helpers that read a guest's serial console through `gantry instance console`.

use crate::fixture::{Cluster, Program, eventually};

/// Opens the console through `node`, types `keys` and keeps reading.
pub(crate) fn open(cluster: &Cluster, node: usize, name: &str, keys: &str) -> Program {
    let input = cluster.dir.join(&format!("keys-{node}-{keys}"));
    std::fs::write(&input, keys).expect("the keys");
    cluster.spawn_with_stdin(node, &["instance", "console", name], Some(&input))
}

/// Waits until the guest has printed `expected`.
pub(crate) fn wait_for_output(console: &Program, expected: &str) {
    eventually(&format!("the console prints {expected:?}"), || {
        console.stdout().contains(expected).then_some(())
    });
}
