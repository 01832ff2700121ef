//! Job submitters and their queue limits.

use std::collections::BTreeMap;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::Origin;
use gantry_model::opcodes::{NewJob, OpRequest};

use crate::state::{ClusterState, UNFINISHED_JOBS_MAX};

/// Extra queue slots for each class of submitter. Tenants, the watcher and fencing, in this order,
/// each get this many more than the class before. A rebooted node has a few hundred instances.
pub(crate) const RESERVED_JOBS: usize = 1_000;

/// The share of the queue that a job belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Submitter {
    /// The automatic failover.
    Fencing,
    /// The watcher, which restarts guests and reconnects replicas.
    Watcher,
    /// A user who may change the cluster. The name is empty for a program such as a schedule.
    Administrator(String),
    /// A user who may only operate instances.
    Tenant(String),
}

impl Submitter {
    /// Determines the submitter from a job's first opcode.
    #[must_use]
    pub fn from_first_op(first: Option<&OpRequest>) -> Self {
        match first.map_or(&Origin::Program, |op| &op.common.origin) {
            Origin::Tenant { name, .. } => Self::Tenant(name.clone()),
            Origin::Fencing { .. } | Origin::CandidatePool => Self::Fencing,
            Origin::Watcher { user: None, .. } => Self::Watcher,
            other => Self::Administrator(other.user().unwrap_or_default().to_owned()),
        }
    }

    /// The queue length at which this submitter's jobs are rejected.
    fn queue_limit(&self) -> usize {
        UNFINISHED_JOBS_MAX
            + match self {
                Self::Administrator(_) => 0,
                Self::Tenant(_) => RESERVED_JOBS,
                Self::Watcher => 2 * RESERVED_JOBS,
                Self::Fencing => 3 * RESERVED_JOBS,
            }
    }
}

impl ClusterState {
    pub(in crate::state) fn check_queue_capacity(&self, jobs: &[NewJob]) -> Result<(), Fault> {
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        for job in jobs {
            *counts.entry(Submitter::from_first_op(job.ops.first())).or_default() += 1;
        }
        for (submitter, n_new) in counts {
            let n_unfinished = self.unfinished.len();
            let limit = submitter.queue_limit();
            if n_unfinished + jobs.len() > limit {
                let text =
                    format!("the queue is full: {n_unfinished} unfinished jobs, at most {limit}");
                return Err(Fault::new(FaultCode::QueueFull, text));
            }
            let Submitter::Tenant(user) = &submitter else { continue };
            let limit =
                self.cluster.as_ref().map_or(0, |cluster| cluster.max_jobs_per_user as usize);
            if n_unfinished + n_new > limit && self.n_unfinished_of(&submitter) + n_new > limit {
                let text = format!(
                    "user {user} may have at most {limit} unfinished jobs; wait for some, or \
                     cancel them"
                );
                return Err(Fault::new(FaultCode::QueueFull, text));
            }
        }
        Ok(())
    }

    /// How many more jobs of this origin the queue takes now.
    #[must_use]
    pub fn free_places_in_queue(&self, origin: &Origin) -> usize {
        let n_free = UNFINISHED_JOBS_MAX.saturating_sub(self.unfinished.len());
        let Origin::Tenant { name, .. } = origin else { return n_free };
        let limit = self.cluster.as_ref().map_or(0, |cluster| cluster.max_jobs_per_user as usize);
        n_free.min(limit.saturating_sub(self.n_unfinished_of(&Submitter::Tenant(name.clone()))))
    }

    fn n_unfinished_of(&self, submitter: &Submitter) -> usize {
        let jobs = self.unfinished.iter().filter_map(|id| self.jobs.get(id));
        jobs.filter(|job| {
            Submitter::from_first_op(job.ops.first().map(|op| &op.input)) == *submitter
        })
        .count()
    }
}
