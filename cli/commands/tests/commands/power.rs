//! Tests of `gantry node power` and `gantry node health`.

use gantry_model::oob::OobAction;
use gantry_model::opcodes::{OobCommand, OpCode};
use gantry_model::units::Millis;
use serde_json::{Value, json};

use crate::harness::Session;

/// The result of an out-of-band command for the named nodes, or for node1 and node2 if none is
/// named. node2 has no OOB helper, and the helper of node3 fails.
pub(crate) fn oob_result(op: &OobCommand) -> Value {
    let helper_output = match op.command {
        OobAction::PowerStatus => "{\"powered\": true}",
        OobAction::Health => "[[\"temp\", \"OK\"], [\"disk0\", \"CRITICAL\"]]",
        OobAction::PowerCycle | OobAction::PowerOff | OobAction::PowerOn => "",
    };
    let data: Value = serde_json::from_str(helper_output).unwrap_or_default();
    let mut names: Vec<&str> = op.node_names.iter().map(|name| name.as_str()).collect();
    if names.is_empty() {
        names = vec!["node1.example", "node2.example"];
    }
    let node_result = |name: &str| match name {
        "node2.example" => json!([[0, name], [3, null]]),
        "node3.example" => json!([[0, name], [2, null]]),
        _ => json!([[0, name], [0, data]]),
    };
    names.into_iter().map(node_result).collect()
}

// covers: C115 T69
#[tokio::test(start_paused = true)]
async fn power_reports_the_result_for_each_node() {
    let session = Session::new();
    let lines = [
        "gnt-node power on node1.example",
        "gnt-node power status",
        "gnt-node power status --no-headers --separator=: node1.example",
        "gnt-node power status --json node1.example",
        "gnt-node power -f off node1.example node3.example",
        "gnt-node power off --ignore-status --force --oob-timeout 90 node1.example",
        "gnt-node power -f --auto-promote --submit --priority high off node1.example",
    ];
    session.check("node-power", &lines).await;
    let names: Vec<String> =
        session.cluster.opcodes().iter().map(|request| request.op.summary()).collect();
    let off = ["NODE_SET_PARAMS(node1.example)", "NODE_SET_PARAMS(node3.example)", "OOB_COMMAND"];
    assert_eq!(names[4..7], off, "{names:?}");
    let OpCode::OobCommand(op) = &session.cluster.opcodes()[7].op else { panic!("{names:?}") };
    assert!(op.ignore_status && !op.prove);
    assert_eq!((op.timeout.0, op.power_delay.0), (Millis(90_000), Millis(2_000)));
}

// covers: C115 C216
#[tokio::test(start_paused = true)]
async fn power_off_needs_node_names_and_confirmation() {
    let lines = ["gnt-node power off", "gnt-node power off node1.example"];
    let session = Session::new();
    session.check("node-power-refused", &lines).await;
    assert!(session.cluster.submitted().is_empty());
}

// covers: C124 T69
#[tokio::test(start_paused = true)]
async fn health_has_a_line_for_each_item() {
    let lines = [
        "gnt-node health node1.example",
        "gnt-node health",
        "gnt-node health --no-headers --separator=, --oob-timeout 5 node1.example node3.example",
    ];
    Session::new().check("node-health", &lines).await;
}
