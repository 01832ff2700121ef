//! The call that changes the firewall of running guests.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, NodeFirewall, Recovery};

use crate::calls::CallHandler;
use crate::network::NodeNetwork;

impl CallHandler for NodeFirewall {
    type Env = NodeNetwork;

    fn execute<'a>(
        &'a self,
        network: &'a NodeNetwork,
    ) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let warnings = super::update(network, self).await?;
            Ok(CallOutcome { warnings, ..CallOutcome::default() })
        }
        .boxed()
    }

    /// Repeating the call has no other effect.
    fn recover<'a>(&'a self, _network: &'a NodeNetwork) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
