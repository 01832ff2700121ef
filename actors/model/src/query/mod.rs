//! Queries: what is asked, and tables as answers (rows C206–C208, O17, O18).

mod filter;
mod pattern;
mod words;

pub use filter::{
    Comparison, FILTER_DEPTH_MAX, FILTER_NODES_MAX, FILTER_PATTERNS_MAX, FILTER_TEXT_BYTES_MAX,
    Filter, FilterLimit, FilterValue,
};
pub use pattern::{
    PATTERN_BYTES_MAX, PATTERN_DEPTH_MAX, PATTERN_MEMORY_BYTES_MAX, Pattern, PatternError,
};
use serde::{Deserialize, Serialize};
pub use words::{DiskHealth, InstanceStatus, ListedRole};

/// What is listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Resource {
    /// Instances.
    Instance,
    /// Nodes.
    Node,
    /// Node groups.
    Group,
    /// Networks.
    Network,
    /// Job filters.
    Filter,
    /// Jobs.
    Job,
    /// Locks.
    Lock,
    /// The cluster itself, one row.
    Cluster,
}

impl Resource {
    /// All of them.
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

    /// From Ganeti's word.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|resource| resource.as_str() == word)
    }

    /// Ganeti's word.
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

/// How a value is to be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FieldKind {
    /// As it is.
    Text,
    /// A whole number, to the right.
    Number,
    /// A number that may have a fraction, to the right.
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

/// A column.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FieldDef {
    /// As it is asked for.
    pub name: String,
    pub title: String,
    /// How to show it.
    pub kind: FieldKind,
    pub doc: String,
}

impl FieldDef {
    /// What is said of a field that does not exist.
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

/// One value, or why there is none (C207).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cell {
    /// A value.
    Value(serde_json::Value),
    /// No such field, `??`.
    Unknown,
    /// The node has not said, `?`.
    NoData,
    /// Does not apply, `-`.
    Unavailable,
    /// The node is offline, `*`.
    Offline,
}

impl Cell {
    /// Ganeti's number of it in the answers of queries (0 normal … 4 offline).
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

/// Most names that may be asked for at once. Twice as many as the largest cluster has instances;
/// higher only makes larger messages.
pub const QUERY_NAMES_MAX: usize = 50_000;

/// Most fields that may be asked for at once. Instances have some 300; lower refuses scripts that
/// ask for all of them twice, higher makes rows that no answer can hold.
pub const QUERY_FIELDS_MAX: usize = 1_000;

/// Where a table goes on that did not fit one answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TablePlace {
    /// With the row of this number; where rows are asked for by name, with that of this name.
    Number(u32),
    /// With what follows the row of this name or number.
    After(String),
}

/// The answer to a query, or the first part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The columns that were asked for, in order.
    pub fields: Vec<FieldDef>,
    /// The rows, sorted by name or number.
    pub rows: Vec<Vec<Cell>>,
    /// Columns that do not exist.
    pub unknown_fields: Vec<String>,
    /// Why some rows may be out of date, for people.
    pub caveat: Option<String>,
    /// Where the rest begins: to be asked for with [`QueryTable::from`]. `None` if this is all.
    ///
    /// [`QueryTable::from`]: crate::messages::QueryTable::from
    pub rest: Option<TablePlace>,
}
