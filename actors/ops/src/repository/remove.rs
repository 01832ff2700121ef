//! OP_REPOSITORY_REMOVE: removes a backup repository from the configuration, but keeps its data.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::backups::RepositoryChange;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::RepositoryRemove;
use gantry_model::rpc::facts::Facts;

use crate::{LogicalUnit, one_stage};

impl LogicalUnit for RepositoryRemove {
    /// The location of the repository.
    type Plan = String;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([(LockName::repository(&self.name), LockMode::Exclusive)]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<String, Fault> {
        let mut all = state.repositories.values();
        if let Some(copy) = all.find(|other| other.copy_of.as_ref() == Some(&self.name)) {
            return Err(crate::wrong_state(format!(
                "repository {0} is a copy of {1}; first run `gantry repository modify --copy-of \
                 none --schedule none {0}`",
                copy.name, self.name
            )));
        }
        super::find(state, Some(&self.name)).map(|repository| repository.place.clone())
    }

    fn steps(&self, location: &String, _done: &[StepRecord]) -> Vec<Step> {
        let remove = ConfigDelta::Repository(RepositoryChange::Remove(self.name.clone()));
        let step =
            Step::new(format!("remove repository {}", self.name), StepAction::change(remove));
        vec![step.settles().with_message(format!("The backups stay in {location}"))]
    }
}
