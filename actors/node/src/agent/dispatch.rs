//! Gives the handler of each node call the handles that it asks for.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, CallTarget, NodeCall, Recovery};

use crate::backup::Backups;
use crate::calls::{CallHandler, Dispatch};
use crate::delays::DelaySockets;
use crate::env::NodeEnv;
use crate::image::Images;
use crate::instance::GuestHost;
use crate::network::NodeNetwork;
use crate::services::handle::ActorHandle;

/// The handles of all subjects. It implements `AsRef` for each [`CallHandler::Env`].
pub(super) struct Subjects {
    pub(super) host: Arc<GuestHost>,
    pub(super) delays: Arc<ActorHandle<DelaySockets>>,
}

macro_rules! provide {
    ($($env:ty => $($field:ident).+,)*) => {$(
        impl AsRef<$env> for Subjects {
            fn as_ref(&self) -> &$env {
                &self.$($field).+
            }
        }
    )*};
}

provide! {
    NodeEnv => host.env,
    GuestHost => host,
    NodeNetwork => host.network,
    Images => host.images,
    Backups => host.backups,
    ActorHandle<DelaySockets> => delays,
}

/// A [`CallHandler`] whose type of handles is hidden.
trait AnyHandler {
    fn execute<'a>(&'a self, subjects: &'a Subjects) -> BoxFuture<'a, Result<CallOutcome, Fault>>;

    fn recover<'a>(&'a self, subjects: &'a Subjects) -> BoxFuture<'a, Recovery>;
}

impl<Call: CallHandler> AnyHandler for Call
where
    Subjects: AsRef<Call::Env>,
{
    fn execute<'a>(&'a self, subjects: &'a Subjects) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        CallHandler::execute(self, subjects.as_ref())
    }

    fn recover<'a>(&'a self, subjects: &'a Subjects) -> BoxFuture<'a, Recovery> {
        CallHandler::recover(self, subjects.as_ref())
    }
}

fn handler(call: &NodeCall) -> &dyn AnyHandler {
    gantry_model::call_parameters!(call)
}

impl Dispatch for Subjects {
    fn execute<'a>(&'a self, call: &'a NodeCall) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        handler(call).execute(self)
    }

    fn recover<'a>(&'a self, call: &'a NodeCall) -> BoxFuture<'a, Recovery> {
        handler(call).recover(self)
    }

    fn end_superseded_work(&self, call: &NodeCall) {
        let CallTarget::Instance(instance) = call.target() else { return };
        if matches!(
            call,
            NodeCall::InstanceStart(_) | NodeCall::InstanceLoad(_) | NodeCall::InstanceStop(_)
        ) {
            self.host.backups.forget(instance);
        }
        if !matches!(call, NodeCall::InstanceMigrate(_)) {
            self.host.env.hypervisor_actors.end_migrations(instance);
        }
    }
}
