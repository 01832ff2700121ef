//! Applies the changes of an adoption, and keeps the way back to Ganeti open.

mod restrictions;

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_model::config::adoption::{Adoption, AdoptionChange, AdoptionPhase, GuestOwner};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::names::{InstanceName, join_names};

use super::ClusterState;
use super::find::refuse;

impl ClusterState {
    /// `None` if the cluster was never adopted, or its adoption is committed.
    pub fn adoption_phase(&self) -> Option<AdoptionPhase> {
        self.adoption.as_ref().map(|adoption| adoption.phase)
    }

    /// Whether the guest of an instance may be a process of Ganeti's.
    pub fn is_with_ganeti(&self, instance: InstanceUuid) -> bool {
        self.adoption.as_ref().is_some_and(|adoption| adoption.with_ganeti.contains(&instance))
    }

    /// Whether the guest of an instance may be a process of either owner's.
    pub fn is_in_handover(&self, instance: InstanceUuid) -> bool {
        self.adoption.as_ref().is_some_and(|adoption| adoption.in_handover.contains(&instance))
    }

    /// The instances that `owner` does not have yet, by name.
    pub fn instances_not_with(&self, owner: GuestOwner) -> Vec<InstanceName> {
        let Some(adoption) = &self.adoption else { return Vec::new() };
        let is_pending = |uuid: &InstanceUuid| adoption.must_move(&self.instances[uuid], owner);
        let pending = self.instance_names.iter().filter(|(_, uuid)| is_pending(uuid));
        pending.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn change_adoption(&mut self, change: &AdoptionChange) -> Result<(), Fault> {
        match (change, self.adoption_phase()) {
            (AdoptionChange::Begin { parameters, last_job }, None) if self.instances.is_empty() => {
                self.last_job = self.last_job.max(*last_job);
                self.adoption = Some(Arc::new(Adoption {
                    phase: AdoptionPhase::Importing,
                    with_ganeti: BTreeSet::new(),
                    in_handover: BTreeSet::new(),
                    parameters: parameters.clone(),
                    handed_back_by: None,
                }));
            }
            (AdoptionChange::Open { filters }, Some(AdoptionPhase::Importing)) => {
                for filter in filters {
                    self.filters.insert(filter.uuid, Arc::new(filter.clone()));
                }
                self.update_adoption(|adoption| adoption.phase = AdoptionPhase::Trial);
            }
            (AdoptionChange::BeginHandover { instance }, Some(AdoptionPhase::Trial)) => {
                self.update_adoption(|adoption| {
                    adoption.with_ganeti.insert(*instance);
                    adoption.in_handover.insert(*instance);
                });
            }
            (AdoptionChange::Owner { instance, owner }, Some(_)) => {
                self.set_owner(*instance, *owner);
            }
            (AdoptionChange::Commit, Some(AdoptionPhase::Trial)) => {
                self.check_settled(GuestOwner::Gantry)?;
                self.adoption = None;
            }
            (AdoptionChange::HandBack { by }, Some(AdoptionPhase::Trial)) => {
                self.check_settled(GuestOwner::Ganeti)?;
                self.update_adoption(|adoption| {
                    adoption.phase = AdoptionPhase::HandedBack;
                    adoption.handed_back_by = Some(by.clone());
                });
            }
            (_, None) => return refuse(FaultCode::WrongState, "no adoption is under way"),
            (_, Some(AdoptionPhase::Importing)) => return Err(Self::importing_fault()),
            (_, Some(_)) => return refuse(FaultCode::WrongState, "the cluster is adopted already"),
        }
        Ok(())
    }

    /// The refusal of work that has to wait until the adoption has opened the cluster.
    pub fn importing_fault() -> Fault {
        let text =
            "the adoption of this cluster has not finished; `gantry adopt start` continues it";
        Fault::new(FaultCode::WrongState, text)
    }

    /// A guest with a new epoch is always one that Gantry has started.
    pub(super) fn track_owner(&mut self, delta: &ConfigDelta) {
        if let ConfigDelta::InstanceRemove { instance }
        | ConfigDelta::InstanceChange {
            instance,
            change: InstanceChange::Start { .. } | InstanceChange::Move { .. },
            ..
        } = delta
        {
            self.set_owner(*instance, GuestOwner::Gantry);
        }
    }

    fn set_owner(&mut self, instance: InstanceUuid, owner: GuestOwner) {
        self.update_adoption(|adoption| {
            adoption.in_handover.remove(&instance);
            match owner {
                GuestOwner::Ganeti => adoption.with_ganeti.insert(instance),
                GuestOwner::Gantry => adoption.with_ganeti.remove(&instance),
            };
        });
    }

    fn update_adoption(&mut self, update: impl FnOnce(&mut Adoption)) {
        if let Some(adoption) = &mut self.adoption {
            update(Arc::make_mut(adoption));
        }
    }

    /// Checks that `owner` has all instances, and that no job is about to change that.
    fn check_settled(&self, owner: GuestOwner) -> Result<(), Fault> {
        let pending = self.instances_not_with(owner);
        if !pending.is_empty() {
            let text =
                format!("these instances are not with {owner} yet: {}", join_names(&pending));
            return refuse(FaultCode::WrongState, text);
        }
        match self.unfinished.get_min() {
            Some(job) => refuse(
                FaultCode::WrongState,
                format!("job {job} has not ended; wait for it, or cancel it"),
            ),
            None => Ok(()),
        }
    }
}
