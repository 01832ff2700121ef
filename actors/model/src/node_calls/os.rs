//! The call that runs a script of an OS definition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::InstanceUuid;
use crate::objects::Volume;
use crate::os::OsScript;
use crate::params::{PrivateParams, SecretParams};

/// Runs a script on the disks of an instance that does not run (X78). Nobody can tell how far an
/// interrupted script has come, so it is not run again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceRunOsScript {
    pub instance: InstanceUuid,
    /// The definition, with its variant.
    pub os: String,
    pub script: OsScript,
    /// They are attached while it runs, and named in `DISK_<n>_PATH`.
    pub disks: Vec<Volume>,
    /// Its variables, except for those that depend on the node and the hidden parameters.
    pub env: BTreeMap<String, String>,
    /// Parameters that nobody is shown.
    pub private: PrivateParams,
    /// Sealed in the log. They have their values on the way to the node, which does not store them.
    pub secret: SecretParams,
}
