//! Job control: canceling, acknowledging and expiring jobs, and changing their priority.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::opcodes::JobStatus;
use gantry_model::units::Timestamp;

use super::journal::{canceled_fault, end_unfinished_ops};
use crate::state::{Applied, ClusterState};

impl ClusterState {
    /// Cancels a job. A job that has not started ends at once. Otherwise the job is flagged and
    /// stops before its next opcode: an opcode whose start is in the log is not canceled.
    pub(in crate::state) fn cancel(
        &mut self,
        id: JobId,
        kill: bool,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let job = self.unfinished_job(id)?;
        let is_unstarted = job.status() == JobStatus::Queued && job.start.is_none();
        self.change_job(id, |job| {
            job.cancel = true;
            job.kill |= kill;
            if is_unstarted {
                end_unfinished_ops(job, JobStatus::Canceled, &canceled_fault(id), at);
            }
        });
        if is_unstarted {
            self.finish_job(id, at);
        }
        Ok(())
    }

    /// Records that the ids of these jobs are being returned to their client.
    pub(in crate::state) fn acknowledge(&mut self, jobs: &[JobId]) -> Applied {
        for id in jobs {
            self.change_job(*id, |job| job.acknowledged = true);
        }
        Applied::Done
    }

    /// Cancels the given jobs that are neither acknowledged nor started, and returns their ids.
    pub(in crate::state) fn expire(&mut self, jobs: &[JobId], at: Timestamp) -> Applied {
        let is_due = |id: &&JobId| self.jobs.get(*id).is_some_and(|job| job.is_unacknowledged());
        let due: Vec<JobId> = jobs.iter().filter(is_due).copied().collect();
        for id in &due {
            let text = format!("job {id} expired: its client never got its number");
            let fault = Fault::canceled_by_cluster(text);
            self.change_job(*id, |job| end_unfinished_ops(job, JobStatus::Canceled, &fault, at));
            self.finish_job(*id, at);
        }
        Applied::Jobs(due)
    }

    /// Changes the priority of a job's queued opcodes. Fails if there are none.
    pub(in crate::state) fn change_priority(
        &mut self,
        id: JobId,
        priority: i8,
    ) -> Result<(), Fault> {
        let job = self.unfinished_job(id)?;
        if !job.ops.iter().any(|op| op.status == JobStatus::Queued) {
            let text = format!("job {id} has no pending opcodes");
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        self.change_job(id, |job| {
            for op in job.ops.iter_mut().filter(|op| op.status == JobStatus::Queued) {
                op.priority = Some(priority);
            }
        });
        Ok(())
    }

    fn unfinished_job(&self, id: JobId) -> Result<&JobRecord, Fault> {
        let Some(job) = self.jobs.get(&id) else {
            return Err(Fault::new(FaultCode::UnknownEntity, format!("job {id} does not exist")));
        };
        if job.status().is_final() {
            let text = format!("job {id} has ended: {}", job.status());
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        Ok(job)
    }
}
