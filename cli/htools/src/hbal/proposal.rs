//! Computes the moves of `gantry placement hbal` for the remote API.

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_api as api;
use gantry_client::Client;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::text::failure_lines;
use gantry_framework::error::{CommandError, Failure};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::OpRequest;
use gantry_placement::balance::Step;
use gantry_placement::cluster::{Cluster, Layout, N1Rules, Placement, PrepareOptions};
use gantry_placement::description::Description;
use gantry_placement::plan::{Cost, PlanOptions, SearchObserver, plan};
use gantry_placement::score::Balance;
use tokio::time::Instant;

use crate::local_cluster::query_description_with;
use crate::move_plan::build_opcodes;
use crate::output::error;

/// The time after which the search returns the best moves so far, because a client is waiting.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

struct Deadline(Instant);

impl SearchObserver for Deadline {
    fn should_stop(&self) -> bool {
        Instant::now() >= self.0
    }

    fn report_progress(&self, _: usize, _: usize, _: f64) {}
}

fn describe_move(cluster: &Cluster, step: &Step) -> Result<api::Move, CommandError> {
    let names = |location: Placement| {
        location.nodes().map(|node| cluster.description.node(node).name.clone()).collect()
    };
    let mut ops = Vec::new();
    for op in build_opcodes(cluster, step)? {
        let mut fields: api::Object =
            serde_json::from_value(OpRequest::from(op).input_fields()).map_err(error)?;
        fields.remove("reason");
        ops.push(fields);
    }
    Ok(api::Move {
        instance: cluster.description.instance(step.instance).name.clone(),
        from: names(step.from),
        to: names(step.to),
        score: step.score,
        ops,
    })
}

fn search(description: Description, group: &str) -> Result<api::Balance, CommandError> {
    let preparation = PrepareOptions { kvm_node_memory_mib: 0, ..PrepareOptions::default() };
    let cluster = Cluster::new(description, &preparation).map_err(error)?;
    let nodes = cluster.description.find_group(group).map(|index| cluster.nodes_of(index));
    let nodes = nodes.unwrap_or_default();
    let layout = Layout::from_description(&cluster, N1Rules::default());
    let mut initial = 0.0;
    let mut steps = Vec::new();
    if !nodes.is_empty() && cluster.instances().len() > 0 {
        initial = Balance::new(&cluster, &layout, &nodes).score();
        let deadline = Deadline(Instant::now() + SEARCH_TIMEOUT);
        steps = plan(&cluster, &layout, &nodes, &PlanOptions::default(), &deadline).steps;
    }
    let cost = Cost::for_steps(&cluster, &steps);
    Ok(api::Balance {
        initial_score: initial,
        score: steps.last().map_or(initial, |step| step.score),
        copied_mib: cost.copied_mib,
        migrated_mib: cost.migrated_mib,
        moves: steps.iter().map(|step| describe_move(&cluster, step)).collect::<Result<_, _>>()?,
    })
}

/// Returns the score of a node group, and the moves that lower it in execution order.
///
/// # Errors
/// `NotDelivered` if the cluster does not answer, `TempInsufficientResources` if a new master has
/// not heard from all nodes yet, the cluster's own fault if it returns one, or `InternalError`.
pub fn propose_moves(
    client: Client,
    group: String,
) -> BoxFuture<'static, Result<api::Balance, Fault>> {
    let proposing = async move {
        let info = client.query_cluster().await?;
        if !info.unreported_nodes.is_empty() {
            let text = "the master is new and has not heard from all nodes yet; try again";
            return Err(Fault::new(FaultCode::TempInsufficientResources, text).into());
        }
        let description = query_description_with(&client, &info).await?;
        tokio::task::spawn_blocking(move || search(description, &group)).await.map_err(error)?
    };
    let fault = |failure: CommandError| {
        let code = match &*failure.error {
            Failure::Client(_) => FaultCode::NotDelivered,
            _ => FaultCode::InternalError,
        };
        failure.fault().cloned().unwrap_or_else(|| {
            Fault::new(code, failure_lines(&failure.error, Dialect::Ganeti).join(" "))
        })
    };
    Box::pin(async move { proposing.await.map_err(fault) })
}
