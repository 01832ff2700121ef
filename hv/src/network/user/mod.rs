//! User-mode networking. QEMU provides it without an interface on the node, so KVM never calls this
//! backend, and the other hypervisors are refused here.

use futures_util::future::BoxFuture;
use gantry_host::CommandRunner;
use gantry_model::config::Nic;

use super::{NetworkBackend, Port};
use crate::error::{HvError, invalid};

pub(super) struct User;

fn refuse() -> BoxFuture<'static, Result<(), HvError>> {
    Box::pin(async { Err(invalid("mode", "user", "another one, because only kvm has this mode")) })
}

impl NetworkBackend for User {
    fn check<'a>(
        &'a self,
        _runner: &'a dyn CommandRunner,
        _nic_idx: usize,
        _nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        refuse()
    }

    fn attach<'a>(&'a self, _port: Port<'a>) -> BoxFuture<'a, Result<(), HvError>> {
        refuse()
    }
}
