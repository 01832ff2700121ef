//! Tests of a cluster that spans three sites (node groups) with slow links; see docs/nodes.md.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_link::sim::SimConfig;
use gantry_model::opcodes::OpRequest;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use serde_json::{Value, json};

/// The machine numbers of each site. The first site has enough of the early nodes to form a
/// majority.
const SITES: [&[usize]; 3] = [&[1, 2, 3, 4], &[5, 6], &[7]];

fn machines(site: usize) -> impl Iterator<Item = MachineNumber> {
    SITES[site].iter().copied().map(MachineNumber)
}

fn op(document: &Value) -> OpRequest {
    OpRequest::from_ganeti(document).expect("an opcode")
}

async fn three_sites(seed: u64) -> SimCluster {
    let [latency_min, latency_max] = [10, 40].map(Duration::from_millis);
    let network = SimConfig { latency_min, latency_max, loss_per_mille: 5, ..SimConfig::default() };
    let mut cluster = SimCluster::build(seed, 7, network, 7).await;
    cluster.wait_for_raft_members(5, 2).await;
    for site in [1, 2] {
        let name = format!("site{site}");
        let client = cluster.client();
        let nodes = Vec::from_iter(machines(site).map(ops::node_name));
        client.run_ok(op(&json!({ "OP_ID": "OP_GROUP_ADD", "group_name": name }))).await;
        let assign = "OP_GROUP_ASSIGN_NODES";
        client.run_ok(op(&json!({ "OP_ID": assign, "group_name": name, "nodes": nodes }))).await;
    }
    let remote_nodes =
        BTreeSet::from_iter(machines(1).chain(machines(2)).map(|machine| cluster.node(machine)));
    let remote_nodes_vote = |cluster: &SimCluster| {
        let voter_sets = cluster.store().members().voters;
        voter_sets.iter().all(|voters| voters.is_superset(&remote_nodes))
    };
    cluster.wait_until("the votes have spread", remote_nodes_vote).await;
    cluster
}

#[test]
fn any_site_can_be_cut_off_while_its_guests_keep_running() {
    for lost in 0..SITES.len() {
        simulate(Box::pin(async move {
            let cluster = three_sites(2700 + lost as u64).await;
            let others = || (0..SITES.len()).filter(|site| *site != lost).flat_map(machines);
            let links =
                || machines(lost).flat_map(|inside| others().map(move |outside| (inside, outside)));
            let lost_machine = machines(lost).next().expect("one");
            let surviving_machine = others().next().expect("one");
            cluster.client().run_ok(ops::create("far", lost_machine)).await;
            links().for_each(|(inside, outside)| cluster.partition(inside, outside));
            let has_new_master = |cluster: &SimCluster| {
                others().any(|machine| {
                    cluster.store_of(machine).is_some_and(|store| store.holds_lease())
                })
            };
            cluster.wait_until("another site has the master", has_new_master).await;
            cluster
                .client_at(surviving_machine)
                .run_ok(ops::create("near", surviving_machine))
                .await;
            links().for_each(|(inside, outside)| cluster.heal(inside, outside));
            // Until then the old master may still believe that it leads.
            let has_both = |cluster: &SimCluster| {
                let mut stores = machines(lost).filter_map(|machine| cluster.store_of(machine));
                stores.all(|store| store.snapshot().instances.len() == 2)
            };
            cluster.wait_until("the site has caught up", has_both).await;
            cluster.assert_invariants().await;
            let state = cluster.state();
            assert!(
                state.instances.values().all(|instance| instance.run_epoch.0 == 1),
                "each has started once"
            );
        }));
    }
}
