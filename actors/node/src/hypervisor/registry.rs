//! Spawns the hypervisor actors of a node, and answers the questions that concern all of them.

use std::sync::Arc;

use gantry_hv::{HvError, HypervisorRegistry};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::messages::hypervisor_path;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::node_path;
use gantry_model::rpc::report::{GuestReport, UnreadableGuest};
use gantry_runtime::{Escalation, SpawnError, SpawnOptions, Supervision, System};
use tokio::sync::watch;

use super::{GuestListener, HypervisorActor, HypervisorHandle, HypervisorView};

/// The hypervisor actors of a node, ordered by kind. The set never changes.
#[derive(Clone)]
pub(crate) struct HypervisorActors(Vec<HypervisorHandle>);

/// All guests of all hypervisors, as last seen.
#[derive(Debug, Default)]
pub(crate) struct AllGuests {
    pub(crate) guests: Vec<GuestReport>,
    pub(crate) unreadable: Vec<UnreadableGuest>,
}

impl HypervisorActors {
    /// Spawns an actor for each hypervisor. They stop with the node actor.
    pub(crate) fn spawn(
        system: &System,
        hypervisors: &HypervisorRegistry,
        listener: &Arc<dyn GuestListener>,
    ) -> Result<Self, SpawnError> {
        let node: NodeUuid = system.node().into();
        // Nothing would spawn the actor again, and its failures must not take the node down. So it
        // is restarted without limit, and `verify` reports it meanwhile.
        let supervision = Supervision {
            restarts_max: u32::MAX,
            escalation: Escalation::Report,
            ..Supervision::default()
        };
        let options =
            SpawnOptions { parent: Some(node_path(node)), supervision, ..SpawnOptions::default() };
        let mut handles = Vec::new();
        for hypervisor in hypervisors.iter() {
            let (publisher, view) = watch::channel(HypervisorView::default());
            let actor_hypervisor = Arc::clone(hypervisor);
            let listener = Arc::clone(listener);
            let make = move || {
                let hypervisor = Arc::clone(&actor_hypervisor);
                HypervisorActor::new(hypervisor, Arc::clone(&listener), publisher.clone())
            };
            let path = hypervisor_path(node, hypervisor.kind());
            let actor = system.spawn(path, options.clone(), make)?;
            handles.push(HypervisorHandle { hypervisor: Arc::clone(hypervisor), actor, view });
        }
        Ok(Self(handles))
    }

    pub(crate) fn all(&self) -> &[HypervisorHandle] {
        &self.0
    }

    pub(crate) fn get(&self, kind: HypervisorKind) -> Result<&HypervisorHandle, HvError> {
        self.0.iter().find(|handle| handle.kind() == kind).ok_or(HvError::NotRegistered(kind))
    }

    /// The hypervisors that may have a guest of this instance. The others certainly have none, so
    /// they need not be asked, and it does not matter if they hang.
    pub(crate) fn candidates(&self, instance: InstanceUuid) -> Vec<&HypervisorHandle> {
        self.0.iter().filter(|handle| handle.view.borrow().guests.may_have(instance)).collect()
    }

    /// All guests as last seen.
    pub(crate) fn last_known_guests(&self) -> AllGuests {
        let mut all = AllGuests::default();
        for handle in &self.0 {
            let view = handle.view.borrow();
            all.guests.extend(view.guests.reports.values().cloned());
            all.unreadable.extend(view.guests.unreadable.values().cloned());
        }
        all
    }

    /// One guest as last seen, or why its state is unknown.
    pub(crate) fn last_known_guest(
        &self,
        instance: InstanceUuid,
    ) -> Result<Option<GuestReport>, UnreadableGuest> {
        let mut found = None;
        for handle in &self.0 {
            let view = handle.view.borrow();
            if let Some(guest) = view.guests.unreadable.get(&instance) {
                return Err(guest.clone());
            }
            if let Some(report) = view.guests.reports.get(&instance) {
                found = Some(report.clone());
            }
        }
        Ok(found)
    }
}
