//! OP_BACKUP_PREPARE: the source cluster's part of a cross-cluster move.
//!
//! No job runs here while the destination cluster reads the disks. Instead, the instance is marked
//! offline, and its serial number shows afterwards whether it was modified.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::exports::{ExportConfig, HANDSHAKE_SECRET_KEY, SECRET_CHARS_MIN};
use gantry_model::config::{AdminState, Instance};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{BackupPrepare, MoveOffer};
use gantry_model::rpc::calls::NodeExport;
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::export::check_readable;
use crate::instance::check_serial;
use crate::steps::exports::ini::{ExportOptions, build_config};
use crate::steps::guest;
use crate::steps::mirror::Replicas;
use crate::{LogicalUnit, wrong_input, wrong_state};

/// The offer to make or withdraw.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    instance: Instance,
    /// `None` withdraws the offer.
    config: Option<ExportConfig>,
    address: String,
    ca_fingerprint: String,
}

impl LogicalUnit for BackupPrepare {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        // A sealed secret was already checked when the job was submitted.
        let is_weak = !self.offer.contains(HANDSHAKE_SECRET_KEY)
            || self
                .offer
                .reveal(HANDSHAKE_SECRET_KEY)
                .is_some_and(|secret| secret.len() < SECRET_CHARS_MIN);
        if self.offer.names().next().is_some() && is_weak {
            return Err(wrong_input(format!(
                "offer needs a random {HANDSHAKE_SECRET_KEY} of at least {SECRET_CHARS_MIN} \
                 characters"
            )));
        } else if self.mark && self.preview {
            return Err(wrong_input("mark and preview cannot be used together"));
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        guest::all_guest_queries(state, guest::find(state, &self.instance_name)?)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?.as_ref();
        let name = &instance.name;
        check_serial(instance, self.serial)?;
        if !self.preview {
            let marks = self.mark && self.offer.contains(HANDSHAKE_SECRET_KEY);
            let required = if marks { AdminState::Down } else { AdminState::Offline };
            if instance.admin_state != required {
                let required = required.as_str();
                let current = instance.admin_state.as_str();
                return Err(wrong_state(format!(
                    "instance {name} is marked {current}, not {required}"
                )));
            }
            guest::check_stopped(state, facts, instance, "move it to another cluster")?;
        }
        let describe = || {
            check_readable(instance)?;
            let contents = ExportOptions { raw: true, include_private: true };
            let mut config = build_config(contents, state, instance, facts.now)?;
            // The node corrects these sizes when it offers the disks.
            for (index, disk) in instance.disks.iter().enumerate() {
                config.set("instance", format!("disk{index}_dump_bytes"), disk.size.bytes());
            }
            Ok::<_, Fault>(config)
        };
        let signing = state.trust.signing.as_ref();
        Ok(Plan {
            config: self.offer.contains(HANDSHAKE_SECRET_KEY).then(describe).transpose()?,
            address: guest::primary(state, instance)?.address.clone(),
            ca_fingerprint: signing
                .map(|authority| authority.fingerprint.clone())
                .unwrap_or_default(),
            instance: instance.clone(),
        })
    }

    fn steps(&self, Plan { instance, config, .. }: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let node = instance.primary;
        let disks = if self.preview { Vec::new() } else { instance.volumes(node) };
        let replicas = Replicas::from_volumes(disks.clone(), node);
        let withdraw = StepAction::call(node, NodeExport::Withdraw { instance: instance.uuid });
        let set = |state, expected| {
            let instance = instance.uuid;
            let change = InstanceChange::AdminState(state);
            StepAction::change(ConfigDelta::InstanceChange { instance, expected, change })
        };
        let mark = |step: Step| Vec::from_iter(self.mark.then_some(step));
        let Some(config) = config.clone().map(Box::new) else {
            let online = Step::new("mark it online", set(AdminState::Down, Some(instance.serial)));
            let withdraw = Step::new("withdraw the offer", withdraw);
            return [vec![withdraw], replicas.demote_steps(), mark(online)].concat();
        };
        let offline = Step::new("mark it offline", set(AdminState::Offline, Some(instance.serial)));
        let offline = mark(offline.undone_by(set(AdminState::Down, None)));
        let secret = self.offer.clone();
        let offer =
            NodeExport::OfferCrossCluster { instance: instance.uuid, secret, config, disks };
        let offer =
            Step::new("offer the instance", StepAction::call(node, offer)).undone_by(withdraw);
        [offline, replicas.single_primary_steps(), vec![offer]].concat()
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(MoveOffer {
            node: plan.instance.primary.to_string(),
            address: plan.address.clone(),
            authority: plan.ca_fingerprint.clone(),
            serial: plan.instance.serial.0 + u64::from(self.mark),
        })
    }
}
