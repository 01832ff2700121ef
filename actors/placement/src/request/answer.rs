//! The response of an iallocator.

use serde::Serialize;

use crate::cluster::{Cluster, Move};
use crate::evacuate::Evacuation;
use crate::index::{InstanceIdx, NodeIdx};

/// How long a guest may take to shut down before it is killed.
const SHUTDOWN_TIMEOUT_S: u32 = 120;

/// An iallocator response. The fields are serialized in this order, because scripts match the text.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Answer {
    /// Whether the request was fulfilled.
    pub success: bool,
    /// A human-readable summary.
    pub info: String,
    /// The chosen nodes or the jobs to run.
    pub result: AnswerResult,
}

/// The result of a request. Its format depends on the request type.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum AnswerResult {
    /// The nodes for `allocate` or `relocate`. Empty if the request failed.
    Nodes(Vec<String>),
    /// The node for `allocate-secondary`.
    Node(String),
    /// For `multi-allocate`: the allocated instances with their nodes, and the failed instances
    /// with the reasons.
    Many(Vec<(String, Vec<String>)>, Vec<(String, String)>),
    /// For `node-evacuate` and `change-group`: the moved instances with their new group and nodes,
    /// the failed instances with the reasons, and the jobs to run.
    Moved(Vec<(String, String, Vec<String>)>, Vec<(String, String)>, Vec<Job>),
}

/// Opcodes that must run in sequence.
pub type Job = Vec<Opcode>;

/// An opcode, with all the parameters that Ganeti's htools write.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "OP_ID")]
pub enum Opcode {
    /// Live-migrates an instance, or fails it over if it is not running.
    #[serde(rename = "OP_INSTANCE_MIGRATE")]
    Migrate {
        /// The instance to migrate.
        instance_name: String,
        /// The target node. Set only for instances on shared storage.
        #[serde(skip_serializing_if = "Option::is_none")]
        target_node: Option<String>,
        /// Whether the guest's memory may be reduced to fit the target.
        allow_runtime_changes: bool,
        /// Whether to ignore the target's instance policy.
        ignore_ipolicy: bool,
        /// Whether to clean up after a failed migration instead.
        cleanup: bool,
        /// Whether to fall back to a failover if migration is not possible.
        allow_failover: bool,
        /// Whether the hypervisor versions may differ.
        ignore_hvversions: bool,
    },
    /// Stops an instance and starts it on another node.
    #[serde(rename = "OP_INSTANCE_FAILOVER")]
    Failover {
        /// The instance to fail over.
        instance_name: String,
        /// How many seconds the guest may take to shut down.
        shutdown_timeout: u32,
        /// Whether to proceed even if the replica is out of sync.
        ignore_consistency: bool,
        /// The target node. Set only for instances on shared storage.
        #[serde(skip_serializing_if = "Option::is_none")]
        target_node: Option<String>,
        /// Whether to ignore the target's instance policy.
        ignore_ipolicy: bool,
        /// Whether to clean up after a failed failover instead.
        cleanup: bool,
    },
    /// Copies an instance's disks to a new secondary node.
    #[serde(rename = "OP_INSTANCE_REPLACE_DISKS")]
    ReplaceDisks {
        /// The instance whose disks are copied.
        instance_name: String,
        /// Whether to release the old disks before the new ones are in sync.
        early_release: bool,
        /// Whether to ignore the target's instance policy.
        ignore_ipolicy: bool,
        /// Always `replace_new_secondary`.
        mode: &'static str,
        /// Always empty, which selects all disks.
        disks: [u32; 0],
        /// The new secondary node.
        remote_node: String,
    },
}

/// Translates the moves of one instance into opcodes.
#[must_use]
pub fn moves_to_opcodes(cluster: &Cluster, instance: InstanceIdx, moves: &[Move]) -> Job {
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
    let translate = |action: &Move| match *action {
        Move::Failover => vec![migrate(None)],
        Move::FailoverToAny(node) => vec![migrate(Some(node))],
        Move::ReplacePrimary(node) => vec![migrate(None), replace(node), migrate(None)],
        Move::ReplaceSecondary(node) => vec![replace(node)],
        Move::ReplaceAndFailover(node) => vec![replace(node), migrate(None)],
        Move::FailoverAndReplace(node) => vec![migrate(None), replace(node)],
        Move::ReplaceBoth(node, other) => vec![replace(node), migrate(None), replace(other)],
    };
    moves.iter().flat_map(translate).collect()
}

impl Answer {
    pub(super) fn success(info: &str, result: AnswerResult) -> Self {
        Self { success: true, info: format!("Request successful: {info}"), result }
    }

    pub(super) fn failure(reason: &str) -> Self {
        let info = format!("Request failed: {reason}");
        Self { success: false, info, result: AnswerResult::Nodes(Vec::new()) }
    }

    pub(super) fn from_evacuation(cluster: &Cluster, evacuation: &Evacuation) -> Self {
        let description = &cluster.description;
        let instance = |instance: InstanceIdx| description.instance(instance).name.clone();
        let node = |node: &NodeIdx| description.node(*node).name.clone();
        let moved = evacuation.moved.iter().map(|(idx, group, nodes)| {
            let group = description.groups[group.index()].name.clone();
            (instance(*idx), group, nodes.iter().map(node).collect())
        });
        let failed =
            evacuation.failed.iter().map(|(idx, error)| (instance(*idx), error.to_string()));
        let jobs =
            evacuation.jobs.iter().map(|(idx, moves)| moves_to_opcodes(cluster, *idx, moves));
        let n_failed = evacuation.failed.len();
        let n_moved = evacuation.moved.len();
        let info =
            format!("{n_failed} instances failed to move and {n_moved} were moved successfully");
        Self::success(&info, AnswerResult::Moved(moved.collect(), failed.collect(), jobs.collect()))
    }
}
