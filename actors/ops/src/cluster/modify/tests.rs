//! Tests of OP_CLUSTER_SET_PARAMS.

use std::collections::BTreeMap;

use gantry_model::config::{DiskTemplate, NicMode, NicOverrides, PolicyChange, SpecBounds};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::{ClusterSetParams, InstanceCreate, NicRequest};
use gantry_model::params::{BackendOverrides, DefaultsChange, HypervisorKind, KvmOverrides};
use gantry_model::rpc::facts::Fact;
use gantry_model::verify::{Code, HealthReport, Problem};

use crate::fixture::{FakeNodes, Fixture, all_steps, node_id, node_name};
use crate::samples::disks::with_lvm;
use crate::samples::{
    auto_failover, create, create_mirrored, failover, set_pool_size, with_oob_helper,
};

// covers: O12 P31
#[test]
fn a_pool_has_at_least_one_candidate() {
    let error_message =
        |op: ClusterSetParams| crate::check_arguments(&op.into()).expect_err("refused").message;
    assert_eq!(error_message(ClusterSetParams::default()), "Please pass at least one modification");
    assert!(error_message(set_pool_size(0)).starts_with("candidate_pool_size is 0"));
    assert_eq!(crate::check_arguments(&set_pool_size(1).into()), Ok(()));
}

// covers: O12 P31 P32
#[test]
fn a_larger_pool_is_filled_at_once() {
    let mut fixture = Fixture::new();
    let locks = [
        "cluster/BGL Hold(Shared)",
        "cluster/settings Hold(Exclusive)",
        "node/[lockset] Hold(Exclusive)",
    ];
    assert_eq!(fixture.locks(set_pool_size(2)), [locks]);
    let op = set_pool_size(2).into();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let message = " - INFO: Promoted nodes to master candidate role: node2";
    assert_eq!(steps[0].log_message.as_deref(), Some(message));
    fixture.run(set_pool_size(2));
    let candidates = fixture.state.nodes.values().filter(|node| node.master_candidate);
    let names: Vec<&str> = candidates.map(|node| node.name.as_str()).collect();
    assert_eq!(names, ["node1", "node2"]);
    assert_eq!(fixture.state.cluster.as_ref().expect("there is one").candidate_pool_size, 2);
}

// covers: O12 P31
#[test]
fn shrinking_the_pool_demotes_no_node() {
    let mut fixture = Fixture::new();
    fixture.run(set_pool_size(3));
    let op = set_pool_size(1).into();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let message = " - INFO: Note: more nodes are candidates (3) than desired (1)";
    assert_eq!((steps.len(), steps[0].log_message.as_deref()), (1, Some(message)));
    fixture.run(set_pool_size(1));
    assert!(fixture.state.nodes.values().all(|node| node.master_candidate));
}

// covers: O12 X150
#[test]
fn the_default_allocator_is_stored_with_its_parameters() {
    let mut fixture = Fixture::new();
    let params = BTreeMap::from([("rack".to_owned(), "7".to_owned())]);
    let op = |name: &str| ClusterSetParams {
        default_iallocator: Some(name.to_owned()),
        default_iallocator_params: Some(params.clone()),
        ..ClusterSetParams::default()
    };
    let fault = crate::check_arguments(&op("/bin/ours").into()).expect_err("a path");
    assert!(fault.message.starts_with("default_iallocator \"/bin/ours\""), "{fault:?}");
    for name in ["ours", ""] {
        fixture.run(op(name));
        let settings = &fixture.state.cluster.as_ref().expect("there is one").settings;
        assert_eq!(settings.default_iallocator, name);
        assert_eq!(settings.default_iallocator_params, params);
    }
}

// covers: O12 Q28
#[test]
fn job_limits_change_independently_and_are_at_least_1() {
    let running = |jobs| ClusterSetParams { max_running_jobs: jobs, ..Default::default() };
    let tracked = |jobs| ClusterSetParams { max_tracked_jobs: jobs, ..Default::default() };
    for (op, field) in
        [(running(Some(0)), "max_running_jobs"), (tracked(Some(0)), "max_tracked_jobs")]
    {
        let fault = crate::check_arguments(&op.into()).expect_err("refused");
        assert_eq!(fault.message, format!("{field} is 0, it must be at least 1"));
    }
    let mut fixture = Fixture::new();
    let jobs = |fixture: &Fixture| {
        let cluster = fixture.state.cluster.as_ref().expect("there is one");
        (cluster.max_running_jobs, cluster.max_tracked_jobs)
    };
    let (_, unchanged) = jobs(&fixture);
    fixture.run(running(Some(1)));
    assert_eq!(jobs(&fixture), (1, unchanged));
    fixture.run(tracked(Some(7)));
    assert_eq!(jobs(&fixture), (1, 7));
}

// covers: O12
#[test]
fn a_concurrent_change_is_not_overwritten() {
    let mut fixture = Fixture::new();
    let op = set_pool_size(2).into();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    fixture.run(set_pool_size(3));
    let fault = fixture.execute(&steps[0].action).expect_err("another serial");
    assert_eq!((fault.code, fault.retryable), (FaultCode::WrongState, true));
    assert!(fixture.state.nodes[&node_id(3)].master_candidate, "{}", node_name(3));
}

#[test]
fn auto_failover_needs_three_nodes_and_an_oob_program() {
    let error_message = |fixture: &Fixture| fixture.check_error(auto_failover(true)).1;
    assert!(error_message(&Fixture::single_node()).contains("needs three nodes in use"));
    assert!(error_message(&Fixture::new()).contains("no node has an oob_program"));
    let mut fixture = with_oob_helper();
    fixture.run(create_mirrored());
    fixture.change_node(3, |node| {
        node.ndparams.oob_program = Some("!".into());
    });
    let lines = |fixture: &Fixture| {
        let op = auto_failover(true).into();
        let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
        steps[0].log_message.clone()
    };
    assert_eq!(lines(&fixture), None, "it is on node 2");
    fixture.run(failover());
    let text = " - WARNING: instance web1 will not fail over if its node dies: Gantry cannot \
                confirm that node node3 is dead: it has no oob_program, fence_agent or watchdog";
    assert_eq!(lines(&fixture).as_deref(), Some(text));
    let candidates = fixture.state.pool_status_without(&Default::default()).current;
    fixture.run(auto_failover(true));
    let cluster = fixture.state.cluster.clone().expect("there is one");
    assert!(cluster.settings.auto_failover);
    let now = fixture.state.pool_status_without(&Default::default()).current;
    assert_eq!(now, candidates, "the pool is left alone");
    fixture.run(auto_failover(false));
    assert!(!fixture.state.cluster.as_ref().expect("there is one").settings.auto_failover);
}

#[test]
fn auto_failover_and_its_oob_program_can_be_set_together() {
    let mut fixture = Fixture::new();
    let mut op = auto_failover(true);
    op.ndparams = Some(BTreeMap::from([("oob_program".into(), "/bin/oob".into())]));

    fixture.run(op);

    assert!(fixture.state.has_auto_failover());
}

// covers: O12
#[test]
fn only_the_specified_defaults_and_policy_values_change() {
    let mut fixture = Fixture::new();
    fixture.run(create());
    let before = fixture.state.cluster.as_ref().expect("there is one").clone();
    let kvm = KvmOverrides::default();
    let hvparams = DefaultsChange { kvm: Some(kvm), ..DefaultsChange::default() };
    let std = BTreeMap::from([("disk-size".to_owned(), 2048)]);
    let op = ClusterSetParams {
        hvparams: Some(hvparams),
        beparams: Some(BackendOverrides { vcpus: Some(2), ..BackendOverrides::default() }),
        nicparams: Some(NicOverrides { link: Some("br1".into()), ..NicOverrides::default() }),
        ipolicy: Some(PolicyChange { std, ..PolicyChange::default() }),
        ..ClusterSetParams::default()
    };
    fixture.run(op);
    let cluster = fixture.state.cluster.as_ref().expect("there is one");
    assert_eq!(cluster.hvparams, before.hvparams);
    assert_eq!((cluster.beparams.vcpus, cluster.beparams.maxmem), (2, before.beparams.maxmem));
    assert_eq!(
        (cluster.nicparams.link.as_str(), cluster.nicparams.mode),
        ("br1", NicMode::Bridged)
    );
    assert_eq!(
        (cluster.policy.std.disk_size, &cluster.policy.bounds),
        (2048, &before.policy.bounds)
    );
}

// covers: O12
#[test]
fn defaults_that_would_make_an_instance_invalid_are_refused() {
    let mut fixture = Fixture::new();
    fixture.run(InstanceCreate { nics: vec![NicRequest::default()], ..create() });
    let error_message =
        |op: ClusterSetParams| fixture.check(&op.into()).expect_err("refused").message;
    let routed = NicOverrides { mode: Some(NicMode::Routed), ..NicOverrides::default() };
    let text = error_message(ClusterSetParams { nicparams: Some(routed), ..Default::default() });
    assert!(text.starts_with("Cannot apply the change: interface 0 of instance"), "{text}");
    let none = BackendOverrides { vcpus: Some(0), ..BackendOverrides::default() };
    let text = error_message(ClusterSetParams { beparams: Some(none), ..Default::default() });
    assert_eq!(text, "backend parameter vcpus must not be 0");
}

// covers: O12 P4
#[test]
fn instances_that_violate_a_new_policy_cause_a_warning() {
    let mut fixture = Fixture::new();
    fixture.run(create());
    let std = ["cpu-count", "disk-count", "disk-size", "memory-size", "nic-count", "spindle-use"];
    let bounds = SpecBounds { min: SpecBounds::default().max, max: SpecBounds::default().max };
    let std = std.map(|name| (name.to_owned(), bounds.max.get(name).expect("known")));
    let ipolicy =
        PolicyChange { minmax: Some(vec![bounds]), std: std.into(), ..Default::default() };
    let op = ClusterSetParams { ipolicy: Some(ipolicy), ..ClusterSetParams::default() }.into();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let message = steps[0].log_message.as_deref().expect("a warning");
    assert!(message.starts_with(" - WARNING: After the ipolicy change the following"), "{message}");
}

// covers: O12 X150
#[test]
fn an_allocator_that_the_master_does_not_have_is_refused() {
    let op = ClusterSetParams { default_iallocator: Some("missing".into()), ..Default::default() };
    let text = "node node1: iallocator module 'missing' not found";
    assert_eq!(Fixture::new().check_error(op).1, text);
}

// covers: O12 C26
#[test]
fn unusable_defaults_are_refused_only_if_every_node_rejects_them() {
    let kvm = KvmOverrides::default();
    let hvparams = Some(DefaultsChange { kvm: Some(kvm), ..Default::default() });
    let op = ClusterSetParams { hvparams, ..Default::default() };
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| cluster.enabled_hypervisors.push(HypervisorKind::Kvm));
    fixture.can_run = Fact::No { reason: "there is no kernel /boot/none".into() };
    let (code, text) = fixture.check_error(op.clone());
    assert_eq!(code, FaultCode::WrongInput);
    let prefix = "hvparams: no node can use these values: node node1: there is no kernel";
    assert!(text.starts_with(prefix), "{text}");
    fixture.unreachable.insert(node_id(3));
    let op = op.into();
    let message =
        all_steps(&op, &fixture.check(&op).expect("one may have it"))[0].log_message.clone();
    let message = message.expect("warnings");
    let warning = " - WARNING: Guests with these defaults cannot start: node node1: there is no";
    assert!(message.starts_with(warning), "{message}");
}

/// Enables `rbd` while the nodes 2 and 3 report `problem`, and returns the job's log.
fn enable_rbd_despite(problem: &Problem) -> Result<String, Fault> {
    let mut fixture = Fixture::new();
    for node in [2, 3] {
        let report =
            HealthReport { problems: vec![problem.clone()], ..FakeNodes::healthy_report() };
        fixture.nodes.health_reports.insert(node_id(node), report);
    }
    let mut templates =
        fixture.state.cluster.as_ref().expect("exists").enabled_disk_templates.clone();
    templates.push(DiskTemplate::Rbd);
    let op =
        ClusterSetParams { enabled_disk_templates: Some(templates), ..Default::default() }.into();
    let steps = all_steps(&op, &fixture.check(&op)?);
    Ok(steps[0].log_message.clone().unwrap_or_default())
}

#[test]
fn a_storage_cluster_is_refused_with_all_nodes_that_cannot_use_it() {
    let problem = Problem::new(Code::NodeStorage, "it has no key".into(), "copy it".into());
    let message = enable_rbd_despite(&problem).expect_err("refused").message;
    for part in ["node2", "node3", ": it has no key; copy it"] {
        assert_eq!(message.matches(part).count(), 1, "{message}");
    }
}

#[test]
fn a_degraded_storage_cluster_is_accepted_with_a_warning() {
    let problem = Problem::new(Code::GroupStorage, "an OSD is down".into(), "start it".into());
    let log = enable_rbd_despite(&problem).expect("accepted");
    assert_eq!(log.matches("WARNING: an OSD is down; start it").count(), 1, "{log}");
}

fn attach_san(group: &str) -> ClusterSetParams {
    let parameters = BTreeMap::from([("vg".to_owned(), group.to_owned())]);
    ClusterSetParams {
        enabled_disk_templates: Some(vec![DiskTemplate::Plain, DiskTemplate::San]),
        diskparams: Some(BTreeMap::from([("san".to_owned(), parameters)])),
        ..Default::default()
    }
}

#[test]
fn the_san_and_local_disks_cannot_share_a_volume_group() {
    let mut fixture = with_lvm();
    assert!(fixture.check_error(attach_san("vg0")).1.contains("cannot be both"));
    fixture.run(attach_san("san"));
    let local = ClusterSetParams { vg_name: Some("san".into()), ..Default::default() };
    assert!(fixture.check_error(local).1.contains("cannot be both"));
}

fn create_in_group(group: &str) -> InstanceCreate {
    let mut op = InstanceCreate { disk_template: DiskTemplate::Plain, ..create() };
    op.disks[0].vg = Some(group.to_owned());
    op
}

#[test]
fn a_local_disk_cannot_choose_the_volume_group_of_the_san() {
    let mut fixture = with_lvm();
    fixture.run(attach_san("san"));
    assert!(fixture.check_error(create_in_group("san")).1.contains("cannot be both"));
}

#[test]
fn a_volume_group_with_local_disks_cannot_become_the_san() {
    let mut fixture = with_lvm();
    fixture.run(create_in_group("other"));
    assert!(fixture.check_error(attach_san("other")).1.contains("cannot be both"));
}

#[test]
fn attaching_a_storage_again_checks_it_again() {
    let mut fixture = with_lvm();
    fixture.run(attach_san("san"));
    let problems = vec![Problem::new(Code::NodeStorage, "it has no LUN".into(), "log in".into())];
    let report = HealthReport { problems, ..FakeNodes::healthy_report() };
    fixture.nodes.health_reports.insert(node_id(2), report);
    assert!(fixture.check_error(attach_san("san")).1.contains("node2: it has no LUN"));
}
