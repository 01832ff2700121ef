//! Archives finished jobs on request, and reads archived jobs from the history.

use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::messages::{ArchiveJobs, AutoArchiveJobs, AutoArchiveResult};
use gantry_runtime::{Context, Handler, Reply};
use gantry_store::ArchiveLookup;

use super::ClusterActor;
use crate::context::MasterContext;
use crate::reconcilers::archive::{ARCHIVE_BATCH_MAX, archive_batch, auto_archive};

impl Handler<ArchiveJobs> for ClusterActor {
    fn handle(
        &mut self,
        message: ArchiveJobs,
        reply: Reply<Result<Vec<Result<(), Fault>>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let context = self.context.clone();
        let requested = message.jobs;
        let archiving = async move {
            let mut archived = Vec::new();
            for batch in requested.chunks(ARCHIVE_BATCH_MAX) {
                archived.extend(archive_batch(&context, batch.to_vec()).await?);
            }
            let state = context.state();
            Ok(requested.iter().map(|id| archive_result(&state, &archived, *id)).collect())
        };
        ctx.spawn_then(archiving, |_, answer, _| reply.send(answer));
    }
}

fn archive_result(state: &ClusterState, archived: &[JobId], id: JobId) -> Result<(), Fault> {
    if archived.contains(&id) {
        return Ok(());
    }
    Err(match state.jobs.get(&id) {
        Some(job) if job.status().is_final() => {
            let text = format!("an unfinished job depends on job {id}");
            Fault::new(FaultCode::WrongState, text)
        }
        Some(job) => {
            let text = format!("job {id} has not ended, it is {}", job.status());
            Fault::new(FaultCode::WrongState, text)
        }
        None => {
            let text = format!("job {id} is archived already, or does not exist");
            Fault::new(FaultCode::UnknownEntity, text)
        }
    })
}

impl Handler<AutoArchiveJobs> for ClusterActor {
    fn handle(
        &mut self,
        message: AutoArchiveJobs,
        reply: Reply<Result<AutoArchiveResult, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let archiving = auto_archive(self.context.clone(), message.age);
        ctx.spawn_then(archiving, |_, answer, _| reply.send(answer));
    }
}

/// Reads an archived job from the history.
pub(super) async fn load_archived_job(
    context: &MasterContext,
    id: JobId,
) -> Result<JobRecord, Fault> {
    if id > context.state().last_job {
        return Err(no_such_job(id));
    }
    match context.store.find_archived_job(id).await {
        Ok(ArchiveLookup::Found(job)) => Ok(*job),
        Ok(ArchiveLookup::Unknown) => Err(no_such_job(id)),
        Ok(ArchiveLookup::BeingFetched) => {
            let text = format!("job {id} was archived, and its record is still being fetched");
            Err(Fault::new(FaultCode::WrongState, text).into_retryable())
        }
        Err(error) => {
            Err(Fault::from_error(FaultCode::EnvironmentError, format!("read job {id}"), &error))
        }
    }
}

fn no_such_job(id: JobId) -> Fault {
    Fault::new(FaultCode::UnknownEntity, format!("job {id} does not exist"))
}
