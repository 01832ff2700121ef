//! Queries and the tables that answer them.

mod enums;
mod filter;
mod nice_sort;
mod pattern;

pub use enums::{DiskHealth, DisplayedRole, InstanceStatus};
pub use filter::{
    Comparison, FILTER_DEPTH_MAX, FILTER_NODES_MAX, FILTER_PATTERNS_MAX, FILTER_TEXT_BYTES_MAX,
    Filter, FilterLimit, FilterValue,
};
pub use nice_sort::{nice_key, unique_nice_key};
pub use pattern::{
    PATTERN_BYTES_MAX, PATTERN_DEPTH_MAX, PATTERN_MEMORY_BYTES_MAX, Pattern, PatternError,
};
use serde::{Deserialize, Serialize};

/// The kind of object that a query lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Resource {
    Instance,
    Node,
    /// Node groups.
    Group,
    Network,
    /// Job filters.
    Filter,
    Job,
    Lock,
    /// The cluster itself, one row.
    Cluster,
}

impl Resource {
    pub const ALL: [Self; 8] = [
        Self::Instance,
        Self::Node,
        Self::Group,
        Self::Network,
        Self::Filter,
        Self::Job,
        Self::Lock,
        Self::Cluster,
    ];

    /// Parses Ganeti's name for a resource.
    #[must_use]
    pub fn from_name(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|resource| resource.as_str() == word)
    }

    /// Ganeti's name for the resource.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Instance => "instance",
            Self::Node => "node",
            Self::Group => "group",
            Self::Network => "network",
            Self::Filter => "filter",
            Self::Job => "job",
            Self::Lock => "lock",
            Self::Cluster => "cluster",
        }
    }
}

/// The type of a column, which determines how its values are formatted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum FieldKind {
    /// Printed verbatim.
    Text,
    /// An integer, right-aligned.
    Number,
    /// A floating-point number, right-aligned.
    Float,
    /// Mebibytes, shown with a unit.
    Unit,
    /// `Y` or `N`.
    Bool,
    /// Microseconds since 1970.
    Timestamp,
    /// A list or a structure.
    Other,
}

/// The definition of a column.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FieldDef {
    /// The name that queries use.
    pub name: String,
    pub title: String,
    pub kind: FieldKind,
    pub doc: String,
}

impl FieldDef {
    /// The placeholder definition for a field that does not exist.
    #[must_use]
    pub fn unknown(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            title: name.to_owned(),
            kind: FieldKind::Other,
            doc: format!("Unknown field '{name}'"),
        }
    }
}

/// A value in a table, or the reason why it is missing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Cell {
    Value(serde_json::Value),
    /// No such field, `??`.
    Unknown,
    /// The node has not reported the value, `?`.
    NoData,
    /// Does not apply, `-`.
    Unavailable,
    /// The node is offline, `*`.
    Offline,
}

impl Cell {
    /// Ganeti's status code in query results, from 0 (normal) to 4 (offline).
    #[must_use]
    pub fn status_number(&self) -> u8 {
        match self {
            Self::Value(_) => 0,
            Self::Unknown => 1,
            Self::NoData => 2,
            Self::Unavailable => 3,
            Self::Offline => 4,
        }
    }
}

/// Maximum number of names in a query: twice the number of instances in the largest cluster. A
/// higher limit would only allow larger messages.
pub const QUERY_NAMES_MAX: usize = 50_000;

/// Maximum number of fields in a query. Instances have about 300. A lower limit would reject
/// scripts that request every field twice; a higher one would allow rows too large for a response.
pub const QUERY_FIELDS_MAX: usize = 1_000;

/// The start of the next page of a table that does not fit into one response.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum TableCursor {
    /// Start at this row index. In a query by names, it is an index into the requested names.
    Number(u32),
    /// Start after the row with this name or number.
    After(String),
}

/// The result of a query, or one page of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Table {
    /// The requested columns, in order.
    pub fields: Vec<FieldDef>,
    /// The rows, sorted by name or number.
    pub rows: Vec<Vec<Cell>>,
    /// Requested columns that do not exist.
    pub unknown_fields: Vec<String>,
    /// A message that explains why some rows may be out of date.
    pub caveat: Option<String>,
    /// The start of the next page, to be passed as [`QueryTable::from`]. `None` on the last page.
    ///
    /// [`QueryTable::from`]: crate::messages::QueryTable::from
    pub rest: Option<TableCursor>,
}
