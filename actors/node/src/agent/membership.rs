//! Node calls that act on the node itself rather than on a guest or a disk.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{
    CallOutcome, NodeDelay, NodeLeave, NodeRenewCertificate, NodeTrust, Recovery,
};

use crate::calls::CallHandler;
use crate::env::NodeEnv;

impl CallHandler for NodeDelay {
    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            if let Some(socket) = &self.socket {
                return env.delays.wait(socket, self.duration.into()).await;
            }
            tokio::time::sleep(self.duration.into()).await;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    /// A delay has no side effects, so an interrupted one is repeated in full.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}

impl CallHandler for NodeLeave {
    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            crate::network::private::remove_all(env).await;
            let forgotten = env.membership.forget().await;
            forgotten.map_err(|fault| fault.context("leave the cluster"))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async move {
            match env.membership.is_forgotten().await {
                Ok(true) => Recovery::Done(CallOutcome::default()),
                Ok(false) => Recovery::NotStarted,
                Err(fault) => Recovery::Unknown(fault.one_line()),
            }
        }
        .boxed()
    }
}

impl CallHandler for NodeTrust {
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
