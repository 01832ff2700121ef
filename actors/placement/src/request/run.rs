//! Execution of iallocator requests.

use super::answer::{Answer, AnswerResult};
use super::{NewInstance, Request};
use crate::allocate::{
    AllocateError, AllocateOptions, Allocation, AllocationRequest, allocate_secondary, is_dedicated,
};
use crate::cluster::{Cluster, Layout, Placement};
use crate::description::Mirroring;
use crate::evacuate::{EvacuateError, EvacuateMode, change_group, evacuate};
use crate::index::{InstanceIdx, NodeIdx};

/// Answers a request and applies the result to `cluster` and `layout`.
pub fn run(
    cluster: &mut Cluster,
    layout: &mut Layout,
    request: &Request,
    options: &AllocateOptions,
) -> Answer {
    let mut context = RequestContext { cluster, layout, options };
    let answer = match request {
        Request::Allocate(new_instance) => context.allocate(new_instance),
        Request::MultiAllocate(instances) => context.allocate_all(instances),
        Request::AllocateSecondary(instance) => context.allocate_secondary(*instance),
        Request::Relocate { instance, n_nodes, from } => {
            context.relocate(*instance, *n_nodes, from)
        }
        Request::NodeEvacuate { instances, mode } => {
            let force = options.ignore_soft_errors;
            let evacuation = evacuate(context.cluster, context.layout, instances, *mode, force);
            Ok(Answer::from_evacuation(context.cluster, &evacuation))
        }
        Request::ChangeGroup { instances, groups } => {
            let evacuation =
                change_group(context.cluster, context.layout, instances, groups, options);
            Ok(Answer::from_evacuation(context.cluster, &evacuation))
        }
    };
    answer.unwrap_or_else(|failure| Answer::failure(&failure.to_string()))
}

/// Why a request cannot be fulfilled. The messages are Ganeti's.
#[derive(Debug, thiserror::Error)]
enum RequestFailure {
    #[error(transparent)]
    Allocate(#[from] AllocateError),
    #[error(transparent)]
    Evacuate(#[from] EvacuateError),
    #[error("Exchange {n_nodes} nodes mode is not implemented")]
    NodeCount { n_nodes: i64 },
    #[error("Can't relocate non-mirrored instances")]
    NotMirrored,
    #[error("The instance has no secondary")]
    NoSecondary,
    #[error(
        "Unsupported request: excluded nodes not equal to instance's {role} ({expected} versus {})",
        excluded.join(",")
    )]
    WrongNodes { role: &'static str, expected: String, excluded: Vec<String> },
}

struct RequestContext<'a> {
    cluster: &'a mut Cluster,
    layout: &'a mut Layout,
    options: &'a AllocateOptions,
}

impl RequestContext<'_> {
    fn node_names(&self, placement: Placement) -> Vec<String> {
        let name = |node: NodeIdx| self.cluster.description.node(node).name.clone();
        placement.nodes().map(name).collect()
    }

    /// Allocates one instance and applies its placement to the layout.
    fn place(
        &mut self,
        new_instance: &NewInstance,
        dedicated: bool,
    ) -> Result<Allocation, AllocateError> {
        let instance = self.cluster.add_instance(new_instance.instance.clone());
        let request = AllocationRequest {
            instance,
            n_nodes: new_instance.n_nodes,
            group: new_instance.group.clone(),
        };
        let mut options = self.options.clone();
        options.restrict_to = options.restrict_to.or_else(|| new_instance.restrict_to.clone());
        let cluster = &*self.cluster;
        let layout = &*self.layout;
        let allocation = if dedicated {
            request.allocate_dedicated(cluster, layout, &options)
        } else {
            request.allocate(cluster, layout, &options)
        };
        match allocation.as_ref().map(|allocation| &allocation.change) {
            Ok(Some(change)) => self.layout.apply(self.cluster, change),
            _ => self.cluster.remove_last_instance(),
        }
        allocation
    }

    fn allocate(&mut self, new_instance: &NewInstance) -> Result<Answer, RequestFailure> {
        let dedicated = is_dedicated(self.cluster, new_instance.group.as_deref());
        let Allocation { change, log } = self.place(new_instance, dedicated)?;
        let info = log.join(", ");
        let placement = change.ok_or(AllocateError::NoPlacement { log })?.placement;
        Ok(Answer::success(&info, AnswerResult::Nodes(self.node_names(placement))))
    }

    fn allocate_all(&mut self, instances: &[NewInstance]) -> Result<Answer, RequestFailure> {
        let group = instances.first().and_then(|new_instance| new_instance.group.as_deref());
        let dedicated = is_dedicated(self.cluster, group);
        let mut placed = Vec::new();
        let mut failed = Vec::new();
        for new_instance in instances {
            let name = new_instance.instance.name.clone();
            let Allocation { change, log } = self.place(new_instance, dedicated)?;
            match change {
                Some(change) => placed.push((name, self.node_names(change.placement))),
                None => failed.push((name, log.join(", "))),
            }
        }
        let n_failed = failed.len();
        let n_placed = placed.len();
        let info = format!(
            "{n_failed} instances failed to allocate and {n_placed} were allocated successfully"
        );
        Ok(Answer::success(&info, AnswerResult::Many(placed, failed)))
    }

    fn allocate_secondary(&mut self, instance: InstanceIdx) -> Result<Answer, RequestFailure> {
        let attempts = allocate_secondary(self.cluster, self.layout, instance, self.options)?;
        let info = attempts.describe(self.cluster);
        let change = attempts
            .best
            .ok_or_else(|| AllocateError::NoPlacement { log: vec![info.clone()] })?
            .change;
        self.layout.apply(self.cluster, &change);
        let node = self.node_names(change.placement).pop().unwrap_or_default();
        Ok(Answer::success(&info, AnswerResult::Node(node)))
    }

    fn relocate(
        &mut self,
        instance: InstanceIdx,
        n_nodes: i64,
        from: &[NodeIdx],
    ) -> Result<Answer, RequestFailure> {
        if n_nodes != 1 {
            return Err(RequestFailure::NodeCount { n_nodes });
        }
        let old = self.layout.placement(instance);
        let template = self.cluster.description.instance(instance).template;
        let (role, source, mode) = match (template.mirroring(), old.secondary) {
            (Mirroring::None, _) => return Err(RequestFailure::NotMirrored),
            (Mirroring::Internal, Some(node)) => ("secondary", node, EvacuateMode::Secondary),
            (Mirroring::Internal, None) => return Err(RequestFailure::NoSecondary),
            (Mirroring::External, _) => ("primary", old.primary, EvacuateMode::Primary),
        };
        if from != [source] {
            let name = |node: NodeIdx| self.cluster.description.node(node).name.clone();
            let excluded = from.iter().copied().map(name).collect();
            return Err(RequestFailure::WrongNodes { role, expected: name(source), excluded });
        }
        let force = self.options.ignore_soft_errors;
        let mut evacuation = evacuate(self.cluster, self.layout, &[instance], mode, force);
        if let Some((_, error)) = evacuation.failed.pop() {
            return Err(error.into());
        }
        let placement = self.layout.placement(instance);
        let new_node = self.node_names(placement).pop();
        Ok(Answer::success("success", AnswerResult::Nodes(new_node.into_iter().collect())))
    }
}
