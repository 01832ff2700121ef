//! The registry of the hypervisors that are set up on a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::params::HypervisorKind;

use crate::contract::Hypervisor;
use crate::error::HvError;

/// One hypervisor per kind.
#[derive(Clone, Default)]
pub struct HypervisorRegistry {
    by_kind: BTreeMap<HypervisorKind, Arc<dyn Hypervisor>>,
    first: Option<HypervisorKind>,
}

impl HypervisorRegistry {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a hypervisor, replacing any other of the same kind.
    #[must_use]
    pub fn with(mut self, hypervisor: Arc<dyn Hypervisor>) -> Self {
        self.first.get_or_insert(hypervisor.kind());
        self.by_kind.insert(hypervisor.kind(), hypervisor);
        self
    }

    /// Returns the hypervisor of this kind.
    ///
    /// # Errors
    /// [`HvError::NotRegistered`] if there is none.
    pub fn get(&self, kind: HypervisorKind) -> Result<Arc<dyn Hypervisor>, HvError> {
        self.by_kind.get(&kind).cloned().ok_or(HvError::NotRegistered(kind))
    }

    /// Returns the hypervisor that was registered first. It reports the node's resources.
    #[must_use]
    pub fn first(&self) -> Option<&Arc<dyn Hypervisor>> {
        self.by_kind.get(&self.first?)
    }

    /// Iterates over all hypervisors, ordered by kind.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<dyn Hypervisor>> {
        self.by_kind.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_missing_hypervisor() {
        let error = HypervisorRegistry::new().get(HypervisorKind::Kvm).err().expect("empty");
        assert_eq!(error.to_string(), "hypervisor kvm is not set up on this node");
    }
}
