//! Tests of looking up objects by name, and of whether jobs still wait for a node.

use gantry_model::config::Instance;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{NewJob, NodeSetParams, OpCommon, OpRequest};

use super::sample::{Log, instance, node_id};

fn log_with(names: &[&str]) -> Log {
    let mut log = Log::new();
    for (number, name) in (1..).zip(names) {
        let name = InstanceName::new(name).expect("valid");
        let named = Instance { name, ..instance(number) };
        log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(named))]);
    }
    log
}

fn lookup(names: &[&str], query: &str) -> Result<String, FaultCode> {
    let log = log_with(names);
    let found = log.state.find_instance(query);
    found.map(|instance| instance.name.to_string()).map_err(|fault| fault.code)
}

// covers: C208
#[test]
fn unique_prefix_of_whole_labels_matches() {
    let names = ["web1.example.com", "web10.example.com", "web1-b.example.com"];
    for query in ["web1", "WEB1", "web1.example", "web1.example.com"] {
        assert_eq!(lookup(&names, query).as_deref(), Ok("web1.example.com"), "{query}");
    }
    for query in ["web", "web1.ex", "example.com", "web1.example.com.org"] {
        assert_eq!(lookup(&names, query), Err(FaultCode::UnknownEntity), "{query}");
    }
}

// covers: C208
#[test]
fn a_complete_name_wins_over_longer_ones() {
    let names = ["web1", "web1.example.com"];
    assert_eq!(lookup(&names, "web1").as_deref(), Ok("web1"));
}

// covers: C208
#[test]
fn ambiguous_name_is_rejected_and_lists_the_matches() {
    let names = ["web1.example.com", "web1.example.org"];
    let log = log_with(&names);
    let fault = log.state.find_instance("web1").expect_err("ambiguous");
    assert_eq!(fault.code, FaultCode::ResourceNotUnique);
    assert!(names.iter().all(|name| fault.message.contains(name)), "{}", fault.message);
}

// covers: C208
#[test]
fn objects_are_found_by_their_id() {
    let log = log_with(&["web1.example.com"]);
    let node = log.state.find_node(&node_id(1).to_string()).expect("a node");
    assert_eq!(node.name.as_str(), "node1");
    assert!(log.state.find_node("not a name").is_err());
}

#[test]
fn dry_run_does_not_abandon_a_node() {
    for dry_run in [true, false] {
        let mut log = Log::new();
        let name = log.state.nodes[&node_id(1)].name.clone();
        let op = NodeSetParams { offline: Some(true), force: true, ..NodeSetParams::new(name) };
        let common = OpCommon { dry_run, ..OpCommon::default() };
        log.submit(NewJob { ops: vec![OpRequest { op: op.into(), common }] });
        assert_eq!(log.state.is_abandoned(node_id(1)), !dry_run);
        assert_eq!(log.state.is_being_forced_offline(node_id(1)), !dry_run);
    }
}

/// A job that does not hold the node's lock cannot delay marking the node offline, so it may first
/// check after that has happened.
#[test]
fn node_stays_abandoned_after_it_is_marked_offline() {
    let mut state = Log::new().state;
    assert!(!state.is_abandoned(node_id(1)));
    let node = state.nodes.get_mut(&node_id(1)).expect("exists");
    std::sync::Arc::make_mut(node).offline = true;
    assert!(state.is_abandoned(node_id(1)));
}
