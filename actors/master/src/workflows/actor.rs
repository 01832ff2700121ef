//! The actor that runs one driver for each active workflow.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_model::ids::WorkflowId;
use gantry_model::messages::{
    ContinueWorkflow, ControlWorkflow, ListWorkflows, PreviewWorkflow, QueryWorkflow,
    StartWorkflow, WaitWorkflow,
};
use gantry_runtime::{Actor, Context, LocalRef, Protocol};

use super::driver::Driver;
use crate::cluster::ClusterActor;
use crate::context::MasterContext;

/// The interval at which the actor looks for workflows without a driver. They only exist if an
/// entry was committed after its proposer had given up. A higher value delays them.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// After a restart, the actor finds its workflows in the state again.
pub(crate) struct WorkflowActor {
    pub(super) driver: Driver,
    /// The workflows whose driver is running.
    driven: BTreeSet<WorkflowId>,
    /// The number of clients that wait for a change.
    pub(super) n_waiting: usize,
    /// The number of previews that are being computed.
    pub(super) n_previews: usize,
}

impl WorkflowActor {
    pub(crate) fn new(context: MasterContext, cluster: LocalRef<ClusterActor>) -> Self {
        let driver = Driver { context, cluster };
        Self { driver, driven: BTreeSet::new(), n_waiting: 0, n_previews: 0 }
    }

    /// Starts a driver for each active workflow that has none.
    pub(super) fn start_drivers(&mut self, ctx: &mut Context<Self>) {
        let state = self.driver.context.state();
        for record in state.workflows.values().filter(|record| record.status.is_active()) {
            let id = record.id;
            if self.driven.insert(id) {
                ctx.spawn_then(self.driver.clone().drive(id), move |actor, (), ctx| {
                    actor.driven.remove(&id);
                    // The workflow may have been resumed since its driver saw it paused.
                    actor.start_drivers(ctx);
                });
            }
        }
    }

    fn sweep(&mut self, ctx: &mut Context<Self>) {
        self.start_drivers(ctx);
        ctx.after(SWEEP_INTERVAL, |actor, ctx| actor.sweep(ctx)).detach();
    }
}

impl Actor for WorkflowActor {
    const KIND: &'static str = "workflows";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<StartWorkflow>()
            .on::<PreviewWorkflow>()
            .on::<ContinueWorkflow>()
            .on::<ControlWorkflow>()
            .on::<ListWorkflows>()
            .on::<QueryWorkflow>()
            .on::<WaitWorkflow>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.sweep(ctx);
        Self::watch_balance_schedule(self.driver.context.now(), ctx);
    }
}
