//! Turns the API's descriptions of objects into opcodes. The gateway and the commands share it, so
//! a description means the same in a request and in a file.

pub mod blame;
mod error;
pub mod requests;
pub mod schema;

pub use self::error::{InputError, parse, parse_list, parse_optional};
