//! A simulated cluster has no way out to a CA, even if it is the copy of one that uses ACME.

use futures_util::future::{self, BoxFuture};
use gantry_master::{AcmeClient, AcmeOrder};
use gantry_model::acme::{AcmeSettings, KeyAndChain, KeyText};
use gantry_model::errors::{Fault, FaultCode};

pub(crate) struct UnreachableCa;

fn unreachable() -> Fault {
    Fault::new(FaultCode::EnvironmentError, "a simulated cluster cannot reach a CA")
}

impl AcmeClient for UnreachableCa {
    fn check_directory(&self, _: AcmeSettings) -> BoxFuture<'static, Result<(), Fault>> {
        Box::pin(future::err(unreachable()))
    }

    fn generate_account_key(&self) -> Result<KeyText, Fault> {
        Err(unreachable())
    }

    fn order(&self, _: AcmeOrder) -> BoxFuture<'static, Result<KeyAndChain, Fault>> {
        Box::pin(future::err(unreachable()))
    }
}
