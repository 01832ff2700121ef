//! JSON documents that keep the order of object keys, because that order breaks ties.

mod object;
mod policy;
mod read;

pub use object::JsonError;
pub(crate) use object::Object;
pub(crate) use policy::read_policy;

/// A JSON value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    Integer(i64),
    Float(f64),
    String(String),
    Array(Vec<Json>),
    Object(Vec<(String, Json)>),
}
