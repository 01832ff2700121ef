//! Query filters, which select the rows of a table.
//!
//! A filter is a tree. It is serialized as in Ganeti, as nested lists that begin with an operator:
//! `["&", ["==", "pnode", "node1"], ["!", ["?", "offline"]]]`. Deserialization enforces all limits,
//! for both JSON and the wire format. The CLI parses the filter language that users type, and the
//! engine evaluates filters.

#[cfg(test)]
mod fuzz;
mod serialization;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::{Deserialize, Serialize};

use super::pattern::Pattern;

/// Maximum nesting depth. Ganeti's older parser allows 10. A lower limit would reject generated
/// filters; a higher one would use more stack and more of the nesting depth that a frame allows.
pub const FILTER_DEPTH_MAX: usize = 32;

/// Maximum number of tree nodes. Each is evaluated for every row. A lower limit would reject long
/// lists of names; a higher one would let a query on a large table occupy the master for more than
/// a second.
pub const FILTER_NODES_MAX: usize = 512;

/// Maximum number of regular expressions in a filter. A lower limit would reject long lists of
/// globs; a higher one would multiply the memory that a query can use.
pub const FILTER_PATTERNS_MAX: usize = 64;

/// Maximum length of a field name or a text operand. The longest useful operand is a path, so a
/// higher limit would only allow larger frames.
pub const FILTER_TEXT_BYTES_MAX: usize = 4096;

/// A predicate on the rows of a table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Filter {
    /// `["&", …]`: all operands match. An empty list matches every row.
    All(Vec<Filter>),
    /// `["|", …]`: at least one operand matches. An empty list matches no row.
    Any(Vec<Filter>),
    /// `["!", …]`: the operand does not match.
    Not(Box<Filter>),
    /// `["?", field]`: the field is true.
    IsTrue { field: String },
    /// `["==", field, value]` and the other comparisons.
    Compare { field: String, comparison: Comparison, value: FilterValue },
    /// `["=~", field, pattern]`: the pattern occurs in the field.
    Matches { field: String, pattern: Pattern },
    /// `["=[]", field, value]`: the field is a list that contains the value.
    Contains { field: String, value: FilterValue },
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Comparison {
    /// `==`; `=` is accepted as an alias.
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
}

impl Comparison {
    pub const ALL: [Self; 6] = [
        Self::Equal,
        Self::NotEqual,
        Self::Less,
        Self::LessOrEqual,
        Self::Greater,
        Self::GreaterOrEqual,
    ];

    /// Ganeti's operator.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Equal => "==",
            Self::NotEqual => "!=",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
        }
    }

    /// Parses an operator.
    #[must_use]
    pub fn from_operator(operator: &str) -> Option<Self> {
        match operator {
            "=" => Some(Self::Equal),
            _ => Self::ALL.into_iter().find(|comparison| comparison.as_str() == operator),
        }
    }

    /// Whether the comparison is true for operands with this ordering.
    #[must_use]
    pub fn holds(self, order: std::cmp::Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// The value that a field is compared with.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum FilterValue {
    Number(i64),
    Text(String),
}

impl fmt::Display for FilterValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "the number {number}"),
            Self::Text(text) => write!(f, "the text {text:?}"),
        }
    }
}

/// A limit that a filter exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterLimit {
    /// Deeper than [`FILTER_DEPTH_MAX`].
    #[error("it is nested deeper than {FILTER_DEPTH_MAX} levels")]
    Depth,
    /// More than [`FILTER_NODES_MAX`].
    #[error("it has more than {FILTER_NODES_MAX} conditions")]
    Nodes,
    /// More than [`FILTER_PATTERNS_MAX`].
    #[error("it has more than {FILTER_PATTERNS_MAX} regular expressions")]
    Patterns,
    /// A text longer than [`FILTER_TEXT_BYTES_MAX`].
    #[error("it has a text of more than {FILTER_TEXT_BYTES_MAX} bytes")]
    Text,
}

impl Filter {
    /// Matches the rows in which `field` equals `value`.
    #[must_use]
    pub fn equal(field: &str, value: FilterValue) -> Self {
        Self::Compare { field: field.to_owned(), comparison: Comparison::Equal, value }
    }

    /// Matches the rows in which `field` equals one of `values`.
    #[must_use]
    pub fn one_of(field: &str, values: impl IntoIterator<Item = FilterValue>) -> Self {
        Self::Any(values.into_iter().map(|value| Self::equal(field, value)).collect())
    }

    /// The values that `field` is compared with, if the filter consists only of equality tests on
    /// that field that are joined by `|`.
    #[must_use]
    pub fn requested_values(&self, field: &str) -> Option<Vec<&FilterValue>> {
        match self {
            Self::Any(parts) => {
                let parts: Option<Vec<_>> =
                    parts.iter().map(|part| part.requested_values(field)).collect();
                Some(parts?.concat())
            }
            Self::Compare { field: name, comparison: Comparison::Equal, value }
                if name == field =>
            {
                Some(vec![value])
            }
            _ => None,
        }
    }

    /// Whether any condition refers to `field`.
    #[must_use]
    pub fn uses_field(&self, field: &str) -> bool {
        self.fields().contains(&field)
    }

    /// The fields that the conditions refer to.
    #[must_use]
    pub fn fields(&self) -> Vec<&str> {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::fields).collect(),
            Self::Not(part) => part.fields(),
            Self::IsTrue { field }
            | Self::Compare { field, .. }
            | Self::Matches { field, .. }
            | Self::Contains { field, .. } => vec![field],
        }
    }

    /// The maximum number of conditions that are evaluated for one row.
    #[must_use]
    pub fn n_conditions(&self) -> usize {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().map(Self::n_conditions).sum(),
            Self::Not(part) => part.n_conditions(),
            Self::IsTrue { .. }
            | Self::Compare { .. }
            | Self::Matches { .. }
            | Self::Contains { .. } => 1,
        }
    }

    /// Checks the limits of a filter that was built in code. Deserialization checks them itself.
    ///
    /// # Errors
    /// The first [`FilterLimit`] that is exceeded.
    pub fn check_limits(&self) -> Result<(), FilterLimit> {
        self.check(1, &mut LimitCounter::default())
    }

    fn check(&self, depth: usize, budget: &mut LimitCounter) -> Result<(), FilterLimit> {
        budget.count_node(depth)?;
        match self {
            Self::All(parts) | Self::Any(parts) => {
                parts.iter().try_for_each(|part| part.check(depth + 1, budget))
            }
            Self::Not(part) => part.check(depth + 1, budget),
            Self::IsTrue { field } => check_text_length(field),
            Self::Compare { field, value, .. } | Self::Contains { field, value } => {
                check_text_length(field)?;
                match value {
                    FilterValue::Text(value) => check_text_length(value),
                    FilterValue::Number(_) => Ok(()),
                }
            }
            Self::Matches { field, .. } => {
                budget.count_pattern()?;
                check_text_length(field)
            }
        }
    }
}

/// Counts the nodes and patterns of a filter against their limits.
#[derive(Clone, Copy, Debug, Default)]
struct LimitCounter {
    n_nodes: usize,
    n_patterns: usize,
}

impl LimitCounter {
    fn count_node(&mut self, depth: usize) -> Result<(), FilterLimit> {
        self.n_nodes += 1;
        if depth > FILTER_DEPTH_MAX {
            Err(FilterLimit::Depth)
        } else if self.n_nodes > FILTER_NODES_MAX {
            Err(FilterLimit::Nodes)
        } else {
            Ok(())
        }
    }

    fn count_pattern(&mut self) -> Result<(), FilterLimit> {
        self.n_patterns += 1;
        if self.n_patterns > FILTER_PATTERNS_MAX { Err(FilterLimit::Patterns) } else { Ok(()) }
    }
}

fn check_text_length(text: &str) -> Result<(), FilterLimit> {
    if text.len() > FILTER_TEXT_BYTES_MAX { Err(FilterLimit::Text) } else { Ok(()) }
}
