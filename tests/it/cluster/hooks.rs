//! Tests of hooks: pre hooks can veto an opcode, post hooks cannot, and no script runs twice.

use std::collections::BTreeMap;

use gantry_model::errors::FaultCode;
use gantry_model::hooks::HookFailure;
use gantry_model::jobs::LogKind;
use gantry_model::opcodes::{JobStatus, NewJob, NodeSetParams, OpCommon, OpRequest};
use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::{CrashPlan, JobEnd, MachineNumber, SimCluster, ops};

const MASTER: MachineNumber = MachineNumber(1);
const OTHER: MachineNumber = MachineNumber(2);

const PRE: &str = "instance-start-pre.d";
const POST: &str = "instance-start-post.d";

/// Two nodes, with the stopped instance `web1` on the second.
async fn with_stopped_instance() -> SimCluster {
    let cluster = SimCluster::new(3, 2).await;
    let client = cluster.client();
    client.run_ok(ops::create("web1", OTHER)).await;
    client.run_ok(ops::shutdown("web1")).await;
    cluster.wait_until_idle().await;
    cluster
}

/// How often each script has run on a machine.
fn run_counts(cluster: &SimCluster, machine: MachineNumber) -> BTreeMap<String, usize> {
    let mut runs = BTreeMap::new();
    for command in cluster.scripts(machine).runs() {
        let path = command.program().display().to_string();
        *runs.entry(path.trim_start_matches("/fake/").to_owned()).or_default() += 1;
    }
    runs
}

fn once_each(scripts: &[&str]) -> BTreeMap<String, usize> {
    scripts.iter().map(|script| ((*script).to_owned(), 1)).collect()
}

fn warnings(end: &JobEnd) -> Vec<&str> {
    let lines = end.log.iter().filter(|line| line.kind == LogKind::Warning);
    lines.map(|line| line.text.as_str()).collect()
}

async fn n_running(cluster: &SimCluster) -> usize {
    cluster.guests().list_guests().await.expect("an in-memory fake").len()
}

// covers: Q3 X98 X119
#[test]
fn failed_pre_hooks_are_all_reported_and_abort_the_opcode() {
    simulate(async {
        let cluster = with_stopped_instance().await;
        cluster.scripts(MASTER).put(PRE, "10-quota", Some("over quota"));
        cluster.scripts(OTHER).put(PRE, "10-ask", None);
        cluster.scripts(OTHER).put(PRE, "20-owner", Some(""));
        cluster.scripts(OTHER).put(POST, "10-log", None);
        let before = cluster.state().instances.clone();
        let end = cluster.client().submit_and_wait(ops::startup("web1")).await;
        let fault = end.fault.expect("refused");
        let failure = |node: MachineNumber, script: &str, output: &str| HookFailure {
            node: ops::node_name(node).to_string(),
            script: format!("{PRE}/{script}"),
            output: output.to_owned(),
        };
        assert_eq!(fault.code, FaultCode::HooksAbort);
        let expected = [failure(MASTER, "10-quota", "over quota"), failure(OTHER, "20-owner", "")];
        assert_eq!(fault.hooks, expected);
        assert_eq!((end.status, n_running(&cluster).await), (JobStatus::Error, 0));
        assert_eq!(cluster.state().instances, before);
        let pre_hooks =
            once_each(&["instance-start-pre.d/10-ask", "instance-start-pre.d/20-owner"]);
        assert_eq!(run_counts(&cluster, OTHER), pre_hooks, "post hooks do not run after an abort");
        cluster.assert_invariants().await;
    });
}

/// A broken or compromised node must not be able to veto its own removal from service.
#[test]
fn a_node_is_marked_offline_regardless_of_its_hooks() {
    simulate(async {
        let cluster = SimCluster::new(3, 2).await;
        cluster.scripts(OTHER).put("node-modify-pre.d", "10-stay", Some("no"));
        let offline = NodeSetParams { offline: Some(true), ..ops::modify_node(OTHER) };
        cluster.client().run_ok(offline).await;
        assert!(cluster.state().nodes[&cluster.node(OTHER)].offline);
        assert_eq!(run_counts(&cluster, OTHER), once_each(&[]));
        cluster.assert_invariants().await;
    });
}

// covers: Q6 Q7 X98 X99
#[test]
fn a_failed_post_hook_is_a_warning() {
    simulate(async {
        let cluster = with_stopped_instance().await;
        cluster.scripts(OTHER).put(POST, "10-dns", Some("no server"));
        cluster.scripts(OTHER).put(POST, "20-log", None);
        cluster.scripts(MASTER).put("config-update-post.d", "10-backup", None);
        let end = cluster.client().run_ok(ops::startup("web1")).await;
        let expected = "On node2.example script instance-start-post.d/10-dns failed, output: no \
                        server";
        assert_eq!(warnings(&end), [expected]);
        assert_eq!(run_counts(&cluster, MASTER), once_each(&["config-update-post.d/10-backup"]));
        let post_hooks = cluster.scripts(OTHER).runs();
        assert_eq!(post_hooks.len(), 2, "the second script still runs");
        let env_var = |name: &str| post_hooks[0].environment()[std::ffi::OsStr::new(name)].clone();
        assert_eq!(env_var("GANETI_DATA_DIR"), "/simulated/node2.example");
        assert_eq!(env_var("GANETI_HOOKS_PHASE"), "post");
        assert_eq!(env_var("GANETI_POST_INSTANCE_STATUS"), "up");
        cluster.assert_invariants().await;
    });
}

// covers: O91 Q4
#[test]
fn a_dry_run_runs_only_pre_hooks() {
    simulate(async {
        let cluster = with_stopped_instance().await;
        cluster.scripts(OTHER).put(PRE, "10-ask", None);
        cluster.scripts(OTHER).put(POST, "10-log", None);
        let common = OpCommon { dry_run: true, ..OpCommon::default() };
        let dry = || OpRequest { common: common.clone(), ..ops::startup("web1").into() };
        let plan = cluster.client().plan(NewJob { ops: vec![dry()] }).await.expect("a plan");
        let names: Vec<&str> = plan.ops[0].steps.iter().map(|step| step.name.as_str()).collect();
        assert_eq!(names.first(), Some(&"run hooks instance-start-pre.d: 10-ask"));
        assert_eq!(names.last(), Some(&"run hooks instance-start-post.d: 10-log"));
        assert_eq!(run_counts(&cluster, OTHER), once_each(&[]), "a plan runs nothing");

        let end = cluster.client().run_ok(dry()).await;
        assert!(end.log[0].text.contains("dry-run mode requested"), "{:?}", end.log);
        assert_eq!(run_counts(&cluster, OTHER), once_each(&["instance-start-pre.d/10-ask"]));
        assert_eq!(n_running(&cluster).await, 0);
        cluster.scripts(OTHER).put(PRE, "10-ask", Some("no"));
        let end = cluster.client().submit_and_wait(dry()).await;
        assert_eq!(end.fault.map(|fault| fault.code), Some(FaultCode::HooksAbort));
        cluster.assert_invariants().await;
    });
}

// covers: X98
#[test]
fn an_agent_that_dies_while_scripts_run_does_not_run_them_again() {
    for (directory, at) in
        [PRE, POST].into_iter().flat_map(|directory| CrashAt::ALL.map(|at| (directory, at)))
    {
        simulate(async {
            let mut cluster = with_stopped_instance().await;
            cluster.scripts(OTHER).put(directory, "10-script", None);
            cluster.crash_agent_at(OTHER, CrashSpec { call: "node.run-hooks", at });
            let client = cluster.client();
            let job = client.submit_one(ops::startup("web1")).await;
            let job = tokio::task::spawn_local(async move { client.wait(job).await });
            cluster.wait_until("the agent dies", |cluster| cluster.is_down(OTHER)).await;
            cluster.restart(OTHER).await;
            let end = job.await.expect("no panic");
            let context = format!("{directory} {}: {:?}", at.as_str(), end.fault);
            // After a crash between intent and record, the result is unknown. For a pre hook, that
            // counts as a failure.
            let lost = matches!(at, CrashAt::AfterIntent | CrashAt::AfterEffect);
            let n_runs = run_counts(&cluster, OTHER).values().sum::<usize>();
            assert_eq!(n_runs, usize::from(at != CrashAt::AfterIntent), "{context}");
            assert_eq!(warnings(&end).len(), usize::from(lost), "{context}: {:?}", end.log);
            let refused = lost && directory == PRE;
            let code = end.fault.as_ref().map(|fault| fault.code);
            assert_eq!(code, refused.then_some(FaultCode::HooksAbort), "{context}");
            assert_eq!(n_running(&cluster).await, usize::from(!refused), "{context}");
            cluster.assert_invariants().await;
        });
    }
}

/// Starts an instance with hooks on its node while the master crashes at failpoint number `at`, if
/// any. Returns the failpoints that were reached.
fn run_with_crash(at: Option<usize>) -> Vec<String> {
    simulate(async {
        let mut cluster = with_stopped_instance().await;
        for directory in [PRE, POST] {
            cluster.scripts(OTHER).put(directory, "10-script", None);
        }
        cluster.arm(CrashPlan { victim: MASTER, at, victim_runs_effects: false });
        let client = cluster.client();
        let start = ops::startup("web1");
        let job = tokio::task::spawn_local(async move { client.submit_and_wait(start).await });
        let (end, points) = match at {
            None => {
                let end = job.await.expect("no panic");
                (end, cluster.disarm().0)
            }
            Some(_) => {
                cluster.wait_until("the master dies", |cluster| cluster.is_down(MASTER)).await;
                let (points, _) = cluster.disarm();
                cluster.restart(MASTER).await;
                (job.await.expect("no panic"), points)
            }
        };
        assert_eq!(end.status, JobStatus::Success, "{:?}: {:?}", points.last(), end.fault);
        let expected =
            once_each(&["instance-start-pre.d/10-script", "instance-start-post.d/10-script"]);
        assert_eq!(run_counts(&cluster, OTHER), expected, "{:?}", points.last());
        cluster.assert_invariants().await;
        points
    })
}

// covers: X98
#[test]
fn each_script_runs_once_wherever_the_master_crashes() {
    let n_points = run_with_crash(None).len();
    assert!(n_points > 20, "the hooks are steps of their own: {n_points}");
    for at in 0..n_points {
        run_with_crash(Some(at));
    }
}
