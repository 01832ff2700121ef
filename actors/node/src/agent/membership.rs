//! The calls that change the node's membership: its certificates, and leaving the cluster.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{CallOutcome, NodeLeave, NodeRenewCertificate, NodeTrust, Recovery};

use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::network::NodeNetwork;

impl CallHandler for NodeLeave {
    type Env = NodeNetwork;

    fn execute<'a>(
        &'a self,
        network: &'a NodeNetwork,
    ) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            crate::network::private::remove_all(network).await;
            let forgotten = network.env.membership.forget().await;
            forgotten.map_err(|fault| fault.context("leave the cluster"))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, network: &'a NodeNetwork) -> BoxFuture<'a, Recovery> {
        async move {
            match network.env.membership.is_forgotten().await {
                Ok(true) => Recovery::Done(CallOutcome::default()),
                Ok(false) => Recovery::NotStarted,
                Err(fault) => Recovery::Unknown(fault.one_line()),
            }
        }
        .boxed()
    }
}

impl CallHandler for NodeTrust {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let stored = env.membership.trust(&self.bundle).await;
            stored.map_err(|fault| fault.context("store the cluster's CAs"))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    /// Storing the CA bundle is idempotent.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}

impl CallHandler for NodeRenewCertificate {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let renewed = env.membership.renew_certificate().await;
            renewed.map_err(|fault| fault.context("renew the node's certificate"))?;
            if env.membership.is_renewed(&self.authority, self.issued_from).await? {
                Ok(CallOutcome::default())
            } else {
                let text = format!("the certificate was not issued by CA {}", self.authority);
                Err(Fault::new(FaultCode::WrongState, text))
            }
        }
        .boxed()
    }

    /// The stored certificate shows its issuer and its issue time. A crash before the new
    /// certificate was stored leaves the old one in place, and the new one is never used.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async move {
            match env.membership.is_renewed(&self.authority, self.issued_from).await {
                Ok(true) => Recovery::Done(CallOutcome::default()),
                Ok(false) => Recovery::NotStarted,
                Err(fault) => Recovery::Unknown(fault.one_line()),
            }
        }
        .boxed()
    }
}
