//! What a new instance inherits from its original.

pub(crate) mod machine;
pub(crate) mod missing;
pub(crate) mod untrusted;
