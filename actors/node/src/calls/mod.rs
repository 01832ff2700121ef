//! What is the same for every node call: its queue, its deadline, fencing and journaling.
//!
//! Each subject implements [`CallHandler`] for its calls. A new call in the model's table does not
//! compile until it has one. Handlers do not decide whether a call should be made.

pub(crate) mod deadline;
pub(crate) mod flow;
pub(crate) mod queue;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, NodeCall, Recovery};

use crate::env::NodeEnv;
use crate::fencing::NodeFencing;

/// The implementation of one node call.
pub(crate) trait CallHandler {
    /// The handles that the call needs: [`NodeEnv`], or the type of a subject that has more.
    type Env;

    /// Executes the call. A failure must leave no partial change behind, or say so in its fault.
    fn execute<'a>(&'a self, env: &'a Self::Env) -> BoxFuture<'a, Result<CallOutcome, Fault>>;

    /// Determines from the node's actual state how an interrupted call ended. Never guesses, and
    /// never executes the call.
    fn recover<'a>(&'a self, env: &'a Self::Env) -> BoxFuture<'a, Recovery>;
}

/// Passes any call to its handler. The agent implements it, because it alone knows all subjects.
pub(crate) trait Dispatch: Send + Sync {
    fn execute<'a>(&'a self, call: &'a NodeCall) -> BoxFuture<'a, Result<CallOutcome, Fault>>;

    fn recover<'a>(&'a self, call: &'a NodeCall) -> BoxFuture<'a, Recovery>;

    /// Ends what earlier calls have left running for a guest. A resent or refused call must not do
    /// so.
    fn end_superseded_work(&self, call: &NodeCall);
}

/// What an actor needs to run calls.
pub(crate) struct CallRunner {
    pub(crate) env: Arc<NodeEnv>,
    pub(crate) fencing: Arc<NodeFencing>,
    pub(crate) handlers: Box<dyn Dispatch>,
}
