//! The call that runs a script of an OS definition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::os::OsScript;
use crate::config::{GuestSpec, Volume};
use crate::ids::InstanceUuid;
use crate::params::{PrivateParams, SecretParams};
use crate::units::Millis;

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

/// Boots an image in front of the disks of an instance that does not run, and waits until that
/// guest has shut itself down (D123, D124). An interrupted one is killed, and not run again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceRunHelper {
    /// Without the disk for the image.
    pub spec: GuestSpec,
    /// A path on the node, or a URL.
    pub image: String,
    /// How long the guest may run.
    pub timeout: Millis,
    /// The script that it gets from the metadata service, and how soon it must ask for it.
    pub script: Option<(Box<InstanceRunOsScript>, Millis)>,
}

impl super::NodeCall {
    /// The instance, if the call has lines for the job's log before it ends. The master asks for
    /// them with [`FactQuery::Remarks`](crate::rpc::facts::FactQuery::Remarks).
    #[must_use]
    pub fn remarks_on(&self) -> Option<InstanceUuid> {
        match self {
            Self::InstanceRunOsScript(call) => Some(call.instance),
            Self::InstanceRunHelper(call) => Some(call.spec.instance),
            Self::InstanceDump(call) => Some(call.disk.instance),
            Self::DiskWriteImage(call) => call.downloads_for(),
            _ => None,
        }
    }
}
