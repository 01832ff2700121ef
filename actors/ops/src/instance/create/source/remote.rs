//! Imports an instance that another cluster offers, as the last part of a move.

use gantry_engine::state::ClusterState;
use gantry_model::config::exports::FoundExport;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::InstanceCreate;
use gantry_model::params::PrivateParams;
use gantry_model::rpc::facts::{Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use super::export::Dumps;
use crate::instance::create::inheritance::{Original, Relation};
use crate::instance::create::{Plan, kept_locks};
use crate::steps::exports::compression_level;
use crate::steps::mirror::Replicas;
use crate::{master, require_answer};

/// The [handshake](gantry_model::config::exports::HANDSHAKE_KEYS) of the offer.
pub(crate) struct Remote(pub(super) PrivateParams);

/// The transfer of the offered disks.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Move {
    dumps: Dumps,
    handshake: PrivateParams,
    compression: u8,
}

impl Remote {
    /// The query for the master node.
    pub(super) fn query(&self) -> TypedQuery<FoundExport> {
        TypedQuery::cross_cluster_offer(&self.0)
    }

    pub(super) fn original(
        &self,
        op: &InstanceCreate,
        state: &ClusterState,
        facts: &Facts,
    ) -> Result<Original, Fault> {
        Original::from_export(
            Relation::Move,
            require_answer(facts, master(state)?, &self.query())?,
            op,
        )
    }

    pub(super) fn plan(
        &self,
        op: &InstanceCreate,
        state: &ClusterState,
        facts: &Facts,
        files: Vec<Option<String>>,
    ) -> Result<Move, Fault> {
        let node = master(state)?.as_ref().clone();
        let path = require_answer(facts, &node, &self.query())?.path.clone();
        let compression = compression_level(&op.compress, state)?;
        Ok(Move {
            dumps: Dumps { node, path, files, is_removed: false },
            handshake: self.0.clone(),
            compression,
        })
    }
}

impl Move {
    pub(super) fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let mut steps = self.dumps.steps(plan, done, Some(&self.handshake), self.compression);
        let Some(first) = steps.first_mut() else { return steps };
        first.keeps = Some(kept_locks(&plan.instance, false));
        let node = plan.node.uuid;
        Replicas::from_volumes(plan.instance.volumes(node), node).wrap_in_promotion(steps)
    }
}
