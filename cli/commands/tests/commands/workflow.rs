//! Tests of the `gantry workflow` commands.

use gantry_model::workflows::{AbortMode, WorkflowControl, WorkflowProblem};

use crate::harness::Session;

#[tokio::test(start_paused = true)]
async fn output_of_a_paused_workflow() {
    let session = Session::new();
    let problem = WorkflowProblem::new("no answer from node2").hint("repair the node");
    session.cluster.with_workflows(|workflows| workflows.problem = Some(problem));
    let lines = [
        "gantry workflow list",
        "gantry workflow list -o id,problem --json",
        "gantry workflow info 3",
        "gantry workflow watch 3",
        "gantry workflow watch 3 --json",
    ];
    session.check("workflow-paused", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn each_command_sends_its_request() {
    let session = Session::new();
    for verb in ["pause", "resume", "abort", "abort --force"] {
        let output = session.run(&format!("gantry workflow {verb} 3")).await;
        assert_eq!(output.code.0, 0, "{output:?}");
    }
    let expected = [
        WorkflowControl::Pause,
        WorkflowControl::Resume,
        WorkflowControl::Abort(AbortMode::Orderly),
        WorkflowControl::Abort(AbortMode::Forced),
    ];
    assert_eq!(session.cluster.with_workflows(|workflows| workflows.controls.clone()), expected);
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_or_a_lost_connection_only_detaches() {
    for interrupted in [true, false] {
        let session = Session { interrupted, ..Session::new() };
        session.cluster.with_workflows(|workflows| workflows.is_silent = true);
        let output = session.run("gantry workflow watch 3").await;
        assert_eq!(output.code.0, 1);
        assert!(output.stderr.contains("`gantry workflow watch 3` shows it again"), "{output:?}");
        assert!(session.cluster.with_workflows(|workflows| workflows.controls.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn maintain_sends_its_command_apart_from_what_readers_may_see() {
    let session = Session::new();
    let output = session.run("gnt-cluster maintain -f --reboot -- apt-get upgrade").await;
    assert_eq!(output.code.0, 0, "{output:?}");
    let start = session.cluster.with_workflows(|workflows| workflows.started.remove(0));
    assert_eq!(start.commands, ["apt-get upgrade", "reboot"]);
    assert!(!format!("{:?} {:?}", start.spec, start.job_defaults).contains("apt-get"));
}
