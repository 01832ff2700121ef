//! The node calls: what each one does, and how its outcome is determined after a crash.
//!
//! Only the node's actors use this module. A new call in the model's table does not compile until
//! it implements [`CallHandler`].
//!
//! Fencing and journaling are the same for every call, and live in `flow`. Handlers do not decide
//! whether a call should be made.

pub(crate) mod deadline;
pub(crate) mod flow;
pub(crate) mod queue;

use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, NodeCall, Recovery};

pub(crate) use self::deadline::with_deadline_handle;
pub(crate) use self::flow::endangers_data;
pub(crate) use self::queue::{
    Answer, CALLS_WAITING_MAX, CallActor, CallQueue, enqueue_call, pause_calls, resume_calls,
};
use crate::env::NodeEnv;

/// The implementation of one node call.
pub(crate) trait CallHandler {
    /// Executes the call. A failure must leave no partial change behind, or say so in its fault.
    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>>;

    /// Determines from the node's actual state how an interrupted call ended. Never guesses, and
    /// never executes the call.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery>;
}

pub(crate) fn handler(call: &NodeCall) -> &dyn CallHandler {
    gantry_model::call_parameters!(call)
}
