//! The reasons why an instance stays down, with advice.
//!
//! The texts name no instance, so that instances with the same obstacle can be listed together.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::forecast::{Obstacle, Scenario};
use gantry_model::opcodes::OpCode;

fn obstacle(reason: impl Into<String>, advice: impl Into<String>) -> Obstacle {
    Obstacle { reason: reason.into(), advice: advice.into() }
}

pub(super) fn no_master_obstacle() -> Obstacle {
    obstacle(
        "nothing can be failed over without a master",
        "have three or five master candidates that do not fail together, or add a witness",
    )
}

pub(super) fn watchdog_obstacle() -> Obstacle {
    let reason = "without a master, the watchdog resets the node".to_owned();
    Obstacle { reason, ..no_master_obstacle() }
}

pub(super) fn no_node_obstacle() -> Obstacle {
    obstacle("no other node of the group takes instances", "add a node to the group")
}

/// Returns the obstacle for a job that failed with `fault`.
pub(super) fn failed_job_obstacle(fault: &Fault) -> Obstacle {
    match fault.code {
        FaultCode::InsufficientResources
            if fault.detail.as_deref() == Some(&FaultDetail::NoPciDevice) =>
        {
            obstacle(
                "the remaining nodes have too few free PCI devices",
                "add a device of another node with `gantry pci modify`",
            )
        }
        FaultCode::InsufficientResources => obstacle(
            "the remaining nodes have too little free memory",
            "balance the group with `hbal -L -X`, lower minmem, or add a node",
        ),
        _ => obstacle(fault.one_line(), "look at `gnt-cluster queue info` and `gnt-filter list`"),
    }
}

/// Returns an obstacle if the instance's storage rules out any failover.
pub(super) fn storage_obstacle(
    real: &ClusterState,
    instance: &Instance,
    scenario: &Scenario,
) -> Option<Obstacle> {
    let template = instance.disk_template;
    if let Some(replica) = &instance.async_replica {
        let node = real.name_of_node(replica.node);
        if real.recovery_point(instance).is_none() {
            let reason = format!("the replica on {node} is incomplete");
            return Some(obstacle(reason, "run `gantry instance replicate`"));
        } else if replica.loss_max.is_none() {
            return Some(obstacle(
                format!("a start on the replica on {node} loses the latest writes"),
                "accept that then with `gantry instance failover --ignore-consistency`, or now \
                 with `gantry instance modify --max-loss`",
            ));
        }
    }
    let Some(secondary) = instance.standby_node().and_then(|node| real.nodes.get(&node)) else {
        let reason = format!("no other node has the disks ({template})");
        let advice =
            "convert them with `gnt-instance modify -t drbd -n NODE`, or to shared storage";
        return (!template.is_reachable_everywhere()).then(|| obstacle(reason, advice));
    };
    if secondary.offline
        || secondary.is_unallocatable()
        || scenario.failing.contains(&secondary.name)
    {
        let reason = format!("the secondary node {} is down or out of service", secondary.name);
        let advice = match instance.secondary {
            Some(_) => "choose another one with `gnt-instance replace-disks -n NODE`",
            None => "choose another one with `gantry instance modify --replicate-to NODE`",
        };
        return Some(obstacle(reason, advice));
    }
    let reason = "the secondary node lacks data, which a failover would lose";
    let is_degraded = scenario.degraded.contains(&instance.name);
    is_degraded.then(|| obstacle(reason, "do what `gnt-instance info` says about the disks"))
}

/// Explains why the simulated master has not failed over an instance whose storage allows it.
pub(super) fn explain_missing_failover(
    real: &ClusterState,
    simulated: &ClusterState,
    instance: &Instance,
) -> Obstacle {
    let Some(cluster) = &real.cluster else { return no_master_obstacle() };
    let primary = real.name_of_node(instance.primary);
    let has_oob =
        real.nodes.get(&instance.primary).is_some_and(|node| real.has_fencing_method(node));
    let set_oob = format!("`gnt-node modify --node-parameters fence_agent=AGENT,... {primary}`");
    let enable = "`gnt-cluster modify --auto-failover yes`";
    match (cluster.settings.auto_failover, has_oob) {
        (false, false) => {
            return obstacle("automatic failover is off", format!("run {set_oob} and {enable}"));
        }
        (false, true) => return obstacle("automatic failover is off", format!("run {enable}")),
        (true, false) => {
            return obstacle(
                format!("nothing can confirm that {primary} is off"),
                format!("run {set_oob}"),
            );
        }
        (true, true) => {}
    }
    if real
        .nodes
        .get(&instance.primary)
        .is_some_and(|node| node.fencing.controller_problem.is_some())
    {
        let reason = format!("the fence agent of {primary} cannot be used");
        return obstacle(reason, "do what `gnt-cluster verify` says about it");
    }
    if let Some(reason) = real.failover_blocker(instance) {
        return obstacle(reason, "run `gnt-instance modify -B auto_balance=true`");
    }
    let is_its_failover = |op: &OpCode| match op {
        OpCode::InstanceFailover(op) => op.instance_name == instance.name,
        _ => false,
    };
    let ops =
        simulated.jobs.values().flat_map(|job| &job.ops).filter(|op| is_its_failover(&op.input.op));
    match ops.filter_map(|op| op.fault.as_ref()).next_back() {
        Some(fault) => failed_job_obstacle(fault),
        None => obstacle(
            "the master does not act: too many nodes are silent, or its jobs are refused",
            "expect to fail over by hand if more than three nodes, or half of them, are lost",
        ),
    }
}
