//! The registry of the hypervisors that are set up on a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::params::{HvParams, HypervisorKind};

use crate::contract::Hypervisor;
use crate::error::HvError;

/// One hypervisor per kind.
#[derive(Clone, Default)]
pub struct HypervisorRegistry {
    by_kind: BTreeMap<HypervisorKind, Arc<dyn Hypervisor>>,
    first: Option<HypervisorKind>,
    /// The name of the hypervisor of the kind `external`.
    provider: Option<String>,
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

    /// Adds the node's only hypervisor of the kind `external`. Instances select it by `name`.
    #[must_use]
    pub fn with_provider(self, name: &str, hypervisor: Arc<dyn Hypervisor>) -> Self {
        Self { provider: Some(name.to_owned()), ..self.with(hypervisor) }
    }

    /// Checks that the node's external hypervisor has this name.
    ///
    /// # Errors
    /// [`HvError::NoProvider`] if it has another name, or if there is none.
    pub fn check_provider(&self, name: &str) -> Result<(), HvError> {
        if self.provider.as_deref() == Some(name) {
            return Ok(());
        }
        Err(HvError::NoProvider { name: name.to_owned() })
    }

    /// Returns the hypervisor that may run a new guest with these parameters.
    ///
    /// # Errors
    /// [`HvError::NoProvider`] or [`HvError::NotRegistered`] if there is none.
    pub fn get_for(&self, params: &HvParams) -> Result<Arc<dyn Hypervisor>, HvError> {
        if let Some(name) = params.provider() {
            self.check_provider(name)?;
        }
        self.get(params.kind())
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
