//! Plans the migrations from a machine that is shutting down.

use gantry_model::config::Node;
use gantry_model::config::drills::is_drill_copy;
use gantry_model::fencing::ShutdownPolicy;
use gantry_model::opcodes::{InstanceMigrate, NewJob, OpCommon, OpRequest, Precondition};
use gantry_model::reasons::Reason;
use gantry_model::units::Timestamp;

use super::PRIORITY;
use crate::state::ClusterState;

/// The source in the reason trail of these migrations.
const SHUTDOWN_SOURCE: &str = "gantry:master:shutdown";

impl ClusterState {
    /// The jobs that the node's `shutdown_policy` asks for. A guest whose job fails is shut down.
    #[must_use]
    pub fn shutdown_migrations(&self, node: &Node, now: Timestamp) -> Vec<NewJob> {
        if self.node_parameters(node).shutdown_policy != ShutdownPolicy::Migrate {
            return Vec::new();
        }
        let reason = Reason::new(SHUTDOWN_SOURCE, format!("{} is shutting down", node.name), now);
        let mut jobs = Vec::new();
        for instance in self.instances.values().filter(|instance| instance.primary == node.uuid) {
            let has_target = match instance.standby_node().and_then(|other| self.nodes.get(&other))
            {
                Some(other) => !other.offline && !other.is_unallocatable(),
                None => instance.disk_template.is_reachable_everywhere(),
            };
            if !self.should_run(instance) || !has_target || is_drill_copy(instance) {
                continue;
            }
            let name = instance.name.clone();
            let op = InstanceMigrate { ignore_ipolicy: true, ..InstanceMigrate::new(name.clone()) };
            let common = OpCommon {
                priority: PRIORITY,
                reason: vec![reason.clone()],
                expected: vec![Precondition::PrimaryOut { instance: name, offline: false }],
                ..OpCommon::default()
            };
            jobs.push(NewJob { ops: vec![OpRequest { op: op.into(), common }] });
        }
        jobs
    }
}
