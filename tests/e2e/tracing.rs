//! Tests that one trace ID follows a command from the command line down to the guest's QMP monitor.

use crate::fixture::{Cluster, LaunchOptions, Output, require_qemu};

/// Parses the trace ID that a command with `-d` has printed.
fn parse_trace_id(output: &Output) -> String {
    let (_, rest) =
        output.stderr.split_once("trace=").unwrap_or_else(|| panic!("no trace: {output}"));
    let trace: String = rest.chars().take_while(|c| c.is_ascii_hexdigit() || *c == '-').collect();
    assert_eq!(trace.len(), 36, "{output}");
    trace
}

fn start_with_args(args: &[&str]) -> Cluster {
    let mut cluster = Cluster::create();
    let args = args.iter().map(ToString::to_string).collect();
    cluster.start_with(1, &LaunchOptions { args, ..LaunchOptions::default() });
    cluster
}

fn daemon_log(cluster: &Cluster) -> String {
    cluster.node(1).daemon.as_ref().expect("it runs").stderr()
}

#[test]
#[ignore = "needs QEMU"]
fn a_start_is_found_by_its_trace_down_to_qmp() {
    require_qemu();
    let cluster = start_with_args(&["--log-level", "debug"]);
    let added = cluster.add_instance("web1.t", &["-d"]);
    added.success();
    let trace = parse_trace_id(&added);
    let log = daemon_log(&cluster);
    let trace_lines: Vec<&str> = log.lines().filter(|line| line.contains(&trace)).collect();
    for message in ["job ended", "node call done", "qmp command"] {
        assert!(
            trace_lines.iter().any(|line| line.contains(message)),
            "{message}: {trace_lines:#?}"
        );
    }
    let other = cluster.gantry(&["instance", "shutdown", "web1.t", "-d"]);
    other.success();
    assert_ne!(parse_trace_id(&other), trace, "each command has its own");
}

#[test]
fn a_log_in_json_has_the_trace_in_a_field() {
    let cluster = start_with_args(&["--log-format", "json"]);
    let output = cluster.gantry(&["debug", "delay", "-n", "node1.t", "0.01", "-d"]);
    output.success();
    let trace = parse_trace_id(&output);
    let log = daemon_log(&cluster);
    let lines = log.lines().map(|line| {
        serde_json::from_str::<serde_json::Value>(line)
            .unwrap_or_else(|error| panic!("{error}: {line}"))
    });
    let lines: Vec<_> = lines.collect();
    let is_job_end = |line: &&serde_json::Value| line["fields"]["message"] == "job ended";
    let ended = lines.iter().find(is_job_end).expect("the job has ended");
    assert_eq!(ended["fields"]["trace"], trace);
    let is_node_call = |line: &&serde_json::Value| line["fields"]["message"] == "node call done";
    let call = lines.iter().find(is_node_call).expect("the node was called");
    assert_eq!(call["span"]["trace"], trace, "{call}");
}
