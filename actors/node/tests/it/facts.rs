//! Tests of fact queries, and of the queries that list a node's actors and links.

use gantry_model::config::disks::StoragePool;
use gantry_model::config::{DiskTemplate, GuestSpec};
use gantry_model::errors::FaultCode;
use gantry_model::messages::{GatherFacts, QueryFlight, QueryLinks};
use gantry_model::params::{HypervisorKind, KvmParams};
use gantry_model::rpc::calls::node_path;
use gantry_model::rpc::facts::{Fact, FactQuery};
use gantry_model::units::MiB;
use gantry_runtime::simulate;
use gantry_storage::conformance::new_disk;

use crate::fixture::{Fixture, NODE, Node, WEB1, disk, message, spec, start};

async fn ask(node: &Node, query: FactQuery) -> Fact {
    let gather = GatherFacts { queries: vec![query] };
    let mut facts = node.ask(node_path(NODE), gather).await.expect("answered");
    assert_eq!(facts.len(), 1);
    facts.remove(0)
}

fn reason(fact: Fact) -> String {
    match fact {
        Fact::No { reason } => reason,
        other => panic!("expected a no: {other:?}"),
    }
}

#[test]
fn a_guest_query_returns_the_current_state() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let query = FactQuery::Guest { instance: WEB1, hypervisor: HypervisorKind::Fake };
        assert_eq!(ask(&node, query.clone()).await, Fact::Guest(None));
        node.call_ok(&message(1, start(1))).await;
        assert!(matches!(ask(&node, query).await, Fact::Guest(Some(_))));
        let query = FactQuery::Guest { instance: WEB1, hypervisor: HypervisorKind::Kvm };
        assert!(reason(ask(&node, query).await).contains("kvm"));
    });
}

#[test]
fn a_guest_can_run_when_its_disks_exist() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let with_disk = GuestSpec { disks: vec![disk(&fixture)], ..spec(1) };
        let query = FactQuery::CanRun(Box::new(with_disk.clone()));
        assert!(reason(ask(&node, query.clone()).await).contains("disk 0"));
        node.call_ok(&message(1, new_disk(&disk(&fixture)))).await;
        assert!(matches!(ask(&node, query).await, Fact::CanRun { .. }));

        let kvm = GuestSpec { hvparams: KvmParams::default().into(), ..spec(1) };
        assert!(reason(ask(&node, FactQuery::CanRun(Box::new(kvm))).await).contains("kvm"));
        let invalid = GuestSpec { memory: MiB(0), ..spec(1) };
        assert!(reason(ask(&node, FactQuery::CanRun(Box::new(invalid))).await).contains("memory"));
    });
}

#[test]
fn file_storage_and_images_are_inspected() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let free_space = |pool: &str, shared| {
            let template = if shared { DiskTemplate::SharedFile } else { DiskTemplate::File };
            FactQuery::FreeSpace { pool: StoragePool::named(template, pool), enough: None }
        };
        for (directory, shared) in [(&fixture.file_dir(), false), (&fixture.shared_dir(), true)] {
            let directory = directory.display().to_string();
            let free = ask(&node, free_space(&directory, shared)).await;
            assert!(matches!(free, Fact::FreeSpace { free } if free > MiB(0)), "{free:?}");
            // A directory is refused for the other template.
            assert!(reason(ask(&node, free_space(&directory, !shared)).await).contains(&directory));
        }
        assert!(reason(ask(&node, free_space("/etc", false)).await).contains("/etc"));

        let image = |path: String| FactQuery::Image { path };
        let existing = ask(&node, image(fixture.image().display().to_string())).await;
        assert_eq!(existing, Fact::Image { size: MiB(1) });
        for path in ["image", "/nowhere/at/all", "/etc"] {
            assert!(reason(ask(&node, image(path.to_owned())).await).contains(path));
        }
    });
}

#[test]
fn the_node_is_measured_and_answers_keep_the_order_of_queries() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        let image = FactQuery::Image { path: "x".to_owned() };
        let gather = GatherFacts { queries: vec![FactQuery::Node, image, FactQuery::Node] };
        let facts = node.ask(node_path(NODE), gather).await.expect("answered");
        let [Fact::Node(info), Fact::No { .. }, Fact::Node(_)] = &facts[..] else {
            panic!("{facts:?}");
        };
        assert_eq!((info.memory_total, info.memory_node), (MiB(16_384), MiB(8_192)));
        assert_eq!(info.memory_free, MiB(8_192 - 128), "the guest may use the rest");
        assert_eq!((info.cpus, info.booted.seconds()), (4, 1_700_000_000));
        assert_eq!((info.boot_id.as_u128(), info.cpu_sockets, info.numa_nodes), (0xb007, 2, 1));
        assert!(info.pools.iter().all(|pool| pool.free <= pool.total && pool.total > MiB(0)));
        assert!(info.pools.iter().any(|pool| pool.template == DiskTemplate::File));
        let nothing = GatherFacts { queries: Vec::new() };
        assert_eq!(node.ask(node_path(NODE), nothing).await.expect("answered"), []);
    });
}

#[test]
fn the_last_turns_of_actors_are_listed_newest_first() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        let query = |path: Option<String>, limit| QueryFlight { path, limit };
        let all_rows = node.ask(node_path(NODE), query(None, 1000)).await.expect("answered");
        assert!(all_rows.is_sorted_by(|newer, older| newer.at >= older.at), "{all_rows:?}");
        let instance = format!("/instance/{WEB1}");
        let instance_rows = query(Some(instance.clone()), 1000);
        let instance_rows = node.ask(node_path(NODE), instance_rows).await.expect("answered");
        assert!(instance_rows.iter().all(|row| row.path == instance), "{instance_rows:?}");
        assert!(instance_rows.iter().any(|row| row.message == "node.call"), "{instance_rows:?}");
        let few = node.ask(node_path(NODE), query(None, 2)).await.expect("answered");
        assert_eq!(few.len(), 2);
    });
}

#[test]
fn the_flight_record_of_an_unknown_actor_is_refused() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        for (path, code) in
            [("/node/nobody", FaultCode::UnknownEntity), ("no path", FaultCode::WrongInput)]
        {
            let query = QueryFlight { path: Some(path.to_owned()), limit: 10 };
            let refused = node.ask(node_path(NODE), query).await.expect_err("nobody");
            assert_eq!(refused.code, code, "{refused:?}");
        }
    });
}

#[test]
fn a_node_without_peers_has_no_links() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let table = node.ask(node_path(NODE), QueryLinks {}).await.expect("answered");
        assert!(table.rows.iter().all(|row| row.counts.is_none()), "{table:?}");
        assert!(table.now.0 > 0);
    });
}
