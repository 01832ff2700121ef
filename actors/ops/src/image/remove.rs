//! OP_IMAGE_REMOVE: removes an image and its copies. Ganeti has no such opcode.

use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::config::images::{Image, ImageChange, ImageKind};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::ImageRemove;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{ImageAction, NodeImage};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use crate::node::listing::QueriedNodes;
use crate::steps::guest;
use crate::steps::imaging::find_image;
use crate::{LogicalUnit, format_names, one_stage, require_answer, wrong_state};

impl LogicalUnit for ImageRemove {
    type Plan = Vec<Step>;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([(LockName::image(self.image_name.as_str()), LockMode::Exclusive)]))
    }

    /// The queries find out which nodes are reachable, and which guests have an ISO in a drive.
    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let nodes = QueriedNodes::select(&[], state)?;
        let mut queries = nodes.queries(&FactQuery::BootId);
        let is_iso = |image: &Image| image.name == self.image_name && image.kind == ImageKind::Iso;
        if state.images().iter().any(is_iso) {
            queries.extend(nodes.queries(&FactQuery::Guests));
        }
        Ok(queries)
    }

    /// The configuration changes first, so that it never lists an image without copies. Then every
    /// reachable node removes the image, because it may have a partial copy or be fetching one.
    /// Nodes with a full copy go first, because the others fetch from them.
    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Vec<Step>, Fault> {
        let image = find_image(guest::cluster(state)?, self.image_name.as_str())?;
        state.check_image_unused(image)?;
        if image.kind == ImageKind::Iso {
            check_not_in_guests(state, facts, image)?;
        }
        let is_reachable =
            |node: &&Arc<Node>| facts.answer(node.uuid, &TypedQuery::boot_id()).is_some();
        let (mut online, mut unreachable): (Vec<_>, Vec<_>) =
            state.nodes.values().partition(is_reachable);
        online.sort_by_key(|node| !image.nodes.contains(&node.uuid));
        unreachable.retain(|node| image.nodes.contains(&node.uuid));
        let warning =
            format_names(unreachable.iter().map(|node| node.name.as_str())).map(|names| {
                let file = format!("image-store/{}.raw", image.uuid);
                format!(" - WARNING: Nodes that are down keep their copy; remove {file} on {names}")
            });
        let remove = StepAction::change(ConfigDelta::Image(ImageChange::Remove(image.uuid)));
        let mut steps = vec![
            Step::new(format!("remove image {}", image.name), remove)
                .settles()
                .with_optional_message(warning),
        ];
        steps.extend(online.iter().map(|node| {
            let call = NodeImage { image: image.uuid, action: ImageAction::Remove };
            let name = format!("remove image-store/{}.raw on node {}", image.uuid, node.name);
            Step::new(name, StepAction::call(node.uuid, call)).may_fail()
        }));
        Ok(steps)
    }

    fn steps(&self, plan: &Vec<Step>, _done: &[StepRecord]) -> Vec<Step> {
        plan.clone()
    }
}

/// Checks that no guest still has an ISO that its configuration no longer names. Such a guest could
/// not migrate without it.
fn check_not_in_guests(state: &ClusterState, facts: &Facts, iso: &Image) -> Result<(), Fault> {
    let medium = iso.medium();
    for instance in state.instances.values() {
        let node = guest::primary_even_if_offline(state, instance)?;
        if instance.hypervisor() != HypervisorKind::Kvm || node.offline {
            continue;
        }
        let name = &instance.name;
        let guests = require_answer(facts, node, &TypedQuery::guests()).map_err(|fault| {
            let message = format!(
                "cannot tell whether instance {name} still has image {} in a CD drive: {}",
                iso.name, fault.message
            );
            Fault { message, ..fault }
        })?;
        let has_iso = guests.iter().any(|report| {
            report.instance == instance.uuid
                && !report.state.has_ended()
                && report.settings.as_ref().is_some_and(|settings| settings.has_cd(&medium))
        });
        if has_iso {
            return Err(wrong_state(format!(
                "image {} is still in a CD drive of running instance {name}; repeat its \
                 `gnt-instance modify` without --no-hotplug, or run `gnt-instance reboot {name}`",
                iso.name
            )));
        }
    }
    Ok(())
}
