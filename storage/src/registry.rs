//! The registry of a node's storage backends.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::DiskTemplate;

use crate::contract::Storage;
use crate::error::StorageError;

/// One storage backend per disk template.
#[derive(Clone, Default)]
pub struct StorageRegistry {
    by_template: BTreeMap<DiskTemplate, Arc<dyn Storage>>,
}

impl StorageRegistry {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a backend, replacing any other backend for the same template.
    #[must_use]
    pub fn with(mut self, storage: Arc<dyn Storage>) -> Self {
        self.by_template.insert(storage.template(), storage);
        self
    }

    /// Returns the backend for `template`.
    ///
    /// # Errors
    /// [`StorageError::NotRegistered`] if this node has no such backend.
    pub fn get(&self, template: DiskTemplate) -> Result<Arc<dyn Storage>, StorageError> {
        self.by_template.get(&template).cloned().ok_or(StorageError::NotRegistered(template))
    }

    /// Iterates over all backends, sorted by template.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<dyn Storage>> {
        self.by_template.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_a_missing_backend_names_its_template() {
        let error = StorageRegistry::new().get(DiskTemplate::File).err().expect("empty");
        assert_eq!(error.to_string(), "storage file is not set up on this node");
    }
}
