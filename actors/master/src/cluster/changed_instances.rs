//! Tells clients that keep a copy of the instance table which rows to read again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use gantry_engine::query::{
    InstancesByNode, LiveData, ObservedState, QueryParams, TableSources, changed_rows,
    execute_query,
};
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{
    ChangeCursor, ChangedInstances, QueryChangedInstances, QueryInstancesAt,
};
use gantry_model::query::{Resource, Table};
use gantry_runtime::{Context, Delivery, Handler, Reply};

use super::ClusterActor;
use super::query_pool::is_read_only;

/// How many cursors are remembered. A gateway has two. Each keeps an old version of the objects
/// that have changed since; a client whose cursor was dropped reads the whole table.
const CURSORS_MAX: usize = 16;

/// What the table was computed from when a cursor was issued.
struct Baseline {
    cursor: ChangeCursor,
    state: ClusterState,
    observed: Arc<ObservedState>,
}

/// The baselines of two classes of clients, oldest first. A reader cannot displace a gateway's.
#[derive(Default)]
pub(super) struct Baselines {
    readers: VecDeque<Arc<Baseline>>,
    writers: VecDeque<Arc<Baseline>>,
}

impl Baselines {
    fn of(&mut self, delivery: &Delivery) -> &mut VecDeque<Arc<Baseline>> {
        if is_read_only(delivery) { &mut self.readers } else { &mut self.writers }
    }
}

impl Baseline {
    fn table(&self, query: &QueryInstancesAt) -> Result<Table, Fault> {
        let live = LiveData {
            observed: &self.observed,
            jobs: &BTreeMap::new(),
            archived: &[],
            locks: &[],
            cluster: None,
            instances_by_node: &InstancesByNode::default(),
        };
        let names: Vec<String> = query.instances.iter().map(ToString::to_string).collect();
        let params = QueryParams {
            resource: Resource::Instance,
            fields: &query.fields,
            names: &names,
            filter: None,
            from: query.from.as_ref(),
        };
        execute_query(&self.state, live, params)
    }

    fn sources(&self) -> TableSources<'_> {
        TableSources { state: &self.state, observed: &self.observed }
    }
}

impl Handler<QueryChangedInstances> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryChangedInstances,
        reply: Reply<Result<ChangedInstances, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let state = match self.context.verified_state() {
            Ok(state) => ClusterState::clone(&state),
            Err(fault) => return reply.send(Err(fault)),
        };
        let cursor = ChangeCursor(self.context.system.platform().random_uuid());
        let new = Baseline { cursor, state, observed: Arc::clone(&self.observed) };
        let baselines = self.baselines.of(ctx.delivery());
        let index = baselines.iter().position(|known| Some(known.cursor) == message.since);
        let old = index.and_then(|index| baselines.remove(index));
        let rows = old.and_then(|old| changed_rows(old.sources(), new.sources()));
        if baselines.len() == CURSORS_MAX {
            baselines.pop_front();
        }
        baselines.push_back(Arc::new(new));
        reply.send(Ok(ChangedInstances { cursor, rows }));
    }
}

impl Handler<QueryInstancesAt> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryInstancesAt,
        reply: Reply<Result<Table, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let delivery = ctx.delivery().clone();
        let mut baselines = self.baselines.of(&delivery).iter();
        let baseline = baselines.find(|known| known.cursor == message.cursor).cloned();
        let baseline = baseline.ok_or_else(|| {
            Fault::new(
                FaultCode::StaleToken,
                "the master does not know this cursor; ask for a new one",
            )
        });
        let fill = move |baseline: Arc<Baseline>| baseline.table(&message);
        self.answer_on_pool("fill a table", async { baseline }, fill, reply, &delivery, ctx);
    }
}
