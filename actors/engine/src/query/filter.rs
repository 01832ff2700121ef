//! Evaluation of query filters against table rows.
//!
//! The semantics are those of Ganeti's query daemon, because scripts rely on them. A missing value
//! (the node is offline, the guest is not running) satisfies every condition, and therefore fails
//! under `not` and `!=`. A comparison between incompatible types is an error, not just false. Field
//! types are known in advance, so most such errors are reported even if there are no rows.

use std::cmp::Ordering;

use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::query::{Cell, Comparison, FieldKind, Filter, FilterValue, Pattern};
use serde_json::Value;

/// How the values of a field are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareAs {
    /// By value.
    Plain,
    /// As host names: a name equals any of its prefixes that end before a dot.
    Name,
    /// As `[seconds, microseconds]` pairs, of which only the seconds are compared.
    Seconds,
}

/// A field that a filter refers to. `C` identifies the column that supplies its values.
#[derive(Clone, Copy, Debug)]
pub struct FilterField<C> {
    pub column: C,
    pub kind: FieldKind,
    pub compare: CompareAs,
}

/// A filter whose fields are resolved and type-checked.
#[derive(Debug)]
pub struct CompiledFilter<'f, C>(Expr<'f, C>);

#[derive(Debug)]
enum Expr<'f, C> {
    All(Vec<Expr<'f, C>>),
    Any(Vec<Expr<'f, C>>),
    Not(Box<Expr<'f, C>>),
    Condition(Condition<'f, C>),
}

#[derive(Debug)]
struct Condition<'f, C> {
    name: &'f str,
    field: FilterField<C>,
    test: Operator<'f>,
}

#[derive(Clone, Copy, Debug)]
enum Operator<'f> {
    IsTrue,
    Compare(Comparison, &'f FilterValue),
    Matches(&'f Pattern),
    Contains(&'f FilterValue),
}

impl<'f, C> CompiledFilter<'f, C> {
    /// Resolves the fields of `filter` with `find` and checks their types.
    ///
    /// # Errors
    /// `WrongInput` if a field does not exist, if its type does not support the operator, or if the
    /// filter exceeds its size limits.
    pub fn new(
        filter: &'f Filter,
        find: &impl Fn(&str) -> Option<FilterField<C>>,
    ) -> Result<Self, Fault> {
        filter.check_limits().map_err(|limit| wrong_input(format!("filter: {limit}")))?;
        compile(filter, find).map(Self)
    }

    /// Whether the filter matches a row. `value` returns the row's cell for a column.
    ///
    /// # Errors
    /// `WrongInput` if a value has the wrong type for its condition.
    pub fn matches(&self, value: &impl Fn(&C) -> Cell) -> Result<bool, Fault> {
        self.0.matches(value)
    }
}

fn compile<'f, C>(
    filter: &'f Filter,
    find: &impl Fn(&str) -> Option<FilterField<C>>,
) -> Result<Expr<'f, C>, Fault> {
    let compile_all = |parts: &'f [Filter]| {
        parts.iter().map(|filter| compile(filter, find)).collect::<Result<Vec<_>, Fault>>()
    };
    let condition = |name: &'f str, test: Operator<'f>| {
        let field = find(name).ok_or_else(|| {
            wrong_input(format!("Can't find field named '{name}'"))
                .with_detail(FaultDetail::UnknownFilterField(name.to_owned()))
        })?;
        test.check_kind(name, field.kind)?;
        Ok(Expr::Condition(Condition { name, field, test }))
    };
    match filter {
        Filter::All(parts) => compile_all(parts).map(Expr::All),
        Filter::Any(parts) => compile_all(parts).map(Expr::Any),
        Filter::Not(inner) => compile(inner, find).map(|inner| Expr::Not(Box::new(inner))),
        Filter::IsTrue { field } => condition(field, Operator::IsTrue),
        Filter::Compare { field, comparison, value } => {
            condition(field, Operator::Compare(*comparison, value))
        }
        Filter::Matches { field, pattern } => condition(field, Operator::Matches(pattern)),
        Filter::Contains { field, value } => condition(field, Operator::Contains(value)),
    }
}

impl<C> Expr<'_, C> {
    fn matches(&self, value: &impl Fn(&C) -> Cell) -> Result<bool, Fault> {
        match self {
            Self::All(parts) => {
                for part in parts {
                    if !part.matches(value)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Self::Any(parts) => {
                for part in parts {
                    if part.matches(value)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Self::Not(part) => part.matches(value).map(|is_match| !is_match),
            Self::Condition(condition) => condition.matches(value),
        }
    }
}

impl<C> Condition<'_, C> {
    fn matches(&self, value: &impl Fn(&C) -> Cell) -> Result<bool, Fault> {
        let value = match value(&self.field.column) {
            Cell::Value(value) => value,
            // A missing value satisfies every condition except `!=`.
            Cell::Unknown | Cell::NoData | Cell::Unavailable | Cell::Offline => {
                return Ok(!matches!(self.test, Operator::Compare(Comparison::NotEqual, _)));
            }
        };
        let type_error = || self.test.type_mismatch(self.name, &value.to_string());
        match self.test {
            Operator::IsTrue => value.as_bool().ok_or_else(type_error),
            Operator::Matches(pattern) => {
                value.as_str().map(|text| pattern.is_match(text)).ok_or_else(type_error)
            }
            Operator::Contains(needle) => match value.as_array() {
                Some(items) => Ok(items.iter().any(|item| is_equal(item, needle))),
                None => Err(type_error()),
            },
            Operator::Compare(comparison, operand) => self
                .compare(&value, operand)
                .map(|order| comparison.holds(order))
                .ok_or_else(type_error),
        }
    }

    /// Compares a value with the filter's operand. Returns `None` if their types do not match.
    fn compare(&self, value: &Value, operand: &FilterValue) -> Option<Ordering> {
        match operand {
            FilterValue::Text(operand) => {
                let text = value.as_str()?;
                let ends_label = |rest: &str| rest.is_empty() || rest.starts_with('.');
                match text.strip_prefix(operand.as_str()) {
                    Some(rest) if self.field.compare == CompareAs::Name && ends_label(rest) => {
                        Some(self.compare_name_prefix(text, operand))
                    }
                    _ => Some(text.cmp(operand.as_str())),
                }
            }
            FilterValue::Number(operand) => {
                let number = match self.field.compare {
                    CompareAs::Seconds => value.as_array()?.first()?,
                    CompareAs::Plain | CompareAs::Name => value,
                };
                // Timestamps are stored in microseconds, but filters give them in seconds.
                let scale = if self.field.kind == FieldKind::Timestamp { 1_000_000 } else { 1 };
                let operand = i128::from(*operand) * scale;
                if let Some(number) = number.as_i64() {
                    return Some(i128::from(number).cmp(&operand));
                }
                match number.as_u64() {
                    Some(number) => Some(i128::from(number).cmp(&operand)),
                    // Fractional values are small, so the precision of an f64 is enough.
                    None => number.as_f64()?.partial_cmp(&(operand as f64)),
                }
            }
        }
    }

    /// Compares a host name with one of its prefixes. As in Ganeti, they are equal for `==` and
    /// `!=`, and are compared as plain strings for other operators.
    fn compare_name_prefix(&self, name: &str, prefix: &str) -> Ordering {
        match self.test {
            Operator::Compare(Comparison::Equal | Comparison::NotEqual, _) => Ordering::Equal,
            _ => name.cmp(prefix),
        }
    }
}

fn is_equal(item: &Value, needle: &FilterValue) -> bool {
    match needle {
        FilterValue::Text(needle) => item.as_str() == Some(needle),
        FilterValue::Number(needle) => item.as_i64() == Some(*needle),
    }
}

impl Operator<'_> {
    /// Checks that a field of this kind supports the operator.
    fn check_kind(self, name: &str, kind: FieldKind) -> Result<(), Fault> {
        let is_supported = match (self, kind) {
            (_, FieldKind::Other)
            | (Self::IsTrue, FieldKind::Bool)
            | (Self::Matches(_) | Self::Compare(_, FilterValue::Text(_)), FieldKind::Text)
            | (
                Self::Compare(_, FilterValue::Number(_)),
                FieldKind::Number | FieldKind::Float | FieldKind::Unit | FieldKind::Timestamp,
            ) => true,
            (
                Self::IsTrue | Self::Matches(_) | Self::Compare(..) | Self::Contains(_),
                FieldKind::Text
                | FieldKind::Number
                | FieldKind::Float
                | FieldKind::Unit
                | FieldKind::Timestamp
                | FieldKind::Bool,
            ) => false,
        };
        if is_supported { Ok(()) } else { Err(self.type_mismatch(name, describe_kind(kind))) }
    }

    fn type_mismatch(self, name: &str, actual: &str) -> Fault {
        let message = match self {
            Self::IsTrue => format!("filter: field '{name}' is {actual}, not true or false"),
            Self::Compare(comparison, operand) => {
                let operator = comparison.as_str();
                let comparison_text = format!("compared ({operator}) with {operand}");
                format!("filter: field '{name}' is {actual}, it cannot be {comparison_text}")
            }
            Self::Matches(_) => {
                format!(
                    "filter: field '{name}' is {actual}, so it cannot be matched with a \
                     regular expression"
                )
            }
            Self::Contains(needle) => {
                format!("filter: field '{name}' is {actual}, not a list that can contain {needle}")
            }
        };
        wrong_input(message).with_detail(FaultDetail::FilterTypeMismatch)
    }
}

fn describe_kind(kind: FieldKind) -> &'static str {
    match kind {
        FieldKind::Text => "a text",
        FieldKind::Number | FieldKind::Float => "a number",
        FieldKind::Unit => "a size (a number of MiB)",
        FieldKind::Bool => "true or false",
        FieldKind::Timestamp => "a time (a number of seconds)",
        FieldKind::Other => "a structure",
    }
}

fn wrong_input(text: String) -> Fault {
    Fault::new(FaultCode::WrongInput, text)
}
