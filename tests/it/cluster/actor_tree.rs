//! Tests of the view of all actors: what it shows, and that it works while things are broken.

use gantry_model::messages::{ActorRow, ActorState, ActorTree, QueryActorTree};
use gantry_model::names::NodeName;
use gantry_model::rpc::calls::{instance_path, node_path};
use gantry_runtime::{Actor, Context, Protocol, SpawnOptions, simulate};
use gantry_tests::{MachineNumber, SimCluster, ops};
use gantry_wire::{ActorPath, Role};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);

/// An actor that does only what the test tells it to.
struct Puppet;

impl Actor for Puppet {
    const KIND: &'static str = "puppet";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

fn puppet_path() -> ActorPath {
    ActorPath::new("/puppet").expect("a valid path")
}

async fn query_at(cluster: &SimCluster, entry: MachineNumber, path: Option<&str>) -> ActorTree {
    let query = QueryActorTree { path: path.map(str::to_owned), ..QueryActorTree::default() };
    cluster.client_as(Role::Reader, entry).query_actor_tree(&query).await.expect("an answer")
}

fn find_row<'a>(tree: &'a ActorTree, node: &NodeName, path: &ActorPath) -> &'a ActorRow {
    let row = tree.nodes[node].rows.iter().find(|row| row.path == *path);
    row.unwrap_or_else(|| panic!("{path} is missing: {tree:#?}"))
}

#[test]
fn every_node_lists_the_actors_of_the_whole_cluster_with_their_names() {
    simulate(async {
        let cluster = SimCluster::new(901, 3).await;
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        let instance = cluster.client().find_instance_uuid("web1").await.expect("it exists");
        for entry in [FIRST, THIRD] {
            let tree = query_at(&cluster, entry, None).await;
            assert_eq!(tree.nodes.len(), 3, "{tree:#?}");
            let row = find_row(&tree, cluster.name(SECOND), &instance_path(instance));
            assert_eq!(row.parent, Some(node_path(cluster.node(SECOND))));
            assert_eq!(tree.names[&instance.to_string()], "web1");
        }
    });
}

#[test]
fn a_path_selects_an_instance_by_its_name() {
    simulate(async {
        let cluster = SimCluster::new(902, 2).await;
        for name in ["web1", "web2"] {
            cluster.client().run_ok(ops::create(name, SECOND)).await;
        }
        let instance = cluster.client().find_instance_uuid("web2").await.expect("it exists");
        let path = instance_path(instance);
        let tree = query_at(&cluster, FIRST, Some("/instance/web2")).await;
        find_row(&tree, cluster.name(SECOND), &path);
        let mut rows = tree.nodes.values().flat_map(|list| &list.rows);
        assert!(rows.all(|row| row.path.as_str().starts_with(path.as_str())), "{tree:#?}");
    });
}

#[test]
fn a_long_call_is_shown_as_in_progress() {
    simulate(async {
        let cluster = SimCluster::new(903, 2).await;
        cluster.client().submit_one(ops::delay_on(SECOND, 600_000)).await;
        let has_old_call = |cluster: &SimCluster| {
            let actors = cluster.system(SECOND).actors();
            let mut tasks = actors.iter().flat_map(|actor| &actor.tasks);
            tasks.any(|group| group.started_by == "node.call" && group.oldest.as_secs() >= 5)
        };
        cluster.wait_until("the call has run for a while", has_old_call).await;
        let tree = query_at(&cluster, FIRST, None).await;
        let row = find_row(&tree, cluster.name(SECOND), &node_path(cluster.node(SECOND)));
        assert_eq!(row.state, ActorState::Busy);
        let call = row.in_progress.as_ref().expect("it is busy");
        assert_eq!((call.name.as_str(), call.age.seconds()), ("node.call", 5));
    });
}

#[test]
fn an_actor_that_handles_no_messages_is_shown_with_its_mailbox() {
    simulate(async {
        let cluster = SimCluster::new(904, 2).await;
        let puppet =
            cluster.system(SECOND).spawn(puppet_path(), SpawnOptions::default(), || Puppet);
        let puppet = puppet.expect("a free path");
        let hang = |_: &mut Puppet, ctx: &mut Context<Puppet>| {
            ctx.hold_then(std::future::pending::<()>(), |_, (), _| {});
        };
        for _ in 0..3 {
            puppet.act(hang).expect("not full");
        }
        let tree = query_at(&cluster, FIRST, None).await;
        let row = &tree.nodes[cluster.name(SECOND)].rows[0];
        assert_eq!((&row.path, row.state, row.mailbox), (&puppet_path(), ActorState::Waiting, 2));
    });
}

#[test]
fn a_failure_is_shown_without_the_text_of_the_panic() {
    simulate(async {
        let cluster = SimCluster::new(905, 1).await;
        let puppet = cluster.system(FIRST).spawn(puppet_path(), SpawnOptions::default(), || Puppet);
        let fail = |_: &mut Puppet, _: &mut Context<Puppet>| panic!("the password is hunter2");
        puppet.expect("a free path").act(fail).expect("not full");
        let is_restarted = |cluster: &SimCluster| {
            let actors = cluster.system(FIRST).actors();
            actors.iter().any(|actor| actor.restarts == 1)
        };
        cluster.wait_until("it is restarted", is_restarted).await;
        let tree = query_at(&cluster, FIRST, None).await;
        let row = find_row(&tree, cluster.name(FIRST), &puppet_path());
        assert_eq!(row.restarts, 1);
        assert_eq!(row.last_failure.as_ref().map(|turn| turn.name.as_str()), Some("closure"));
        assert!(!format!("{tree:?}").contains("hunter2"));
    });
}

#[test]
fn a_candidate_without_a_master_names_the_nodes_that_do_not_answer() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(906, 4, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        cluster.crash(FIRST);
        cluster.crash(THIRD);
        let tree = query_at(&cluster, SECOND, None).await;
        let answered: Vec<&NodeName> = tree.nodes.keys().collect();
        assert_eq!(answered, [cluster.name(SECOND), cluster.name(MachineNumber(4))]);
        let unreachable: Vec<&NodeName> = tree.unreachable.keys().collect();
        assert_eq!(unreachable, [cluster.name(FIRST), cluster.name(THIRD)]);
    });
}

#[test]
fn a_regular_node_without_a_master_lists_its_own_actors() {
    simulate(async {
        let mut cluster = SimCluster::new(907, 2).await;
        cluster.crash(FIRST);
        let tree = query_at(&cluster, SECOND, None).await;
        assert!(tree.local_only.is_some(), "{tree:#?}");
        find_row(&tree, cluster.name(SECOND), &node_path(cluster.node(SECOND)));
    });
}
