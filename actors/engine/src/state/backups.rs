//! Applies changes to the backup repositories.

use std::sync::Arc;

use gantry_model::config::backups::{REPOSITORIES_MAX, Repository, RepositoryChange};
use gantry_model::errors::{Fault, FaultCode};

use super::ClusterState;

impl ClusterState {
    /// The repository of an opcode that names none: the only one, or the only one that is neither a
    /// copy nor a view.
    #[must_use]
    pub fn default_repository(&self) -> Option<&Repository> {
        let mut candidates = self.repositories.values().filter(|repository| {
            self.repositories.len() == 1
                || (repository.copy_of.is_none() && repository.as_of.is_none())
        });
        candidates.next().filter(|_| candidates.next().is_none()).map(AsRef::as_ref)
    }

    fn erase_unused_secrets(&mut self, old: Option<&Repository>) {
        for name in old.iter().flat_map(|old| old.sealed_secret_names()) {
            if !self
                .repositories
                .values()
                .flat_map(|other| other.sealed_secret_names())
                .any(|used| used == name)
            {
                self.secrets.remove(name);
            }
        }
    }

    pub(super) fn change_repositories(&mut self, change: &RepositoryChange) -> Result<(), Fault> {
        match change {
            RepositoryChange::Set(new) => {
                if self.repositories.without(&new.name).len() >= REPOSITORIES_MAX {
                    let text = format!("the cluster has {REPOSITORIES_MAX} repositories already");
                    return Err(Fault::new(FaultCode::WrongState, text));
                }
                let old = self.repositories.insert(new.name.clone(), Arc::new((**new).clone()));
                self.erase_unused_secrets(old.as_deref());
            }
            RepositoryChange::Remove(name) => {
                let old = self.repositories.remove(name);
                self.forget_repository_tasks(name);
                self.erase_unused_secrets(old.as_deref());
            }
            RepositoryChange::DrillsEnded(name, at) => {
                if let Some(repository) = self.repositories.get_mut(name).map(Arc::make_mut) {
                    repository.drills.done_until = repository.drills.done_until.max(*at);
                }
            }
            RepositoryChange::RoundEnded(name, at) => {
                if let Some(repository) = self.repositories.get_mut(name).map(Arc::make_mut) {
                    repository.done_until = repository.done_until.max(*at);
                }
            }
        }
        Ok(())
    }
}
