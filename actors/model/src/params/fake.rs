//! Parameters of the fake hypervisor.

use super::hypervisor::HypervisorParams;
use super::set::{ParamSpec, ParameterSet, parameter_set};
use super::value::ParamKind::Word;
use super::value::{ParamRef, ParamType};

parameter_set! {
    /// Parameters of the fake hypervisor.
    FakeParams {
        /// `live` or `non-live`.
        migration_mode: String = Text("live"), Word(&["live", "non-live"]);
    }
}

impl HypervisorParams for FakeParams {}
