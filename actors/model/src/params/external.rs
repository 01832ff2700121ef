//! Parameters of a hypervisor that an embedding program provides. See `docs/embedding.md`.

use super::choices::Choice;
use super::hypervisor::HypervisorParams;
use super::kvm_rules::conflict;
use super::set::{ParamSpec, ParameterSet, parameter_set};
use super::value::{ParamError, ParamKind, ParamRef, ParamType};
use crate::params::MigrationMode;

parameter_set! {
    /// Parameters of the external hypervisor.
    ExternalParams {
        /// `live` or `non-live`.
        migration_mode: MigrationMode = Text("live"), MigrationMode::KIND;
        /// The name under which the nodes' program has registered the hypervisor.
        provider: String = Text(""), ParamKind::Token;
        /// Text that only the provider understands. It validates the text on the node.
        provider_options: String = Text(""), ParamKind::Text;
    }
}

impl HypervisorParams for ExternalParams {
    fn check(&self, vcpus: Option<u32>) -> Result<(), ParamError> {
        self.check_values()?;
        // The cluster's defaults need no provider, but an instance does.
        if vcpus.is_some() && self.provider.is_empty() {
            let reason = "must be the name of a hypervisor that the nodes' program registers";
            return Err(conflict("provider", "", reason));
        }
        Ok(())
    }
}
