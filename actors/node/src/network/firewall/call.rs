//! The call that changes the firewall of running guests.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, NodeFirewall, Recovery};

use crate::calls::CallHandler;
use crate::env::NodeEnv;

impl CallHandler for NodeFirewall {
    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let warnings = super::update(env, self).await?;
            Ok(CallOutcome { warnings, ..CallOutcome::default() })
        }
        .boxed()
    }

    /// Repeating the call has no other effect.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
