//! Tests of where hook steps run among an opcode's steps, and of the scripts' environment.

use gantry_model::config::{Nic, NicOverrides};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::jobs::OpRecord;
use gantry_model::jobs::steps::PlanRecord;
use gantry_model::opcodes::{NodeSetParams, RebootType};
use gantry_model::rpc::calls::{Answered, NodeRunHooks};
use gantry_model::rpc::facts::Fact;
use serde_json::json;

use super::*;
use crate::rig::{Rig, journal, node_id, node_name};
use crate::samples;

/// Summarizes steps as `DIRECTORY NODE` for each hook run, and one `-` for the opcode's own steps.
fn course(steps: &[StepRecord]) -> Vec<String> {
    let mut course: Vec<String> = Vec::new();
    for record in steps {
        let said = match run_of(&record.step) {
            Some((node, call)) => {
                let number = (1..10).find(|number| node_id(*number) == node).expect("a node");
                format!("{} {number}", call.phase.directory(&call.hook))
            }
            None => "-".to_owned(),
        };
        if course.last() != Some(&said) || said != "-" {
            course.push(said);
        }
    }
    course
}

fn run_of(step: &Step) -> Option<(NodeUuid, &NodeRunHooks)> {
    let Act::Call { node, call } = &step.act else { return None };
    match call.as_ref() {
        NodeCall::NodeRunHooks(call) => Some((*node, call)),
        _ => None,
    }
}

fn with_scripts(rig: Rig) -> Rig {
    Rig { scripts: samples::scripts(), ..rig }
}

fn planned(rig: &Rig, op: impl Into<OpCode>) -> (OpCode, PlanRecord) {
    let op = op.into();
    let plan = rig.check(&op).expect("not refused");
    (op, plan)
}

fn course_of(rig: Rig, op: impl Into<OpCode>) -> Vec<String> {
    let (op, plan) = planned(&with_scripts(rig), op);
    course(&journal(&op, &plan).0)
}

/// Returns the environment of the scripts in `directory`.
fn told(rig: &Rig, op: impl Into<OpCode>, directory: &str) -> BTreeMap<String, String> {
    let (op, plan) = planned(rig, op);
    let (steps, _) = journal(&op, &plan);
    let calls = steps.iter().filter_map(|record| Some(run_of(&record.step)?.1));
    let mut fitting = calls.filter(|call| call.phase.directory(&call.hook) == directory);
    fitting.next().expect("it runs").env.clone()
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
    assert_eq!(course_of(Rig::with_instance(), samples::startup()), start);
    let remove = [
        "instance-remove-pre.d 1",
        "-",
        "instance-remove-post.d 1",
        "instance-remove-post.d 2",
        "config-update-post.d 1",
    ];
    assert_eq!(course_of(Rig::with_running(), samples::remove()), remove);
    let tags = ["-", "config-update-post.d 1"];
    assert_eq!(course_of(Rig::with_instance(), samples::set_tags()), tags, "it has no hook");
    assert_eq!(course_of(Rig::new(), samples::delay()), ["-"], "it changes nothing");
}

// covers: X108
#[test]
fn a_group_tells_its_nodes_both_of_its_names() {
    let course = course_of(Rig::new(), samples::rename_group());
    let nodes = [1, 2, 3].map(|node| format!("group-rename-pre.d {node}"));
    assert_eq!(course[..3], nodes);
    let env = told(&with_scripts(Rig::new()), samples::rename_group(), "group-rename-post.d");
    let said = ["OBJECT_TYPE", "OP_TARGET", "OLD_NAME", "NEW_NAME"];
    let said = said.map(|word| env[&format!("GANETI_{word}")].as_str());
    assert_eq!(said, ["GROUP", "default", "default", "rack1"]);
}

// covers: X102
#[test]
fn what_leaves_the_cluster_runs_its_scripts_before_it_does() {
    let remove = [
        "node-remove-pre.d 1",
        "node-remove-pre.d 2",
        "node-remove-post.d 3",
        "-",
        "node-remove-post.d 1",
        "node-remove-post.d 2",
        "config-update-post.d 1",
    ];
    assert_eq!(course_of(Rig::new(), samples::remove_node(3)), remove);
    let destroy = gantry_model::opcodes::ClusterDestroy {};
    assert_eq!(course_of(Rig::alone(), destroy), ["cluster-destroy-post.d 1", "-"]);
}

// covers: X123 X124
#[test]
fn a_move_is_told_in_the_same_words_before_and_after() {
    let rig = with_scripts(samples::with_mirrored());
    let failover = course_of(rig.clone(), samples::failover());
    assert_eq!(failover[..3], ["instance-failover-pre.d 1", "instance-failover-pre.d 3", "-"]);
    assert_eq!(failover[4..6], ["instance-failover-post.d 2", "instance-failover-post.d 3"]);
    for phase in ["pre", "post"] {
        let env = told(&rig, samples::migrate(), &format!("instance-migrate-{phase}.d"));
        let words = ["OLD_PRIMARY", "NEW_PRIMARY", "OLD_SECONDARY", "NEW_SECONDARY"];
        let said = words.map(|word| env[&format!("GANETI_{word}")].as_str());
        assert_eq!(said, ["node2", "node3", "node3", "node2"]);
        assert_eq!(env["GANETI_INSTANCE_PRIMARY"], "node2");
        assert_eq!(env["GANETI_MIGRATE_LIVE"], "True");
    }
    let after = told(&rig, samples::migrate(), "instance-migrate-post.d");
    assert_eq!(after["GANETI_POST_INSTANCE_PRIMARY"], "node3");
    assert_eq!(after["GANETI_POST_INSTANCE_SECONDARIES"], "node2");
}

// covers: X98
#[test]
fn who_has_no_scripts_pays_nothing_and_neither_does_who_does_not_answer() {
    let (_, plan) = planned(&Rig::with_instance(), samples::startup());
    assert_eq!(plan.hooks, None);
    let rig = with_scripts(Rig::with_instance());
    let op = samples::startup().into();
    let mut facts = rig.facts(&op).expect("facts");
    for (node, query, fact) in &mut facts.answers {
        if *node == node_id(2) && matches!(query, FactQuery::Hooks { .. }) {
            *fact = Fact::Unreachable { reason: "it is off".into() };
        }
    }
    let plan = crate::check(&op, &rig.state, &facts).expect("not refused");
    let course = course(&journal(&op, &plan).0);
    assert!(course.iter().all(|run| !run.ends_with(" 2")), "{course:?}");
}

// covers: X126
#[test]
fn scripts_are_told_which_disk_grows_by_how_much() {
    let rig = with_scripts(samples::with_mirrored());
    let course = course_of(samples::with_mirrored(), samples::grow());
    assert_eq!(course[..3], [1, 2, 3].map(|node| format!("disk-grow-pre.d {node}")));
    let before = told(&rig, samples::grow(), "disk-grow-pre.d");
    let after = told(&rig, samples::grow(), "disk-grow-post.d");
    let of = |env: &BTreeMap<String, String>, name: &str| env[&format!("GANETI_{name}")].clone();
    for env in [&before, &after] {
        let told = ["DISK", "AMOUNT", "ABSOLUTE"].map(|name| of(env, name));
        assert_eq!(told, ["1", "1024", "False"]);
    }
    let sizes = ["INSTANCE_DISK1_SIZE", "POST_INSTANCE_DISK1_SIZE"].map(|name| of(&after, name));
    assert_eq!(sizes, ["512", "1536"]);
}

// covers: X98 X103
#[test]
fn a_node_runs_scripts_while_it_is_in_use() {
    let mut op = NodeSetParams { offline: Some(true), ..samples::modify_node(3) };
    let leaves = course_of(Rig::new(), op.clone());
    assert_eq!(leaves[..3], ["node-modify-pre.d 1", "-", "node-modify-post.d 1"]);
    assert_eq!(leaves[3], "config-update-post.d 1");
    let mut away = Rig::new();
    away.change_node(3, |node| node.offline = true);
    op.offline = Some(false);
    let comes = course_of(away, op);
    let expected = ["node-modify-pre.d 1", "-", "node-modify-post.d 1", "node-modify-post.d 3"];
    assert_eq!(comes[..4], expected);
}

/// Unlike in Ganeti, the node runs no pre scripts, so it cannot veto its own demotion.
#[test]
fn a_node_has_no_say_in_what_is_taken_from_it() {
    let modify = || NodeSetParams { auto_promote: true, ..samples::modify_node(3) };
    let taken = [
        NodeSetParams { offline: Some(true), ..modify() },
        NodeSetParams { drained: Some(true), ..modify() },
        NodeSetParams { vm_capable: Some(false), ..modify() },
        NodeSetParams { master_capable: Some(false), ..modify() },
        NodeSetParams { master_candidate: Some(false), ..modify() },
    ];
    let asked = |op: NodeSetParams| {
        let mut rig = Rig::new();
        rig.change_node(3, |node| node.master_candidate = true);
        let course = course_of(rig, op);
        course.into_iter().filter(|run| run.starts_with("node-modify-pre")).collect::<Vec<_>>()
    };
    for op in taken {
        assert_eq!(asked(op.clone()), ["node-modify-pre.d 1"], "{op:?}");
    }
    let given = NodeSetParams { vm_capable: Some(true), ..modify() };
    assert_eq!(asked(given), ["node-modify-pre.d 1", "node-modify-pre.d 3"]);
    let leaves = NodeSetParams { offline: Some(true), force: true, ..modify() };
    let facts = Rig::new().facts(&leaves.into()).expect("facts").answers;
    assert!(facts.iter().all(|(node, _, _)| *node != node_id(3)), "it may be silent: {facts:?}");
}

/// No other job runs while a node is removed, so an ordinary node must not delay the removal.
#[test]
fn the_cluster_waits_shortly_for_scripts_of_ordinary_nodes_and_not_for_those_afterwards() {
    let (op, plan) = planned(&with_scripts(Rig::new()), samples::remove_node(3));
    let steps = journal(&op, &plan).0;
    let runs = steps.iter().filter_map(|record| Some((&record.step, run_of(&record.step)?)));
    let shared = vec![(LockName::bgl(), LockMode::Shared)];
    for (step, (node, call)) in runs {
        let is_after = call.phase == HookPhase::Post && node != node_id(3);
        assert_eq!(step.keeps, is_after.then(|| shared.clone()), "{}", step.name);
        let is_short = !is_after && node != node_id(1);
        assert_eq!(call.time, if is_short { HOOKS_TIME_ALONE } else { HOOKS_TIME });
    }
    let start = planned(&with_scripts(Rig::with_instance()), samples::startup()).1;
    let runs = start.hooks.expect("scripts").runs;
    assert!(runs.iter().all(|run| run.time == HOOKS_TIME), "others go on meanwhile");
}

fn denial(node: u8) -> HookFailure {
    let node = node_name(node).to_string();
    let script = "instance-start-pre.d/10-ask".into();
    HookFailure { node, script, output: "no owner".into() }
}

// covers: Q3 C213
#[test]
fn who_refuses_is_named_when_all_were_asked_and_nothing_was_done() {
    let (op, plan) = planned(&with_scripts(Rig::with_instance()), samples::startup());
    let mut journal: Vec<StepRecord> = journal(&op, &plan).0.into_iter().take(2).collect();
    let outcome = |node| NodeRunHooks::outcome(vec![denial(node)]);
    journal[0].result = Some(StepResult::Done(outcome(1)));
    let next = crate::next(&op, &plan, &journal[..1]).expect("the other node is asked, too");
    assert!(matches!(next, Next::Step(step) if step.asks_leave()));
    journal[1].result = Some(StepResult::Done(outcome(2)));
    let fault = crate::next(&op, &plan, &journal).expect_err("refused");
    assert_eq!(fault, Fault::denied_by(vec![denial(1), denial(2)]));
    assert_eq!(crate::replay(&op, &plan, &journal), Ok(()));
}

// covers: X98
#[test]
fn a_script_that_may_have_run_has_not_agreed_and_a_node_that_is_gone_need_not() {
    let (op, plan) = planned(&with_scripts(Rig::with_instance()), samples::startup());
    let mut journal: Vec<StepRecord> = journal(&op, &plan).0.into_iter().take(2).collect();
    let failed = |code| Some(StepResult::Failed(Fault::new(code, "what happened")));
    journal[1].result = failed(FaultCode::NotDelivered);
    assert!(matches!(crate::next(&op, &plan, &journal), Ok(Next::Step(_))));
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
fn a_change_that_a_unit_did_not_make_is_not_announced() {
    let (op, plan) = planned(&with_scripts(Rig::with_running()), samples::reboot(RebootType::Soft));
    let course = course(&journal(&op, &plan).0);
    assert_eq!(course.last().map(String::as_str), Some("instance-reboot-post.d 2"));
}

// covers: X96 X97 X119 Z5
#[test]
fn a_start_tells_what_ganeti_tells() {
    let mut rig = with_scripts(Rig::with_instance());
    let mut instance = rig.instance().clone();
    instance.os = "debootstrap+default".into();
    instance.tags = vec!["blue".into(), "web".into()];
    instance.nics = vec![nic()];
    rig.state.instances.insert(instance.uuid, instance.into());
    let env = told(&rig, samples::startup(), "instance-start-post.d");
    let disk = |idx: u32| {
        let path = format!("/srv/disks/web1/{idx}");
        [("DEV_TYPE", "file".to_owned()), ("DRIVER", "loop".into()), ("ID", path)]
            .into_iter()
            .chain([("MODE", "rw".into()), ("SIZE", "1024".into())])
            .map(move |(name, value)| (format!("INSTANCE_DISK{idx}_{name}"), value))
    };
    let mut expected: BTreeMap<String, String> = START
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
    let named = expected.into_iter().map(|(name, value)| (format!("GANETI_{name}"), value));
    // The remaining variables are UUIDs and hypervisor parameters.
    let is_rest = |name: &str| name.ends_with("_UUID") || name.contains("INSTANCE_HV_");
    let (rest, said): (BTreeMap<_, _>, BTreeMap<_, _>) =
        env.into_iter().partition(|(name, _)| is_rest(name));
    assert_eq!(said, named.collect());
    assert_eq!(rest["GANETI_INSTANCE_HV_migration_mode"], "live");
    assert!(rest.contains_key("GANETI_INSTANCE_DISK1_UUID"), "{rest:?}");
}

fn nic() -> Nic {
    Nic {
        network: None,
        uuid: gantry_model::ids::NicUuid(uuid::Uuid::from_u128(0x70_00)),
        mac: "aa:00:00:a5:91:58".into(),
        ip: None,
        name: None,
        nicparams: NicOverrides::default(),
    }
}

/// The environment that Ganeti 3.1 builds, plus `INSTANCE_SECONDARY`.
const START: &str = "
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
fn a_refusal_is_shown_as_ganetis() {
    let record = OpRecord {
        input: samples::startup().into(),
        status: gantry_model::opcodes::JobStatus::Error,
        result: None,
        fault: Some(Fault::denied_by(vec![denial(1)])),
        log: Vec::new(),
        start: None,
        exec: None,
        end: None,
        plan: None,
        steps: Vec::new(),
        unwinding: None,
        priority: None,
    };
    let scripts = json!([["node1", "instance-start-pre.d/10-ask", "no owner"]]);
    assert_eq!(record.shown_result(), json!(["HooksAbort", [scripts]]));
}

#[test]
fn a_unit_that_says_it_changes_nothing_does_not() {
    for sample in samples::all() {
        let plan = sample.rig.check(&sample.op).expect("not refused");
        let (steps, _) = journal(&sample.op, &plan);
        // Submitting jobs does not change the configuration; those jobs run the hook themselves.
        let is_change = |delta: &ConfigDelta| !matches!(delta, ConfigDelta::JobsSubmit(_));
        let changes = steps.iter().any(|record| match &record.step.act {
            Act::Config(deltas) => deltas.iter().any(is_change),
            _ => false,
        });
        let asked = sample.rig.facts(&sample.op).expect("facts").answers;
        let is_told = asked.iter().any(|(_, asked, _)| *asked == query(CONFIG_UPDATE));
        let goes = matches!(sample.op, OpCode::ClusterDestroy(_));
        assert!(is_told || goes || !changes, "{}", sample.name);
    }
}
