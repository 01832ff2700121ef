//! Messages about objects of any kind.

use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::objects::{ObjectRef, Version};

/// Asks for the current version of an object. The answer is `None` if it does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryVersion {
    pub object: ObjectRef,
}

super::messages! {
    QueryVersion = "cluster.query-version", Read, Result<Option<Version>, Fault>;
}
