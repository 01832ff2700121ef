//! Jobs that other candidates carry out for the master (`job_placement`).
//!
//! The master decides where a job runs when it begins, and keeps its locks and its entries: the
//! job's actor there (`JobActor`, at `/job/<id>`) asks the `/job-host` of another holder of the
//! log to carry it out, and waits. That makes the same actor, at `/hosted-job/<id>/<attempt>`: it
//! reads the state of its own node, calls nodes itself, and has the master's part acquire locks and
//! commit. Every answer of the master names the revision that it rests on, and the host goes on
//! only when it has applied that.
//!
//! Either part may end at any time. The master takes a job back when its host says so, or says
//! nothing any more: another placement makes the present one void, as after a failure on the master
//! itself. So nothing here has to be durable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::{HolderRequests, JobFact};
use gantry_model::config::JobPlacement;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId, NodeUuid, ReignId, Revision};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::messages::{JobTouched, WaitReason};
use gantry_model::opcodes::JobStatus;
use gantry_runtime::{
    Actor, Context, Handler, LocalRef, Protocol, Reply, SpawnError, SpawnOptions, System, Thread,
};
use gantry_store::Store;
use gantry_wire::{Access, ActorPath, Message};
use serde::{Deserialize, Serialize};

use crate::context::{MasterConfig, MasterContext};
use crate::down_nodes::Absences;
use crate::job::JobActor;
use crate::reconcilers::master_ip::Address;
use crate::reconcilers::membership::{SILENT_FOR, membership};
use crate::requests::Requests;

/// How long a host may need to apply what the master already has. The entry is on its way when it
/// is asked; a host that is further behind than this only delays its jobs.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(10);

/// Asks `/job-host` to carry a job out. Answered when that is over: the log has its end, or the
/// master must see to it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostJob {
    pub job: JobId,
    /// Which placement of it.
    pub attempt: JobAttempt,
    /// The reign of the master.
    pub reign: ReignId,
    pub master: NodeUuid,
    /// The state that has all this.
    pub revision: Revision,
}

/// Tells `/job-host` that the log has something new of a job there, as [`JobTouched`] does on the
/// master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TouchHosted {
    pub job: JobId,
    /// Which placement of it.
    pub attempt: JobAttempt,
    /// The state that has it.
    pub revision: Revision,
}

/// Asks the master's part of a job to commit what has happened. Answered with the state that has
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitHosted {
    pub attempt: JobAttempt,
    pub facts: Vec<JobFact>,
}

/// Asks the master's part of a job for locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcquireHosted {
    pub attempt: JobAttempt,
    /// Urgency; lower is more urgent.
    pub priority: i8,
    /// What to hold, change or release, in the global order.
    pub changes: Vec<(LockName, LockChange)>,
}

/// The locks are granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostedLocks {
    /// Everything that the job holds now.
    pub held: Vec<(LockName, LockMode)>,
    /// A state with all that was done under them before.
    pub revision: Revision,
}

/// Tells the master's part of a job what needs no answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TellHosted {
    pub attempt: JobAttempt,
    pub news: JobNews,
}

/// What a job tells the master's other actors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobNews {
    /// Its state, which the log does not have.
    Is(JobStatus),
    /// What it waits for; `None` when it continues.
    Waits(Option<WaitReason>),
    /// The locks that it waits for are urgent in another way.
    Priority(i8),
    /// It needs some of its locks no longer, or no longer alone. The commit is behind it.
    GiveUp(Vec<(LockName, LockChange)>),
    /// It has no locks any more, and wants none. The commit is behind it.
    Release,
}

/// `message!(Type = "wire.name", Reply)`: between holders of the log only.
macro_rules! message {
    ($name:ident = $wire:literal, $reply:ty) => {
        impl Message for $name {
            const WIRE_NAME: &'static str = $wire;
            const ACCESS: Access = Access::Consensus;
            type Reply = $reply;
        }
    };
}
message!(HostJob = "job.host", Result<(), Fault>);
message!(TouchHosted = "job.touch-hosted", ());
message!(CommitHosted = "job.commit-hosted", Result<Revision, Fault>);
message!(AcquireHosted = "job.acquire-hosted", Result<HostedLocks, Fault>);
message!(TellHosted = "job.tell-hosted", ());

/// `/job-host`: on every holder of the log, who makes the actors of jobs for the master.
///
/// # Panics
/// Never: the text is a path.
#[must_use]
pub fn job_host_path() -> ActorPath {
    ActorPath::new("/job-host").expect("a constant that keeps the rules of paths")
}

/// One path for each placement: the next one may come here while the old one still ends.
fn hosted_path((job, attempt): Placement) -> ActorPath {
    let path = format!("/hosted-job/{job}/{attempt}");
    ActorPath::new(&path).expect("two numbers keep the rules of paths")
}

/// The node that is to carry a job out, where that is not this master. The voters take turns, as
/// far as they answer and could lead themselves.
pub(crate) fn host_for(context: &MasterContext, job: &JobRecord) -> Option<NodeUuid> {
    let state = context.state();
    let placement = state.cluster.as_ref()?.settings.job_placement;
    let may_go = || job.ops.iter().all(|op| gantry_ops::may_run_elsewhere(&op.input.op));
    if placement != JobPlacement::Spread || !may_go() {
        return None;
    }
    let this = context.config.node;
    let leaving = HolderRequests::default();
    let fit = |node: &NodeUuid| {
        let is_heard = || context.store.heard_from(*node).is_some_and(|ago| ago < SILENT_FOR);
        *node == this || (state.may_lead(*node, &leaving) && is_heard())
    };
    let voters: Vec<NodeUuid> =
        membership(&context.store.members()).voters.into_iter().filter(fit).collect();
    let turn = usize::try_from(job.id.0).unwrap_or_default().checked_rem(voters.len())?;
    voters.get(turn).copied().filter(|node| *node != this)
}

/// A placement of a job.
pub(crate) type Placement = (JobId, JobAttempt);

/// `/job-host`. Owns who waits for the end of which job here.
pub(crate) struct JobHost {
    system: System,
    store: Store,
    config: MasterConfig,
    running: BTreeMap<Placement, Reply<Result<(), Fault>>>,
}

/// Has this holder of the log carry jobs out for whoever leads.
///
/// # Errors
/// When the system shuts down.
pub fn host_jobs(system: &System, store: &Store, config: &MasterConfig) -> Result<(), SpawnError> {
    let made = (system.clone(), store.clone(), config.clone());
    let make = move || {
        let (system, store, config) = made.clone();
        JobHost { system, store, config, running: BTreeMap::new() }
    };
    system.spawn(job_host_path(), control(), make).map(drop)
}

fn control() -> SpawnOptions {
    SpawnOptions { thread: Thread::Control, ..SpawnOptions::default() }
}

impl JobHost {
    /// A job has ended, or must be seen to by the master again.
    pub(crate) fn over(&mut self, placement: Placement, end: Result<(), Fault>) {
        if let Some(reply) = self.running.remove(&placement) {
            reply.send(end);
        }
    }
}

impl Actor for JobHost {
    const KIND: &'static str = "job-host";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<HostJob>().on::<TouchHosted>()
    }
}

impl Handler<HostJob> for JobHost {
    fn handle(
        &mut self,
        message: HostJob,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let HostJob { job, attempt, reign, master, revision } = message;
        let context = MasterContext {
            system: self.system.clone(),
            store: self.store.clone(),
            reign,
            config: self.config.clone(),
            data_keys: Arc::default(),
            // Of no use here: what needs them stays on the master.
            requests: Requests::default(),
            keyless: Arc::default(),
            address: Address::default(),
            absences: Absences::default(),
        };
        let trace = ctx.delivery().trace.map(|trace| trace.trace);
        let here = ctx.local();
        let placed_before = Arc::default();
        let make = move || {
            let hosted = Hosted { master, host: here.clone(), revision };
            let placed_before = Arc::clone(&placed_before);
            JobActor::hosted(context.clone(), hosted, (job, attempt), trace, placed_before)
        };
        match self.system.spawn(hosted_path((job, attempt)), control(), make) {
            Ok(_) => drop(self.running.insert((job, attempt), reply)),
            Err(error) => {
                let fault = Fault::from_error(FaultCode::InternalError, "host the job", &error);
                reply.send(Err(fault));
            }
        }
    }
}

impl Handler<TouchHosted> for JobHost {
    fn handle(&mut self, message: TouchHosted, reply: Reply<()>, ctx: &mut Context<Self>) {
        let TouchHosted { job, attempt, revision } = message;
        let store = self.store.clone();
        let applied = async move { store.wait_for(revision, CATCH_UP).await.map(drop) };
        ctx.spawn_then(applied, move |host, applied, _| {
            let path = hosted_path((job, attempt));
            let told = host.system.actor_ref::<JobTouched>(path).tell(JobTouched {});
            // It may have ended meanwhile. Else it finds the wish when it wants to go on.
            tracing::debug!(%job, ?applied, ?told, "notified a hosted job of a change");
            reply.send(());
        });
    }
}

/// What a job on a host knows of those that it works for.
#[derive(Clone)]
pub(crate) struct Hosted {
    pub(crate) master: NodeUuid,
    pub(crate) host: LocalRef<JobHost>,
    /// It begins when this is applied here.
    pub(crate) revision: Revision,
}
