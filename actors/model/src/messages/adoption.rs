//! Messages with which `gantry adopt` fills a new cluster and ends its trial.

use serde::{Deserialize, Serialize};

use crate::config::adoption::AdoptionChange;
use crate::deltas::ConfigDelta;
use crate::errors::Fault;

/// Adds objects of the Ganeti cluster, all or none. Refused once the adoption has opened the
/// cluster. Private parameters are in plain text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImportObjects {
    pub deltas: Vec<ConfigDelta>,
}

/// Moves an adoption to its next phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeAdoption {
    pub change: AdoptionChange,
}

super::messages! {
    ImportObjects = "cluster.import-objects", Operate, Result<(), Fault>;
    ChangeAdoption = "cluster.change-adoption", Operate, Result<(), Fault>;
}
