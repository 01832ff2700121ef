//! JSON documents that keep the order of object keys, because that order breaks ties.

mod object;
mod policy;
mod read;

pub use object::JsonError;
pub(crate) use object::Object;
pub(crate) use policy::policy;

/// A JSON value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Json {
    Null,
    Flag(bool),
    Whole(i64),
    Fraction(f64),
    Text(String),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
}
