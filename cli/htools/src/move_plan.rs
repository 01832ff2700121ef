//! Converts moves into the plan of a workflow, for `-X`.

use gantry_framework::error::CommandError;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceMigrate, InstanceReplaceDisks, OpCode, ReplaceMode};
use gantry_model::workflows::{MovePlan, PlannedMove};
use gantry_placement::balance::Step;
use gantry_placement::cluster::{Cluster, Move};
use gantry_placement::index::NodeIdx;

use crate::commands::Job;
use crate::output::error;

/// Builds a plan that runs these job sets, and switches no node on or off.
pub(super) fn build_plan(cluster: &Cluster, sets: &[Vec<Job>]) -> Result<MovePlan, CommandError> {
    let mut plan = MovePlan::default();
    for set in sets {
        let mut moves = Vec::new();
        for Job { step, .. } in set {
            let name = &cluster.description.instance(step.instance).name;
            moves.push(PlannedMove {
                instance: InstanceName::new(name).map_err(error)?,
                from: parse_node_names(cluster, step.from.nodes())?,
                to: parse_node_names(cluster, step.to.nodes())?,
                ops: build_opcodes(cluster, step)?,
            });
        }
        plan.sets.push(moves);
    }
    Ok(plan)
}

pub(super) fn parse_node_names(
    cluster: &Cluster,
    nodes: impl Iterator<Item = NodeIdx>,
) -> Result<Vec<NodeName>, CommandError> {
    nodes.map(|node| NodeName::new(&cluster.description.node(node).name).map_err(error)).collect()
}

/// The opcodes of a move. A running guest is migrated as announced, never failed over.
pub(super) fn build_opcodes(cluster: &Cluster, step: &Step) -> Result<Vec<OpCode>, CommandError> {
    let instance = cluster.description.instance(step.instance);
    let name = InstanceName::new(&instance.name).map_err(error)?;
    let node = |node| NodeName::new(&cluster.description.node(node).name).map_err(error);
    let allow_failover = !instance.status.is_running();
    let migrate = |target_node| {
        OpCode::from(InstanceMigrate {
            target_node,
            allow_failover,
            ..InstanceMigrate::new(name.clone())
        })
    };
    let replace = |to| {
        Ok::<_, CommandError>(OpCode::from(InstanceReplaceDisks {
            instance_name: name.clone(),
            mode: ReplaceMode::NewSecondary,
            disks: Vec::new(),
            remote_node: Some(node(to)?),
            iallocator: None,
            early_release: false,
            ignore_ipolicy: false,
        }))
    };
    Ok(match step.action {
        Move::Failover => vec![migrate(None)],
        Move::FailoverToAny(to) => vec![migrate(Some(node(to)?))],
        Move::FailoverAndReplace(to) => vec![migrate(None), replace(to)?],
        Move::ReplaceSecondary(to) => vec![replace(to)?],
        Move::ReplaceAndFailover(to) => vec![replace(to)?, migrate(None)],
        Move::ReplacePrimary(to) => vec![migrate(None), replace(to)?, migrate(None)],
        Move::ReplaceBoth(primary, secondary) => {
            vec![replace(primary)?, migrate(None), replace(secondary)?]
        }
    })
}

#[cfg(test)]
mod tests {
    use gantry_placement::cluster::{Layout, N1Rules, PrepareOptions};
    use gantry_placement::text::{DuplicateNames, read};

    use super::*;

    #[test]
    fn a_running_guest_is_migrated_and_never_restarted() {
        let node = |name: &str| format!("{name}|1000|0|900|1000|900|4|N|g|1\n");
        let instance =
            |name: &str, status| format!("{name}|100|100|1|{status}|Y|n1||sharedfile||1\n");
        let nodes = ["n1", "n2"].map(node).concat();
        let instances = [instance("up", "running"), instance("down", "ADMIN_down")].concat();
        let text = format!("g|g|preferred||\n\n{nodes}\n{instances}\n");
        let description = read(&text, DuplicateNames::Reject).expect("a cluster");
        let cluster = Cluster::new(description, &PrepareOptions::default()).expect("all known");
        let layout = Layout::from_description(&cluster, N1Rules::default());
        let target = cluster.nodes().next_back().expect("two");
        let restarts: Vec<bool> = cluster
            .instances()
            .map(|instance| {
                let from = layout.placement(instance);
                let action = Move::FailoverToAny(target);
                let step = Step { instance, action, from, to: from, score: 0.0 };
                let ops = build_opcodes(&cluster, &step).expect("valid names");
                let [OpCode::InstanceMigrate(op)] = ops.as_slice() else { panic!("{ops:?}") };
                let op = op.clone();
                assert_eq!(op.target_node.expect("any node would do").as_str(), "n2");
                op.allow_failover
            })
            .collect();
        assert_eq!(restarts, [false, true]);
    }
}
