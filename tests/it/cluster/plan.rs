//! Tests of plans, which show what a job would do without running it.

use gantry_model::jobs::locks::LockMode;
use gantry_model::opcodes::{InstanceStartup, NewJob, OpCode, OpRequest};
use gantry_model::params::{ParamRef, RawHvParams};
use gantry_runtime::simulate;
use gantry_storage::conformance::bootable_image;
use gantry_tests::{MachineNumber, SimCluster, ops};
use gantry_wire::Role;
use serde_json::json;

fn job(op: impl Into<OpRequest>) -> NewJob {
    NewJob { ops: vec![op.into()] }
}

#[test]
fn a_plan_predicts_the_job_and_changes_nothing() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        client.run_ok(ops::create("web1", MachineNumber(2))).await;
        client.run_ok(ops::shutdown("web1")).await;
        cluster.wait_until_idle().await;
        let before = cluster.state().instances.clone();
        let last_job = cluster.state().last_job;
        let plan = client.plan(job(ops::startup("web1"))).await.expect("it can be started");
        assert_eq!(cluster.state().last_job, last_job, "no job was made");
        assert_eq!(cluster.state().instances, before);

        let [op] = plan.ops.as_slice() else { panic!("{plan:?}") };
        assert_eq!(op.summary, "INSTANCE_STARTUP(web1)");
        let locks: Vec<_> =
            op.locks.iter().flatten().map(|lock| (lock.name.as_str(), lock.mode)).collect();
        assert!(locks.contains(&("instance/web1", LockMode::Exclusive)), "{locks:?}");
        assert_eq!(op.nodes, [ops::node_name(MachineNumber(2)).to_string()]);
        let actions: Vec<&str> = op.steps.iter().map(|step| step.action.as_str()).collect();
        assert_eq!(actions, ["configuration", "instance.start"]);
        let fields: Vec<&str> = op.changes.iter().map(|change| change.field.as_str()).collect();
        assert_eq!(fields, ["admin_state", "run_epoch"]);

        client.run_ok(ops::startup("web1")).await;
        cluster.wait_until_idle().await;
        for change in &op.changes {
            let instance = cluster.state().instances.values().next().expect("there").clone();
            let now = serde_json::to_value(instance.as_ref()).expect("encodes");
            assert_eq!(now[&change.field], change.after, "{}", change.field);
        }
        cluster.assert_invariants().await;
    });
}

#[test]
fn the_plan_of_an_invalid_job_is_refused() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let refused = cluster.client().plan(job(ops::startup("web9"))).await;
        let refused = format!("{:?}", refused.expect_err("there is no such instance"));
        assert!(refused.contains("Instance 'web9' not known"), "{refused}");
        cluster.assert_invariants().await;
    });
}

/// A reader must not choose what a node runs, opens or searches for.
#[test]
fn a_reader_plans_only_with_what_is_in_the_configuration() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let node = MachineNumber(2);
        let client = cluster.client();
        client.run_ok(ops::create("web1", node)).await;
        client.run_ok(ops::shutdown("web1")).await;
        let mut hvparams = RawHvParams::default();
        hvparams.insert("migration_mode".into(), ParamRef::Text("non-live").to_value());
        let with_hvparams = InstanceStartup { hvparams, ..ops::startup("web1") };
        let image = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(image.path(), bootable_image(1, 512)).expect("written");
        let with_image = ops::create_from_image("web2", node, image.path());
        for entry_node in [MachineNumber(1), node] {
            let reader = cluster.client_as(Role::Reader, entry_node);
            reader.plan(job(ops::startup("web1"))).await.expect("nothing in it is new");
            for op in [OpCode::from(with_hvparams.clone()), with_image.clone().into()] {
                let refused = reader.plan(job(op.clone())).await.expect_err("chosen by a reader");
                let refused = format!("{refused:?}");
                assert!(refused.contains("needs the right to submit jobs"), "{refused}");
                client.plan(job(op)).await.expect("an administrator may");
            }
        }
        cluster.assert_invariants().await;
    });
}

#[test]
fn the_plan_of_an_evacuation_says_what_happens_to_each_guest() {
    simulate(async {
        let cluster = SimCluster::new(9, 3).await;
        let client = cluster.client();
        client.run_ok(ops::mirrored(ops::create("web1", MachineNumber(2)), MachineNumber(3))).await;
        let migrate = json!({ "OP_ID": "OP_NODE_MIGRATE", "node_name": "node2.example" });
        let migrate = OpRequest::from_ganeti(&migrate).expect("a valid opcode");
        let plan = client.plan(job(migrate)).await.expect("it can be planned");
        assert_eq!(plan.ops[0].notes, ["INFO: Instance web1 moves live"]);
    });
}
