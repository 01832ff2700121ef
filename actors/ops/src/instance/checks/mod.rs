//! Checks of the names, interfaces and parameters of new and changed instances.

pub(crate) mod communication;
pub(crate) mod name;
pub(crate) mod nics;
pub(crate) mod osparams;
