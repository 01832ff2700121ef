//! Parameters of the fake hypervisor.

use super::choices::Choice;
use super::hypervisor::HypervisorParams;
use super::set::{ParamSpec, ParameterSet, parameter_set};
use super::value::{ParamRef, ParamType};
use crate::params::MigrationMode;

parameter_set! {
    /// Parameters of the fake hypervisor.
    FakeParams {
        /// `live` or `non-live`.
        migration_mode: MigrationMode = Text("live"), MigrationMode::KIND;
    }
}

impl HypervisorParams for FakeParams {}
