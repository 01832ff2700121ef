//! The opcodes for exports and backups.

mod catalog;
mod copy;
pub(crate) mod create;
pub(crate) mod export;
mod list;
mod prepare;
mod protect;
mod prune;
mod remove;
mod restore_disks;
#[cfg(test)]
mod tests;
mod verify;

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::rpc::calls::NodeExport;
use gantry_model::rpc::facts::{Facts, TypedQuery};

use crate::node::listing::QueriedNodes;

type ExportLocation = (NodeUuid, NodeName);

/// Returns the nodes that have an export with this name, and a warning for each node that did not
/// answer.
fn find_exports(
    state: &ClusterState,
    facts: &Facts,
    name: &InstanceName,
) -> Result<(Vec<ExportLocation>, Vec<String>), Fault> {
    let (mut answers, warnings) =
        QueriedNodes::select(&[], state)?.answers(facts, &TypedQuery::exports());
    answers.retain(|(_, names)| names.iter().any(|export| export == name.as_str()));
    Ok((answers.iter().map(|(node, _)| (node.uuid, node.name.clone())).collect(), warnings))
}

fn remove_export_step(
    location: &ExportLocation,
    name: &InstanceName,
    except: Option<&str>,
) -> Step {
    let (node, node_name) = location;
    let call = NodeExport::Remove { name: name.clone(), except: except.map(str::to_owned) };
    Step::new(format!("remove the export on node {node_name}"), StepAction::call(*node, call))
}
