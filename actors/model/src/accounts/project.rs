//! Projects: instances that a group of users manages.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Quota, QuotaKind, Right, UserName};
use crate::config::DiskTemplate;
use crate::names::{ImageName, NetworkName};
use crate::units::Timestamp;

/// A project. Its instances name it in their setting `project`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Project {
    pub description: String,
    pub members: BTreeMap<UserName, Role>,
    /// Those that members may use.
    pub networks: BTreeSet<NetworkName>,
    /// Those that members may use.
    pub images: BTreeSet<ImageName>,
    /// For the instances that members create; `None` is the cluster's default.
    pub disk_template: Option<DiskTemplate>,
    /// It applies to administrators too.
    pub quota: Quota,
    /// Tells it from an earlier project with the same name.
    pub created: Timestamp,
}

/// What a member may do with the instances of a project.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Viewer,
    Operator,
    Manager,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Operator, Self::Manager];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Manager => "manager",
        }
    }

    #[must_use]
    pub fn right(self) -> Right {
        match self {
            Self::Viewer => Right::Read,
            Self::Operator => Right::Operate,
            Self::Manager => Right::Manage,
        }
    }
}

/// Replaces one setting of a project.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ProjectChange {
    Description(String),
    /// `None` removes the member.
    Member(UserName, Option<Role>),
    Networks(BTreeSet<NetworkName>),
    Images(BTreeSet<ImageName>),
    DiskTemplate(Option<DiskTemplate>),
    /// `None` removes the limit. It may be below the usage, which then cannot grow.
    Limit(QuotaKind, Option<u64>),
}
