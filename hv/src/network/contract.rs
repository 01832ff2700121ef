//! The trait that every kind of network implements.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use gantry_host::CommandRunner;
use gantry_host::net::netlink::{Link, Netlink};
use gantry_model::config::Nic;

use crate::error::HvError;

/// The node's end of a guest's NIC: a tap, a veth or a Xen vif, which the hypervisor has created.
#[derive(Clone, Copy)]
pub struct Port<'a> {
    /// The interface.
    pub link: &'a Link,
    /// The NIC, with all parameters filled in.
    pub nic: &'a Nic,
    /// The script variables of the NIC's network, if it is in one.
    pub network: Option<&'a BTreeMap<String, String>>,
    /// A socket in the node's network namespace.
    pub netlink: &'a Netlink,
    /// Runs the backend's tools.
    pub runner: &'a dyn CommandRunner,
}

/// One way of connecting NICs. A backend has no state, and each method may be repeated.
pub trait NetworkBackend: Sync {
    /// Checks that this node can connect the NIC, without changing anything. `nic_idx` is its index
    /// in the instance, for messages.
    ///
    /// # Errors
    /// `Invalid` with the parameter that does not fit this node, or `ProgramMissing`.
    fn check<'a>(
        &'a self,
        runner: &'a dyn CommandRunner,
        nic_idx: usize,
        nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>>;

    /// Connects the port and brings it up. Packets of up to the NIC's MTU then pass both ways.
    ///
    /// # Errors
    /// `Netlink` or `Network` if the kernel or a tool refuses.
    fn attach<'a>(&'a self, port: Port<'a>) -> BoxFuture<'a, Result<(), HvError>>;

    /// Removes what [`Self::attach`] has left outside the interface `name`, which no longer exists.
    ///
    /// # Errors
    /// `Netlink` or `Network` if the kernel or a tool refuses.
    fn detach<'a>(
        &'a self,
        _runner: &'a dyn CommandRunner,
        _name: &'a str,
        _nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async { Ok(()) })
    }
}
