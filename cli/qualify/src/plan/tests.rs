//! Tests of the plans for invented clusters.

use clap::Parser;
use gantry_model::config::{NicMode, NicParams};
use gantry_model::messages::SystemInfo;

use super::*;
use crate::args::Args;
use crate::site::{Group, Network, Node, Repository};

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    args: Args,
}

/// A cluster with one node for each processor, all of them voters that could be fenced.
fn site(processors: &[&str]) -> Site {
    let node = |(index, processor): (usize, &&str)| Node {
        name: format!("node{index}.example").parse().expect("valid"),
        group: Number(0),
        is_master: index == 0,
        is_voter: true,
        is_offline: false,
        takes_instances: true,
        has_instances: false,
        can_be_fenced_by_power: true,
        cpus: None,
        memory: None,
        system: Some(SystemInfo { processor: (*processor).to_owned(), ..SystemInfo::default() }),
    };
    Site {
        nodes: processors.iter().enumerate().map(node).collect(),
        groups: vec![Group { allowed_storages: vec!["drbd".into(), "plain".into()] }],
        hypervisors: vec![HypervisorKind::Kvm],
        storages: vec![DiskTemplate::Drbd, DiskTemplate::Plain],
        has_auto_failover: true,
        ..Site::default()
    }
}

fn plan(site: &Site, options: &str) -> Result<Plan, PlanError> {
    let words = std::iter::once("qualify").chain(options.split_whitespace());
    make_plan(site, &Selection::resolve(site, &CommandLine::parse_from(words).args)?)
}

/// The node and the peer of each planned check of one kind.
fn routes(plan: &Plan, check: Check) -> Vec<(usize, Option<usize>)> {
    let subjects = plan.planned().into_iter().filter(|outcome| outcome.check == check);
    let route = |subject: Subject| (subject.node.expect("a node").0, subject.peer.map(|n| n.0));
    subjects.map(|outcome| route(outcome.subject)).collect()
}

fn is_skipped(plan: &Plan, reason: Omission) -> bool {
    plan.decided.iter().any(|outcome| outcome.verdict == Verdict::Skipped { reason })
}

#[test]
fn each_node_writes_to_each_storage_and_sends_and_receives_a_guest() {
    let plan = plan(&site(&["a", "a", "a"]), "").expect("a plan");
    assert_eq!(routes(&plan, Check::Write).len(), 6);
    assert_eq!(routes(&plan, Check::Migrate), [(0, Some(1)), (1, Some(2)), (2, Some(0))].repeat(2));
    assert_eq!(routes(&plan, Check::Failover), [(1, Some(0)), (2, Some(1)), (0, Some(2))]);
    assert_eq!(routes(&plan, Check::ChangeProcessor), []);
}

#[test]
fn a_guest_starts_on_each_type_of_processor_and_visits_each_other_type() {
    let plan = plan(&site(&["a", "a", "b", "c"]), "--skip storage").expect("a plan");
    let journey = |trial: &GuestTrial| (trial.placement.node.0, trial.steps[1]);
    let expected = [(0, 2), (0, 3), (2, 0), (2, 3), (3, 0), (3, 2)];
    assert_eq!(
        Vec::from_iter(plan.guests.iter().map(journey)),
        expected.map(|(from, to)| (from, Step::ChangeProcessor(Number(to))))
    );
}

#[test]
fn a_silent_node_fails_and_gets_no_guest() {
    let mut site = site(&["a", "a", "a"]);
    site.nodes[1].system = None;
    let plan = plan(&site, "").expect("a plan");
    assert_eq!(plan.decided[0].verdict, Verdict::Failed { reason: Problem::NodeSilent });
    assert_eq!(routes(&plan, Check::Migrate), [(0, Some(2)), (2, Some(0))].repeat(2));
}

#[test]
fn a_single_node_says_what_it_cannot_test() {
    let plan = plan(&site(&["a"]), "").expect("a plan");
    assert_eq!(plan.guests[0].steps, [Step::Write, Step::Grow, Step::Kill, Step::Snapshot]);
    assert!(is_skipped(&plan, Omission::NoOtherNode) && is_skipped(&plan, Omission::NoRepository));
}

#[test]
fn a_repository_with_object_lock_is_only_used_if_it_is_named() {
    let mut site = site(&["a"]);
    let name = "offsite".parse().expect("valid");
    site.repositories.push(Repository { name, is_s3: true, has_object_lock: true });
    assert!(is_skipped(&plan(&site, "").expect("a plan"), Omission::ObjectLock));
    let named = plan(&site, "--repository offsite").expect("a plan");
    assert_eq!(routes(&named, Check::Backup).len(), 1);
}

#[test]
fn each_vlan_of_a_trunk_is_tested_between_neighbours() {
    let mut site = site(&["a", "a", "a"]);
    let trunk = NicParams { mode: NicMode::Bridged, link: "br0".into(), vlan: ":10:20".into() };
    site.networks.push(Network { connections: [(Number(0), trunk)].into(), ..Network::default() });
    let plan = plan(&site, "").expect("a plan");
    assert_eq!(plan.networks[0].vlans, [Some(10), Some(20)]);
    assert_eq!(routes(&plan, Check::Network), [(0, Some(1)), (1, Some(2)), (2, Some(0))].repeat(2));
}

#[test]
fn no_node_is_switched_off_unless_it_is_named() {
    let site = site(&["a", "a", "a"]);
    assert_eq!(routes(&plan(&site, "").expect("a plan"), Check::Fence), []);
    assert_eq!(routes(&plan(&site, "--fence node2").expect("a plan"), Check::Fence), [(2, None)]);
}

#[test]
fn a_node_that_the_cluster_needs_is_not_switched_off() {
    type Change = fn(&mut Site);
    let cases: [(Change, &str); 5] = [
        (|site| site.nodes[2].has_instances = true, "of an instance"),
        (|site| site.nodes[2].is_master = true, "it is the master"),
        (|site| site.nodes[2].can_be_fenced_by_power = false, "power control"),
        (|site| site.nodes[1].system = None, "needs its vote"),
        (|site| site.nodes[1].is_voter = false, "needs its vote"),
    ];
    for (change, reason) in cases {
        let mut site = site(&["a", "a", "a"]);
        change(&mut site);
        let error = plan(&site, "--fence node2").expect_err("refused").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn an_unknown_name_is_refused_with_the_known_ones() {
    let error = plan(&site(&["a"]), "--storage rbd").expect_err("refused");
    assert_eq!(error.to_string(), "--storage: rbd is unknown; the cluster has drbd, plain");
}
