//! OP_IMAGE_COPY: copies an image to all nodes that can run guests. Ganeti has no such opcode.
//!
//! A new ISO is copied in the same way, so that a failover never depends on another node.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::config::images::{ImageChange, ImageContent};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::{ImageUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::ImageCopy;
use gantry_model::rpc::calls::{ImageAction, NodeImage};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use crate::steps::guest;
use crate::steps::imaging::{SOURCES_MAX, find_image};
use crate::{LogicalUnit, format_names, one_stage, wrong_state};

/// The nodes between which an image is copied.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Distribution {
    /// Nodes that have the image.
    from: Vec<Node>,
    to: Vec<Node>,
    /// Names the nodes that cannot get a copy now.
    warning: Option<String>,
}

impl Distribution {
    /// The queries that find out which nodes are reachable.
    pub(super) fn queries(state: &ClusterState) -> Vec<(NodeUuid, FactQuery)> {
        let nodes = state.nodes.values().filter(|node| node.vm_capable && !node.offline);
        nodes.map(|node| (node.uuid, FactQuery::BootId)).collect()
    }

    /// Includes the nodes that should have a copy, because they may have lost it.
    pub(super) fn new(state: &ClusterState, facts: &Facts, sources: &[NodeUuid]) -> Self {
        let online = sources.iter().filter_map(|node| state.nodes.get(node));
        let online = online.filter(|node| !node.offline).take(SOURCES_MAX);
        let from = online.map(|node| Node::clone(node)).collect();
        let mut to = Vec::new();
        let mut down = Vec::new();
        for node in state.nodes.values().filter(|node| node.vm_capable) {
            if facts.answer(node.uuid, &TypedQuery::boot_id()).is_some() {
                to.push(Node::clone(node));
            } else if !sources.contains(&node.uuid) {
                down.push(node.name.as_str());
            }
        }
        let warning = format_names(down).map(|names| {
            format!(" - WARNING: Nodes that are down get no copy: {names}; see `gnt-image copy`")
        });
        Self { from, to, warning }
    }

    /// Returns the steps. A node that fails causes a warning, and the others still get their copy.
    pub(super) fn steps(
        &self,
        image: ImageUuid,
        content: &ImageContent,
        done: &[StepRecord],
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        for target in &self.to {
            let Node { uuid: node, name, .. } = target;
            let sources = self.from.iter().filter(|source| source.uuid != *node);
            let from =
                sources.map(|source| (source.uuid, source.bulk_address_for(target))).collect();
            let action = ImageAction::Fetch { content: content.clone(), from, instance: None };
            let fetch = StepAction::call(*node, NodeImage { image, action });
            let has_failed =
                done.iter().any(|record| record.has_failed() && record.step.action == fetch);
            steps.push(Step::new(format!("copy the image to node {name}"), fetch).may_fail());
            if !has_failed {
                let copied = ConfigDelta::Image(ImageChange::Copied { image, node: *node });
                let record = Step::new(
                    format!("record the copy on node {name}"),
                    StepAction::change(copied),
                );
                steps.push(record.settles().with_message(format!("Node {name} has a copy")));
            }
        }
        if let Some(first) = steps.first_mut() {
            first.log_message.clone_from(&self.warning);
        }
        steps
    }
}

impl LogicalUnit for ImageCopy {
    type Plan = (ImageUuid, ImageContent, Distribution);

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(Distribution::queries(state))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let image = find_image(guest::cluster(state)?, self.image_name.as_str())?;
        let sources = Vec::from_iter(image.nodes.iter().copied());
        let distribution = Distribution::new(state, facts, &sources);
        if distribution.from.is_empty() {
            return Err(wrong_state(format!("no online node has image {}", image.name)));
        }
        Ok((image.uuid, image.content.clone(), distribution))
    }

    fn steps(&self, plan: &Self::Plan, done: &[StepRecord]) -> Vec<Step> {
        let (image, content, distribution) = plan;
        distribution.steps(*image, content, done)
    }
}
