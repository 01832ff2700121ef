//! Tests of where hook steps run among an opcode's steps, and of the scripts' environment.

use gantry_model::config::Nic;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::jobs::OpRecord;
use gantry_model::jobs::steps::PlanRecord;
use gantry_model::opcodes::{NodeSetParams, RebootType};
use gantry_model::rpc::calls::{CallWithAnswer, NodeRunHooks};
use gantry_model::rpc::facts::Fact;
use serde_json::json;

use super::*;
use crate::fixture::{Fixture, node_id, node_name, run_to_end};
use crate::samples;

/// Summarizes steps as `DIRECTORY NODE` for each hook run, and one `-` for the opcode's own steps.
fn summarize(steps: &[StepRecord]) -> Vec<String> {
    let mut summary: Vec<String> = Vec::new();
    for record in steps {
        let entry = match as_hook_call(&record.step) {
            Some((node, call)) => {
                let number = (1..10).find(|number| node_id(*number) == node).expect("a node");
                format!("{} {number}", call.phase.directory(&call.hook))
            }
            None => "-".to_owned(),
        };
        if summary.last() != Some(&entry) || entry != "-" {
            summary.push(entry);
        }
    }
    summary
}

fn as_hook_call(step: &Step) -> Option<(NodeUuid, &NodeRunHooks)> {
    let StepAction::Call { node, call } = &step.action else { return None };
    match call.as_ref() {
        NodeCall::NodeRunHooks(call) => Some((*node, call)),
        _ => None,
    }
}

fn with_scripts(fixture: Fixture) -> Fixture {
    Fixture { hook_scripts: samples::hook_scripts(), ..fixture }
}

fn plan_op(fixture: &Fixture, op: impl Into<OpCode>) -> (OpCode, PlanRecord) {
    let op = op.into();
    let plan = fixture.check(&op).expect("not refused");
    (op, plan)
}

fn hook_order(fixture: Fixture, op: impl Into<OpCode>) -> Vec<String> {
    let (op, plan) = plan_op(&with_scripts(fixture), op);
    summarize(&run_to_end(&op, &plan).0)
}

/// Returns the environment of the scripts in `directory`.
fn script_env(
    fixture: &Fixture,
    op: impl Into<OpCode>,
    directory: &str,
) -> BTreeMap<String, String> {
    let (op, plan) = plan_op(fixture, op);
    let (steps, _) = run_to_end(&op, &plan);
    let calls = steps.iter().filter_map(|record| Some(as_hook_call(&record.step)?.1));
    let mut matching = calls.filter(|call| call.phase.directory(&call.hook) == directory);
    matching.next().expect("it runs").env.clone()
}

// covers: X119 X103 X125 Q3 Q6 Q7
#[test]
fn scripts_run_around_the_steps_of_the_unit_where_ganeti_runs_them() {
    let start = [
        "instance-start-pre.d 1",
        "instance-start-pre.d 2",
        "-",
        "instance-start-post.d 1",
        "instance-start-post.d 2",
        "config-update-post.d 1",
    ];
    assert_eq!(hook_order(Fixture::with_instance(), samples::startup()), start);
    let remove = [
        "instance-remove-pre.d 1",
        "-",
        "instance-remove-post.d 1",
        "instance-remove-post.d 2",
        "config-update-post.d 1",
    ];
    assert_eq!(hook_order(Fixture::with_running(), samples::remove()), remove);
    let tags = ["-", "config-update-post.d 1"];
    assert_eq!(hook_order(Fixture::with_instance(), samples::set_tags()), tags, "it has no hook");
    assert_eq!(hook_order(Fixture::new(), samples::delay()), ["-"], "it changes nothing");
}

// covers: X108
#[test]
fn group_rename_scripts_get_the_old_and_the_new_name() {
    let order = hook_order(Fixture::new(), samples::rename_group());
    let nodes = [1, 2, 3].map(|node| format!("group-rename-pre.d {node}"));
    assert_eq!(order[..3], nodes);
    let env =
        script_env(&with_scripts(Fixture::new()), samples::rename_group(), "group-rename-post.d");
    let names = ["OBJECT_TYPE", "OP_TARGET", "OLD_NAME", "NEW_NAME"];
    let values = names.map(|name| env[&format!("GANETI_{name}")].as_str());
    assert_eq!(values, ["GROUP", "default", "default", "rack1"]);
}

// covers: X102
#[test]
fn a_leaving_node_runs_its_post_scripts_before_it_leaves() {
    let remove = [
        "node-remove-pre.d 1",
        "node-remove-pre.d 2",
        "node-remove-post.d 3",
        "-",
        "node-remove-post.d 1",
        "node-remove-post.d 2",
        "config-update-post.d 1",
    ];
    assert_eq!(hook_order(Fixture::new(), samples::remove_node(3)), remove);
    let destroy = gantry_model::opcodes::ClusterDestroy {};
    assert_eq!(hook_order(Fixture::single_node(), destroy), ["cluster-destroy-post.d 1", "-"]);
}

// covers: X123 X124
#[test]
fn pre_and_post_scripts_of_a_migration_get_the_same_node_variables() {
    let fixture = with_scripts(samples::with_mirrored());
    let failover = hook_order(fixture.clone(), samples::failover());
    assert_eq!(failover[..3], ["instance-failover-pre.d 1", "instance-failover-pre.d 3", "-"]);
    assert_eq!(failover[4..6], ["instance-failover-post.d 2", "instance-failover-post.d 3"]);
    for phase in ["pre", "post"] {
        let env = script_env(&fixture, samples::migrate(), &format!("instance-migrate-{phase}.d"));
        let names = ["OLD_PRIMARY", "NEW_PRIMARY", "OLD_SECONDARY", "NEW_SECONDARY"];
        let values = names.map(|name| env[&format!("GANETI_{name}")].as_str());
        assert_eq!(values, ["node2", "node3", "node3", "node2"]);
        assert_eq!(env["GANETI_INSTANCE_PRIMARY"], "node2");
        assert_eq!(env["GANETI_MIGRATE_LIVE"], "True");
    }
    let after = script_env(&fixture, samples::migrate(), "instance-migrate-post.d");
    assert_eq!(after["GANETI_POST_INSTANCE_PRIMARY"], "node3");
    assert_eq!(after["GANETI_POST_INSTANCE_SECONDARIES"], "node2");
}

// covers: X98
#[test]
fn nodes_without_scripts_and_unreachable_nodes_get_no_hook_steps() {
    let (_, plan) = plan_op(&Fixture::with_instance(), samples::startup());
    assert_eq!(plan.hooks, None);
    let fixture = with_scripts(Fixture::with_instance());
    let op = samples::startup().into();
    let mut facts = fixture.collect_facts(&op).expect("facts");
    for (node, query, fact) in &mut facts.answers {
        if *node == node_id(2) && matches!(query, FactQuery::Hooks { .. }) {
            *fact = Fact::Unreachable { reason: "it is off".into() };
        }
    }
    let plan = crate::check(&op, &fixture.state, &facts).expect("not refused");
    let order = summarize(&run_to_end(&op, &plan).0);
    assert!(order.iter().all(|run| !run.ends_with(" 2")), "{order:?}");
}

// covers: X126
#[test]
fn grow_scripts_get_the_disk_and_the_amount() {
    let fixture = with_scripts(samples::with_mirrored());
    let order = hook_order(samples::with_mirrored(), samples::grow());
    assert_eq!(order[..3], [1, 2, 3].map(|node| format!("disk-grow-pre.d {node}")));
    let before = script_env(&fixture, samples::grow(), "disk-grow-pre.d");
    let after = script_env(&fixture, samples::grow(), "disk-grow-post.d");
    let variable =
        |env: &BTreeMap<String, String>, name: &str| env[&format!("GANETI_{name}")].clone();
    for env in [&before, &after] {
        let values = ["DISK", "AMOUNT", "ABSOLUTE"].map(|name| variable(env, name));
        assert_eq!(values, ["1", "1024", "False"]);
    }
    let sizes =
        ["INSTANCE_DISK1_SIZE", "POST_INSTANCE_DISK1_SIZE"].map(|name| variable(&after, name));
    assert_eq!(sizes, ["512", "1536"]);
}

// covers: X98 X103
#[test]
fn a_node_runs_scripts_only_while_it_is_online() {
    let mut op = NodeSetParams { offline: Some(true), ..samples::modify_node(3) };
    let going_offline = hook_order(Fixture::new(), op.clone());
    assert_eq!(going_offline[..3], ["node-modify-pre.d 1", "-", "node-modify-post.d 1"]);
    assert_eq!(going_offline[3], "config-update-post.d 1");
    let mut with_offline_node = Fixture::new();
    with_offline_node.change_node(3, |node| node.offline = true);
    op.offline = Some(false);
    let coming_online = hook_order(with_offline_node, op);
    let expected = ["node-modify-pre.d 1", "-", "node-modify-post.d 1", "node-modify-post.d 3"];
    assert_eq!(coming_online[..4], expected);
}

/// Unlike in Ganeti, the node runs no pre scripts, so it cannot veto its own demotion.
#[test]
fn a_node_cannot_veto_its_own_demotion() {
    let modify = || NodeSetParams { auto_promote: true, ..samples::modify_node(3) };
    let demotions = [
        NodeSetParams { offline: Some(true), ..modify() },
        NodeSetParams { drained: Some(true), ..modify() },
        NodeSetParams { vm_capable: Some(false), ..modify() },
        NodeSetParams { master_capable: Some(false), ..modify() },
        NodeSetParams { master_candidate: Some(false), ..modify() },
    ];
    let pre_runs = |op: NodeSetParams| {
        let mut fixture = Fixture::new();
        fixture.change_node(3, |node| node.master_candidate = true);
        let order = hook_order(fixture, op);
        order.into_iter().filter(|run| run.starts_with("node-modify-pre")).collect::<Vec<_>>()
    };
    for op in demotions {
        assert_eq!(pre_runs(op.clone()), ["node-modify-pre.d 1"], "{op:?}");
    }
    let promotion = NodeSetParams { vm_capable: Some(true), ..modify() };
    assert_eq!(pre_runs(promotion), ["node-modify-pre.d 1", "node-modify-pre.d 3"]);
    let set_offline = NodeSetParams { offline: Some(true), force: true, ..modify() };
    let facts = Fixture::new().collect_facts(&set_offline.into()).expect("facts").answers;
    assert!(facts.iter().all(|(node, _, _)| *node != node_id(3)), "it may be down: {facts:?}");
}

/// No other job runs while a node is removed, so an ordinary node must not delay the removal.
#[test]
fn scripts_of_ordinary_nodes_get_a_short_timeout_and_post_scripts_share_the_big_lock() {
    let (op, plan) = plan_op(&with_scripts(Fixture::new()), samples::remove_node(3));
    let steps = run_to_end(&op, &plan).0;
    let runs = steps.iter().filter_map(|record| Some((&record.step, as_hook_call(&record.step)?)));
    let shared = vec![(LockName::bgl(), LockMode::Shared)];
    for (step, (node, call)) in runs {
        let is_after = call.phase == HookPhase::Post && node != node_id(3);
        assert_eq!(step.keeps, is_after.then(|| shared.clone()), "{}", step.name);
        let is_short = !is_after && node != node_id(1);
        assert_eq!(call.time, if is_short { HOOKS_TIMEOUT_EXCLUSIVE } else { HOOKS_TIMEOUT });
    }
    let start = plan_op(&with_scripts(Fixture::with_instance()), samples::startup()).1;
    let runs = start.hooks.expect("scripts").runs;
    assert!(runs.iter().all(|run| run.time == HOOKS_TIMEOUT), "other jobs keep running");
}

fn denial(node: u8) -> HookFailure {
    let node = node_name(node).to_string();
    let script = "instance-start-pre.d/10-ask".into();
    HookFailure { node, script, output: "no owner".into() }
}

// covers: Q3 C213
#[test]
fn denials_are_reported_after_all_pre_scripts_and_before_any_change() {
    let (op, plan) = plan_op(&with_scripts(Fixture::with_instance()), samples::startup());
    let mut journal: Vec<StepRecord> = run_to_end(&op, &plan).0.into_iter().take(2).collect();
    let outcome = |node| NodeRunHooks::outcome(vec![denial(node)]);
    journal[0].result = Some(StepResult::Done(outcome(1)));
    let next = crate::next(&op, &plan, &journal[..1]).expect("the other node is asked, too");
    assert!(matches!(next, NextStep::Step(step) if step.is_pre_hook()));
    journal[1].result = Some(StepResult::Done(outcome(2)));
    let fault = crate::next(&op, &plan, &journal).expect_err("refused");
    assert_eq!(fault, Fault::from_hook_failures(vec![denial(1), denial(2)]));
    assert_eq!(crate::replay(&op, &plan, &journal), Ok(()));
}

// covers: X98
#[test]
fn an_unknown_outcome_is_a_denial_but_an_unreachable_node_is_not() {
    let (op, plan) = plan_op(&with_scripts(Fixture::with_instance()), samples::startup());
    let mut journal: Vec<StepRecord> = run_to_end(&op, &plan).0.into_iter().take(2).collect();
    let failed = |code| Some(StepResult::Failed(Fault::new(code, "what happened")));
    journal[1].result = failed(FaultCode::NotDelivered);
    assert!(matches!(crate::next(&op, &plan, &journal), Ok(NextStep::Step(_))));
    journal[1].result = failed(FaultCode::OutcomeUnknown);
    let fault = crate::next(&op, &plan, &journal).expect_err("refused");
    let failure = HookFailure {
        node: "node2".into(),
        script: "instance-start-pre.d".into(),
        output: "what happened".into(),
    };
    assert_eq!((fault.code, fault.hooks), (FaultCode::HooksAbort, vec![failure]));
}

#[test]
fn config_update_scripts_do_not_run_without_a_change() {
    let (op, plan) =
        plan_op(&with_scripts(Fixture::with_running()), samples::reboot(RebootType::Soft));
    let order = summarize(&run_to_end(&op, &plan).0);
    assert_eq!(order.last().map(String::as_str), Some("instance-reboot-post.d 2"));
}

// covers: X96 X97 X119 Z5
#[test]
fn the_environment_of_a_start_matches_ganeti() {
    let mut fixture = with_scripts(Fixture::with_instance());
    let mut instance = fixture.instance().clone();
    instance.os = "debootstrap+default".into();
    instance.tags = vec!["blue".into(), "web".into()];
    instance.nics = vec![nic()];
    fixture.state.instances.insert(instance.uuid, instance.into());
    let env = script_env(&fixture, samples::startup(), "instance-start-post.d");
    let disk = |idx: u32| {
        let path = format!("/srv/disks/web1/{idx}");
        [("DEV_TYPE", "file".to_owned()), ("DRIVER", "loop".into()), ("ID", path)]
            .into_iter()
            .chain([("MODE", "rw".into()), ("SIZE", "1024".into())])
            .map(move |(name, value)| (format!("INSTANCE_DISK{idx}_{name}"), value))
    };
    let mut expected: BTreeMap<String, String> = START_ENV
        .lines()
        .filter_map(|line| line.trim().split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .chain(disk(0))
        .chain(disk(1))
        .collect();
    for (name, value) in expected.clone() {
        let is_of_instance =
            name.starts_with("INSTANCE_") || name == "FORCE" || name == "OP_TARGET";
        let value = if name == "INSTANCE_STATUS" { "up".into() } else { value };
        expected.extend(is_of_instance.then(|| (format!("POST_{name}"), value)));
    }
    let prefixed = expected.into_iter().map(|(name, value)| (format!("GANETI_{name}"), value));
    // The remaining variables are UUIDs and hypervisor parameters.
    let is_rest = |name: &str| name.ends_with("_UUID") || name.contains("INSTANCE_HV_");
    let (rest, actual): (BTreeMap<_, _>, BTreeMap<_, _>) =
        env.into_iter().partition(|(name, _)| is_rest(name));
    assert_eq!(actual, prefixed.collect());
    assert_eq!(rest["GANETI_INSTANCE_HV_migration_mode"], "live");
    assert!(rest.contains_key("GANETI_INSTANCE_DISK1_UUID"), "{rest:?}");
}

fn nic() -> Nic {
    Nic::new(
        gantry_model::ids::NicUuid(uuid::Uuid::from_u128(0x70_00)),
        "aa:00:00:a5:91:58".parse().expect("valid"),
    )
}

/// The environment that Ganeti 3.1 builds, plus `INSTANCE_SECONDARY`.
const START_ENV: &str = "
    CLUSTER=cluster.example
    FORCE=False
    INSTANCE_BE_always_failover=False
    INSTANCE_BE_auto_balance=True
    INSTANCE_BE_maxmem=128
    INSTANCE_BE_minmem=128
    INSTANCE_BE_spindle_use=1
    INSTANCE_BE_vcpus=1
    INSTANCE_DISK_COUNT=2
    INSTANCE_DISK_TEMPLATE=file
    INSTANCE_HYPERVISOR=fake
    INSTANCE_MAXMEM=128
    INSTANCE_MEMORY=128
    INSTANCE_MINMEM=128
    INSTANCE_NAME=web1
    INSTANCE_NIC0_BRIDGE=xen-br0
    INSTANCE_NIC0_IP=
    INSTANCE_NIC0_LINK=xen-br0
    INSTANCE_NIC0_MAC=aa:00:00:a5:91:58
    INSTANCE_NIC0_MODE=bridged
    INSTANCE_NIC0_VLAN=
    INSTANCE_NIC_COUNT=1
    INSTANCE_OS_TYPE=debootstrap+default
    INSTANCE_PRIMARY=node2
    INSTANCE_SECONDARIES=
    INSTANCE_SECONDARY=
    INSTANCE_STATUS=down
    INSTANCE_TAGS=blue web
    INSTANCE_VCPUS=1
    MASTER=node1
    OBJECT_TYPE=INSTANCE
    OP_CODE=OP_INSTANCE_STARTUP
    OP_TARGET=web1
";

// covers: Q3 Q12
#[test]
fn a_denial_is_shown_as_in_ganeti() {
    let record = OpRecord {
        input: samples::startup().into(),
        status: gantry_model::opcodes::JobStatus::Error,
        result: None,
        created: Vec::new(),
        fault: Some(Fault::from_hook_failures(vec![denial(1)])),
        log: Vec::new(),
        start: None,
        exec: None,
        end: None,
        plan: None,
        steps: Vec::new(),
        rolling_back: None,
        priority: None,
    };
    let scripts = json!([["node1", "instance-start-pre.d/10-ask", "no owner"]]);
    assert_eq!(record.ganeti_result(), json!(["HooksAbort", [scripts]]));
}

#[test]
fn opcodes_without_updates_config_do_not_change_the_configuration() {
    for sample in samples::all() {
        let plan = sample.fixture.check(&sample.op).expect("not refused");
        let (steps, _) = run_to_end(&sample.op, &plan);
        // Submitting jobs does not change the configuration; those jobs run the hook themselves.
        // Nor does the record of which program has started a guest.
        let is_change = |delta: &ConfigDelta| {
            !matches!(delta, ConfigDelta::JobsSubmit(_) | ConfigDelta::Adoption(_))
        };
        let changes = steps.iter().any(|record| match &record.step.action {
            StepAction::Config(deltas) => deltas.iter().any(is_change),
            _ => false,
        });
        let answers = sample.fixture.collect_facts(&sample.op).expect("facts").answers;
        let runs_hook = answers.iter().any(|(_, sent, _)| *sent == scripts_query(CONFIG_UPDATE));
        let destroys_cluster = matches!(sample.op, OpCode::ClusterDestroy(_));
        // A round only records the state of a replica, and would run the hook every minute.
        let is_round = matches!(sample.op, OpCode::InstanceReplicate(_));
        assert!(runs_hook || destroys_cluster || is_round || !changes, "{}", sample.name);
    }
}
