//! User-mode networking and SR-IOV. QEMU provides them without an interface on the node, so KVM
//! never calls this backend, and the other hypervisors are refused here.

use futures_util::future::BoxFuture;
use gantry_host::CommandRunner;
use gantry_model::config::Nic;

use super::{NetworkBackend, Port};
use crate::error::{HvError, invalid};

pub(super) struct KvmOnly;

fn refuse(nic: &Nic) -> BoxFuture<'static, Result<(), HvError>> {
    let mode = nic.nicparams.mode.unwrap_or_default();
    Box::pin(
        async move { Err(invalid("mode", mode, "another one, because only kvm has this mode")) },
    )
}

impl NetworkBackend for KvmOnly {
    fn check<'a>(
        &'a self,
        _runner: &'a dyn CommandRunner,
        _nic_idx: usize,
        nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        refuse(nic)
    }

    fn attach<'a>(&'a self, port: Port<'a>) -> BoxFuture<'a, Result<(), HvError>> {
        refuse(port.nic)
    }
}
