//! Checks of the names, NICs and parameters of new and changed instances.

pub(crate) mod addresses;
pub(crate) mod communication;
pub(crate) mod name;
pub(crate) mod nics;
pub(crate) mod osparams;
