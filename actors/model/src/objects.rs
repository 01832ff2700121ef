//! Refers to any object of the configuration, and to one version of it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::accounts::UserName;
use crate::ids::{InstanceUuid, Serial};
use crate::names::{
    GroupName, ImageName, InstanceName, NetworkName, NodeName, PciPoolName, ProjectName,
    ReceiverName, RepositoryName, RuleSetName,
};

/// An object, by its full name. It is encoded as it is shown: `rule set web`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectRef {
    Cluster,
    Node(NodeName),
    Group(GroupName),
    Network(NetworkName),
    RuleSet(RuleSetName),
    PciPool(PciPoolName),
    Image(ImageName),
    Repository(RepositoryName),
    Receiver(ReceiverName),
    User(UserName),
    Project(ProjectName),
    Instance(InstanceName),
}

impl ObjectRef {
    /// The kind in words, such as `rule set`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.parts().0
    }

    /// The name; empty for the cluster.
    #[must_use]
    pub fn name(&self) -> &str {
        self.parts().1
    }

    fn parts(&self) -> (&'static str, &str) {
        match self {
            Self::Cluster => ("cluster", ""),
            Self::Node(name) => ("node", name.as_str()),
            Self::Group(name) => ("group", name.as_str()),
            Self::Network(name) => ("network", name.as_str()),
            Self::RuleSet(name) => ("rule set", name.as_str()),
            Self::PciPool(name) => ("pool", name.as_str()),
            Self::Image(name) => ("image", name.as_str()),
            Self::Repository(name) => ("repository", name.as_str()),
            Self::Receiver(name) => ("receiver", name.as_str()),
            Self::User(name) => ("user", name.as_str()),
            Self::Project(name) => ("project", name.as_str()),
            Self::Instance(name) => ("instance", name.as_str()),
        }
    }

    /// The object with this [`Self::kind`] and name; `None` if either is invalid.
    #[must_use]
    pub fn from_parts(kind: &str, name: &str) -> Option<Self> {
        Some(match kind {
            "cluster" => Self::Cluster,
            "node" => Self::Node(name.parse().ok()?),
            "group" => Self::Group(name.parse().ok()?),
            "network" => Self::Network(name.parse().ok()?),
            "rule set" => Self::RuleSet(name.parse().ok()?),
            "pool" => Self::PciPool(name.parse().ok()?),
            "image" => Self::Image(name.parse().ok()?),
            "repository" => Self::Repository(name.parse().ok()?),
            "receiver" => Self::Receiver(name.parse().ok()?),
            "user" => Self::User(name.parse().ok()?),
            "project" => Self::Project(name.parse().ok()?),
            "instance" => Self::Instance(name.parse().ok()?),
            _ => return None,
        })
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            (kind, "") => f.write_str(kind),
            (kind, name) => write!(f, "{kind} {name}"),
        }
    }
}

/// A text is not the encoding of an [`ObjectRef`].
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not the kind and the name of an object")]
pub struct ParseObjectRefError(String);

impl FromStr for ObjectRef {
    type Err = ParseObjectRefError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // One kind has two words, and the name of a user can have many.
        let (kind, name) = match text.strip_prefix("rule set ") {
            Some(name) => ("rule set", name),
            None => text.split_once(' ').unwrap_or((text, "")),
        };
        Self::from_parts(kind, name).ok_or_else(|| ParseObjectRefError(text.to_owned()))
    }
}

crate::text::as_text!(ObjectRef);

/// One state of an object's configuration. Versions can only be compared for equality.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Version(pub String);

impl Version {
    /// The version of an instance, which clients can derive without asking the master.
    #[must_use]
    pub fn of_instance(uuid: InstanceUuid, serial: Serial) -> Self {
        Self(format!("{uuid}.{serial}"))
    }
}

/// What a client has read, and has based its request on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Expectation {
    pub object: ObjectRef,
    /// `None` if the object must not exist.
    pub version: Option<Version>,
}

/// Something that an opcode has added to the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Created {
    /// Not all kinds of objects have a UUID.
    Object {
        object: ObjectRef,
        uuid: Option<Uuid>,
    },
    Disk {
        instance: InstanceName,
        uuid: Uuid,
    },
    Interface {
        instance: InstanceName,
        uuid: Uuid,
    },
    Snapshot {
        instance: InstanceName,
        name: String,
    },
}

#[cfg(test)]
mod tests {
    use super::ObjectRef;

    #[test]
    fn a_reference_is_read_as_it_is_shown() {
        for text in ["cluster", "rule set web", "instance web1.example", "user oidc:@site admins"] {
            assert_eq!(text.parse::<ObjectRef>().unwrap().to_string(), text);
        }
    }
}
