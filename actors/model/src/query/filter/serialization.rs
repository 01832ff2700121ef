//! Serialization of filters as nested lists that begin with an operator, as in Ganeti.

use std::fmt;

use serde::de::{self, DeserializeSeed, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Comparison, FILTER_TEXT_BYTES_MAX, Filter, FilterLimit, FilterValue, LimitCounter};

const ALL: &str = "&";
const ANY: &str = "|";
const NOT: &str = "!";
const IS_TRUE: &str = "?";
const MATCHES: &str = "=~";
const CONTAINS: &str = "=[]";

/// All operators, for error messages.
const OPERATORS: &[&str] =
    &[ALL, ANY, NOT, IS_TRUE, "==", "=", "!=", "<", "<=", ">", ">=", MATCHES, CONTAINS];

impl Serialize for Filter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::All(parts) => serialize_list(serializer, ALL, parts),
            Self::Any(parts) => serialize_list(serializer, ANY, parts),
            Self::Not(part) => (NOT, part).serialize(serializer),
            Self::IsTrue { field } => (IS_TRUE, field).serialize(serializer),
            Self::Compare { field, comparison, value } => {
                (comparison.as_str(), field, value).serialize(serializer)
            }
            Self::Matches { field, pattern } => (MATCHES, field, pattern).serialize(serializer),
            Self::Contains { field, value } => (CONTAINS, field, value).serialize(serializer),
        }
    }
}

fn serialize_list<S: Serializer>(
    serializer: S,
    operator: &'static str,
    parts: &[Filter],
) -> Result<S::Ok, S::Error> {
    use serde::ser::SerializeSeq as _;
    let mut list = serializer.serialize_seq(Some(parts.len() + 1))?;
    list.serialize_element(operator)?;
    for part in parts {
        list.serialize_element(part)?;
    }
    list.end()
}

impl<'de> Deserialize<'de> for Filter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        NodeVisitor { depth: 1, budget: &mut LimitCounter::default() }.deserialize(deserializer)
    }
}

/// Deserializes one tree node. It checks the limits before it descends into the children.
struct NodeVisitor<'b> {
    depth: usize,
    budget: &'b mut LimitCounter,
}

impl<'de> DeserializeSeed<'de> for NodeVisitor<'_> {
    type Value = Filter;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Filter, D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for NodeVisitor<'_> {
    type Value = Filter;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a filter: a list with an operator in front")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Filter, A::Error> {
        self.budget.count_node(self.depth).map_err(limit_error)?;
        let operator: String = require(list.next_element()?, "an operator")?;
        let filter = match operator.as_str() {
            ALL => Filter::All(self.read_operands(&mut list)?),
            ANY => Filter::Any(self.read_operands(&mut list)?),
            NOT => {
                let inner = NodeVisitor { depth: self.depth + 1, budget: self.budget };
                let inner = require(list.next_element_seed(inner)?, "a filter after \"!\"")?;
                Filter::Not(Box::new(inner))
            }
            IS_TRUE => Filter::IsTrue { field: read_field(&mut list)? },
            MATCHES => {
                self.budget.count_pattern().map_err(limit_error)?;
                let field = read_field(&mut list)?;
                let pattern = require(list.next_element()?, "a regular expression")?;
                Filter::Matches { field, pattern }
            }
            CONTAINS => {
                let field = read_field(&mut list)?;
                Filter::Contains { field, value: read_value(&mut list)? }
            }
            other => match Comparison::from_operator(other) {
                Some(comparison) => {
                    let field = read_field(&mut list)?;
                    Filter::Compare { field, comparison, value: read_value(&mut list)? }
                }
                None => return Err(de::Error::unknown_variant(other, OPERATORS)),
            },
        };
        match list.next_element::<IgnoredAny>()? {
            None => Ok(filter),
            Some(IgnoredAny) => Err(de::Error::custom(format_args!(
                "a filter with {operator:?} has more operands than it takes"
            ))),
        }
    }
}

impl NodeVisitor<'_> {
    fn read_operands<'de, A: SeqAccess<'de>>(self, list: &mut A) -> Result<Vec<Filter>, A::Error> {
        let mut parts = Vec::new();
        while let Some(part) =
            list.next_element_seed(NodeVisitor { depth: self.depth + 1, budget: self.budget })?
        {
            parts.push(part);
        }
        Ok(parts)
    }
}

fn read_field<'de, A: SeqAccess<'de>>(list: &mut A) -> Result<String, A::Error> {
    let name: String = require(list.next_element()?, "the name of a field")?;
    check_length(&name)?;
    Ok(name)
}

fn read_value<'de, A: SeqAccess<'de>>(list: &mut A) -> Result<FilterValue, A::Error> {
    let value = require(list.next_element()?, "a number or text to compare with")?;
    if let FilterValue::Text(text) = &value {
        check_length(text)?;
    }
    Ok(value)
}

fn check_length<E: de::Error>(text: &str) -> Result<(), E> {
    if text.len() > FILTER_TEXT_BYTES_MAX { Err(limit_error(FilterLimit::Text)) } else { Ok(()) }
}

fn require<T, E: de::Error>(element: Option<T>, what: &str) -> Result<T, E> {
    element.ok_or_else(|| de::Error::custom(format_args!("a filter lacks {what}")))
}

fn limit_error<E: de::Error>(limit: FilterLimit) -> E {
    de::Error::custom(format_args!("a filter cannot be read: {limit}"))
}
