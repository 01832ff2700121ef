//! Reads what a job and those after it have changed, and lets `gantry_ops::undo` reverse that.

use gantry_engine::state::{ClusterState, HistoryEvent};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::messages::PlanUndo;
use gantry_model::opcodes::NewJob;
use gantry_ops::undo::{self, Edit};
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use super::archive::load_archived_job;
use super::events::HistoryWalker;
use crate::context::MasterContext;

/// Maximum number of changes of objects since a job that can be undone. Each is kept in memory
/// with a few KiB. A busy cluster reaches this number in a week or two.
const EDITS_MAX: usize = 50_000;

impl Handler<PlanUndo> for ClusterActor {
    fn handle(
        &mut self,
        message: PlanUndo,
        reply: Reply<Result<NewJob, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let delivery = ctx.delivery().clone();
        let reading = read_edits(self.context.clone(), message.job);
        let answer = |(state, job, edits): (ClusterState, JobRecord, Vec<Edit>)| {
            undo::plan(&state, &job, &edits)
        };
        self.answer_on_pool("plan an undo", reading, answer, reply, &delivery, ctx);
    }
}

/// Returns the current state, the job, and the changes since it was received, oldest first.
async fn read_edits(
    context: MasterContext,
    id: JobId,
) -> Result<(ClusterState, JobRecord, Vec<Edit>), Fault> {
    let state = ClusterState::clone(&*context.verified_state()?);
    let job = match state.jobs.get(&id) {
        Some(job) => JobRecord::clone(job),
        None => load_archived_job(&context, id).await?,
    };
    undo::check_job(&job)?;
    let too_old = || {
        let text = format!("job {id} cannot be undone: too much has happened since");
        Err(Fault::new(FaultCode::WrongState, text))
    };
    let mut walk = HistoryWalker::new(&context, &state, 0);
    let mut edits = Vec::new();
    loop {
        match walk.next().await? {
            Some(record) if record.at < job.received => break,
            Some(record) => {
                if let HistoryEvent::Change(change) = record.event {
                    edits.extend(Edit::from_record(&change, &walk.state));
                    walk.state.undo(&change);
                }
            }
            None if walk.unread.end == 0 => break,
            None => return too_old(),
        }
        if edits.len() > EDITS_MAX {
            return too_old();
        }
    }
    edits.reverse();
    Ok((state, job, edits))
}
