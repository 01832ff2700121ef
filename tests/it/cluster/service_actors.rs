//! Tests that jobs continue when the actors for transfers, backups and the like are killed.

use gantry_model::opcodes::OpRequest;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use gantry_wire::ActorPath;
use serde_json::json;

/// The permanent actors below `/node/<uuid>`.
const SERVICES: [&str; 7] =
    ["backups", "call-output", "delays", "downloads", "metadata", "nbd-exports", "transfers"];

#[test]
fn jobs_succeed_however_often_the_permanent_actors_of_a_node_have_failed() {
    let dir = tempfile::tempdir().expect("made");
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        let machine = MachineNumber(1);
        let system = cluster.system(machine);
        let node = cluster.node(machine);
        let paths =
            SERVICES.map(|name| ActorPath::new(&format!("/node/{node}/{name}")).expect("a path"));
        // More often than the default policy allows.
        for n_kills in 1..=7 {
            for path in &paths {
                assert!(system.kill(path), "{path}");
            }
            let are_restarted = |_: &SimCluster| {
                let restarted =
                    system.actors().into_iter().filter(|actor| actor.restarts == n_kills);
                restarted.filter(|actor| paths.contains(&actor.path)).count() == paths.len()
            };
            cluster.wait_until("the actors are restarted", are_restarted).await;
        }
        client.run_ok(ops::create("web1", machine)).await;
        let add_repository = json!({
            "OP_ID": "OP_REPOSITORY_SET", "name": "main", "place": dir.path(),
            "secrets": { "key": "5e".repeat(32) },
        });
        client.run_ok(OpRequest::from_ganeti(&add_repository).expect("an opcode").op).await;
        client.run_ok(ops::shutdown("web1")).await;
        cluster.assert_invariants().await;
    });
}
