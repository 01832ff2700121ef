//! Tells clients that keep a copy of the instance table which rows to read again.

use std::collections::VecDeque;
use std::sync::Arc;

use gantry_engine::query::{ObservedState, TableSources, changed_rows};
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::messages::{ChangeCursor, ChangedInstances, QueryChangedInstances};
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;

/// How many cursors are remembered. A gateway has two. Each keeps an old version of the objects
/// that have changed since; a client whose cursor was dropped reads the whole table.
const CURSORS_MAX: usize = 16;

/// What the table was computed from when a cursor was issued.
pub(super) struct Baseline {
    cursor: ChangeCursor,
    state: ClusterState,
    observed: Arc<ObservedState>,
}

/// Oldest first.
pub(super) type Baselines = VecDeque<Baseline>;

impl Baseline {
    fn sources(&self) -> TableSources<'_> {
        TableSources { state: &self.state, observed: &self.observed }
    }
}

impl Handler<QueryChangedInstances> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryChangedInstances,
        reply: Reply<Result<ChangedInstances, Fault>>,
        _: &mut Context<Self>,
    ) {
        let state = match self.context.verified_state() {
            Ok(state) => ClusterState::clone(&state),
            Err(fault) => return reply.send(Err(fault)),
        };
        let cursor = ChangeCursor(self.context.system.platform().random_uuid());
        let new = Baseline { cursor, state, observed: Arc::clone(&self.observed) };
        let index = self.baselines.iter().position(|known| Some(known.cursor) == message.since);
        let old = index.and_then(|index| self.baselines.remove(index));
        let rows = old.and_then(|old| changed_rows(old.sources(), new.sources()));
        if self.baselines.len() == CURSORS_MAX {
            self.baselines.pop_front();
        }
        self.baselines.push_back(new);
        reply.send(Ok(ChangedInstances { cursor, rows }));
    }
}
