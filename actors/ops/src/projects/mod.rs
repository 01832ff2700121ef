//! What projects mean for opcodes: their quotas, and the requests that their members may make.

mod claims;
mod members;
#[cfg(test)]
mod tests;

pub(crate) use self::claims::plan_claims;
pub use self::members::check_member_request;
