//! Allocation requests for several instances at once.
//!
//! Jobs that an allocator proposes are ignored: it only selects nodes, and cannot make the cluster
//! do anything else.

use std::collections::BTreeMap;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::EvacuationMode;
use gantry_placement::description::Description;
use gantry_placement::evacuate::EvacuateMode;
use gantry_placement::index::GroupIdx;
use gantry_placement::request::{AnswerResult, Request};
use serde::Deserialize;
use serde_json::Value;

use super::{AllocationRequest, BUILT_IN, Evacuation, RequestKind, answer, instance_index};

type ByName<T> = BTreeMap<String, T>;

/// The nodes for each instance, primary first, or the reason why it has none.
pub(crate) struct Placements {
    placed: ByName<Vec<NodeName>>,
    failed: ByName<String>,
}

/// Why an instance has no nodes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlacementError {
    /// The allocator gave this reason.
    #[error("{reason}")]
    RefusedByAllocator { reason: String },
    #[error("the allocator found no suitable node")]
    NoReasonGiven,
}

impl Placements {
    pub(crate) fn get(&self, instance: &InstanceName) -> Result<&[NodeName], PlacementError> {
        let nodes = self.placed.get(instance.as_str()).filter(|nodes| !nodes.is_empty());
        nodes.map(Vec::as_slice).ok_or_else(|| match self.failed.get(instance.as_str()) {
            Some(reason) => PlacementError::RefusedByAllocator { reason: reason.clone() },
            None => PlacementError::NoReasonGiven,
        })
    }
}

pub(super) fn evacuation_request(
    evacuation: &Evacuation<'_>,
    description: &Description,
) -> Result<Request, Fault> {
    let instances =
        evacuation.instances.iter().map(|instance| instance_index(description, instance));
    let instances = instances.collect::<Result<_, _>>()?;
    let Some(groups) = &evacuation.groups else {
        let mode = match evacuation.mode {
            EvacuationMode::PrimaryOnly => EvacuateMode::Primary,
            EvacuationMode::SecondaryOnly => EvacuateMode::Secondary,
            EvacuationMode::All => EvacuateMode::All,
        };
        return Ok(Request::NodeEvacuate { instances, mode });
    };
    let targets: Vec<String> = groups.iter().map(ToString::to_string).collect();
    let groups =
        description.groups.iter().enumerate().filter(|(_, group)| targets.contains(&group.uuid));
    Ok(Request::ChangeGroup {
        instances,
        groups: groups.map(|(index, _)| GroupIdx::new(index)).collect(),
    })
}

impl AllocationRequest<'_> {
    /// Runs a request of kind [`RequestKind::MultiAllocate`] or [`RequestKind::Evacuate`].
    pub(crate) fn select_for_all(&self) -> Result<Placements, Fault> {
        let result = match self.allocator {
            BUILT_IN => {
                let answer = self.run_built_in()?;
                let error = answer::allocation_error(BUILT_IN, &answer.info);
                answer.success.then_some(answer.result).ok_or(error)?
            }
            program => self
                .parse_batch_result(&answer::parse_result(program, self.external_response()?)?)
                .map_err(|error| {
                    let text =
                        format!("iallocator '{program}' returned an invalid result: {error}");
                    Fault::new(FaultCode::EnvironmentError, text)
                })?,
        };
        let (selected, failed) = match result {
            AnswerResult::Many(placed, failed) => (placed, failed),
            AnswerResult::Moved(moved, failed, _) => {
                (moved.into_iter().map(|(name, _, nodes)| (name, nodes)).collect(), failed)
            }
            AnswerResult::Nodes(_) | AnswerResult::Node(_) => Default::default(),
        };
        let mut placed = ByName::new();
        for (name, nodes) in selected {
            placed.insert(
                name,
                nodes.iter().map(|node| self.resolve_node(node)).collect::<Result<_, _>>()?,
            );
        }
        Ok(Placements { placed, failed: failed.into_iter().collect() })
    }

    fn parse_batch_result(&self, result: &Value) -> Result<AnswerResult, serde_json::Error> {
        Ok(match self.kind {
            // The response has no reasons for failed instances, only their names.
            RequestKind::MultiAllocate(_) => {
                AnswerResult::Many(Vec::deserialize(&result[0])?, Vec::new())
            }
            _ => {
                let moved = Vec::deserialize(&result[0])?;
                let failed = Vec::deserialize(&result[1])?;
                AnswerResult::Moved(moved, failed, Vec::new())
            }
        })
    }
}
