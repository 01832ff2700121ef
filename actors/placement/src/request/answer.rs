//! What an iallocator answers.

use serde::Serialize;

use crate::cluster::{Cluster, Move};
use crate::evacuate::Evacuation;
use crate::index::{InstanceIdx, NodeIdx};

/// How long a guest has to stop before it is made to.
const SHUTDOWN_TIMEOUT_S: u32 = 120;

/// An answer. It is written in the order of its fields, as scripts match it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Answer {
    /// Whether there is a result.
    pub success: bool,
    /// What was tried, for people.
    pub info: String,
    /// Names of nodes, or what has to be done.
    pub result: Answered,
}

/// The result, by what was asked for.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Answered {
    /// Nodes of an instance.
    Nodes(Vec<String>),
    /// A second node.
    Node(String),
    /// Instances with their nodes, and those that have no place, with the reasons.
    Many(Vec<(String, Vec<String>)>, Vec<(String, String)>),
    /// Instances with their new group and nodes, those that stay, and what has to be done.
    Moved(Vec<(String, String, Vec<String>)>, Vec<(String, String)>, Vec<Job>),
}

/// Opcodes that have to be done one after the other (X161).
pub type Job = Vec<Opcode>;

/// An opcode, with all parameters that Ganeti's tools write.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "OP_ID")]
pub enum Opcode {
    /// Moves a running guest; fails it over if it does not run.
    #[serde(rename = "OP_INSTANCE_MIGRATE")]
    Migrate {
        /// Who.
        instance_name: String,
        /// Where to, with disks that are everywhere.
        #[serde(skip_serializing_if = "Option::is_none")]
        target_node: Option<String>,
        /// Whether its memory may be changed for that.
        allow_runtime_changes: bool,
        /// Whether the policy of the target counts.
        ignore_ipolicy: bool,
        /// Whether to clear up after a failed one.
        cleanup: bool,
        /// Whether to stop it if it cannot migrate.
        allow_failover: bool,
        /// Whether the versions of hypervisors may differ.
        ignore_hvversions: bool,
    },
    /// Stops it and starts it elsewhere.
    #[serde(rename = "OP_INSTANCE_FAILOVER")]
    Failover {
        /// Who.
        instance_name: String,
        /// How long it may take to stop.
        shutdown_timeout: u32,
        /// Whether its disks may differ.
        ignore_consistency: bool,
        /// Where to, with disks that are everywhere.
        #[serde(skip_serializing_if = "Option::is_none")]
        target_node: Option<String>,
        /// Whether the policy of the target counts.
        ignore_ipolicy: bool,
        /// Whether to clear up after a failed one.
        cleanup: bool,
    },
    /// Copies its disks to another secondary node.
    #[serde(rename = "OP_INSTANCE_REPLACE_DISKS")]
    ReplaceDisks {
        /// Who.
        instance_name: String,
        /// Whether to give the old disks up before the new ones are complete.
        early_release: bool,
        /// Whether the policy of the target counts.
        ignore_ipolicy: bool,
        /// What is replaced.
        mode: &'static str,
        /// Which disks; all if there is none.
        disks: [u32; 0],
        /// Where to.
        remote_node: String,
    },
}

/// The opcodes of moves of one instance.
#[must_use]
pub fn opcodes(cluster: &Cluster, instance: InstanceIdx, moves: &[Move]) -> Job {
    let instance = cluster.description.instance(instance);
    let name = |node: NodeIdx| cluster.description.node(node).name.clone();
    let instance_name = || instance.name.clone();
    let migrate = |target: Option<NodeIdx>| {
        if instance.is_forthcoming {
            Opcode::Failover {
                instance_name: instance_name(),
                shutdown_timeout: SHUTDOWN_TIMEOUT_S,
                ignore_consistency: false,
                target_node: target.map(name),
                ignore_ipolicy: false,
                cleanup: false,
            }
        } else {
            Opcode::Migrate {
                instance_name: instance_name(),
                target_node: target.map(name),
                allow_runtime_changes: false,
                ignore_ipolicy: false,
                cleanup: false,
                allow_failover: true,
                ignore_hvversions: true,
            }
        }
    };
    let replace = |node: NodeIdx| Opcode::ReplaceDisks {
        instance_name: instance_name(),
        early_release: false,
        ignore_ipolicy: false,
        mode: "replace_new_secondary",
        disks: [],
        remote_node: name(node),
    };
    let one = |how: &Move| match *how {
        Move::Failover => vec![migrate(None)],
        Move::FailoverToAny(node) => vec![migrate(Some(node))],
        Move::ReplacePrimary(node) => vec![migrate(None), replace(node), migrate(None)],
        Move::ReplaceSecondary(node) => vec![replace(node)],
        Move::ReplaceAndFailover(node) => vec![replace(node), migrate(None)],
        Move::FailoverAndReplace(node) => vec![migrate(None), replace(node)],
        Move::ReplaceBoth(node, other) => vec![replace(node), migrate(None), replace(other)],
    };
    moves.iter().flat_map(one).collect()
}

impl Answer {
    pub(super) fn success(info: &str, result: Answered) -> Self {
        Self { success: true, info: format!("Request successful: {info}"), result }
    }

    pub(super) fn failure(why: &str) -> Self {
        let info = format!("Request failed: {why}");
        Self { success: false, info, result: Answered::Nodes(Vec::new()) }
    }

    pub(super) fn moved(cluster: &Cluster, evacuation: &Evacuation) -> Self {
        let description = &cluster.description;
        let instance = |instance: InstanceIdx| description.instance(instance).name.clone();
        let node = |node: &NodeIdx| description.node(*node).name.clone();
        let moved = evacuation.moved.iter().map(|(idx, group, nodes)| {
            let group = description.groups[group.at()].name.clone();
            (instance(*idx), group, nodes.iter().map(node).collect())
        });
        let failed = evacuation.failed.iter().map(|(idx, why)| (instance(*idx), why.to_string()));
        let jobs = evacuation.jobs.iter().map(|(idx, moves)| opcodes(cluster, *idx, moves));
        let n_failed = evacuation.failed.len();
        let n_moved = evacuation.moved.len();
        let info =
            format!("{n_failed} instances failed to move and {n_moved} were moved successfully");
        Self::success(&info, Answered::Moved(moved.collect(), failed.collect(), jobs.collect()))
    }
}
