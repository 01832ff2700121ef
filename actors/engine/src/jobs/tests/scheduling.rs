//! Tests of the job scheduler.

use gantry_model::config::job_filters::JobFilter;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{FilterUuid, JobId};
use gantry_model::opcodes::{
    ClusterSetParams, Dependency, JobStatus, NewJob, OpCommon, OpRequest, TestDelay,
};
use gantry_model::reasons::Reason;

use super::super::{JobEvent, Readiness, Scheduler, readiness};
use super::driver::Driver;
use super::script::{OpScript, create};
use crate::state::tests::sample::{Log, began, new_job};
use crate::state::{Applied, JobFact};

const MANY_SLOTS: usize = 100;

fn job_with(common: OpCommon) -> NewJob {
    NewJob { ops: vec![OpRequest { op: TestDelay::default().into(), common }] }
}

fn job_depending_on(job: u64, states: &[JobStatus]) -> NewJob {
    let depends = vec![Dependency::on_job(JobId(job), states.to_vec())];
    job_with(OpCommon { depends, ..OpCommon::default() })
}

fn with_priority(priority: i8) -> NewJob {
    job_with(OpCommon { priority, ..OpCommon::default() })
}

/// A scheduler and the state that it reads.
#[derive(Default)]
struct Queue {
    log: Log,
    scheduler: Scheduler,
}

impl Queue {
    fn new() -> Self {
        Self { log: Log::new(), scheduler: Scheduler::default() }
    }

    fn submit(&mut self, job: NewJob) -> u64 {
        let id = self.log.submit(job);
        let record = self.log.state.jobs.get(&id).expect("submitted");
        self.scheduler.enqueue(id, record.priority());
        id.0
    }

    fn start_ready_jobs(&mut self, running_max: usize) -> Vec<u64> {
        self.scheduler
            .start_ready_jobs(&self.log.state, running_max)
            .into_iter()
            .map(|id| id.0)
            .collect()
    }

    fn end(&mut self, job: u64, status: JobStatus) {
        let job = JobId(job);
        let fault = (status != JobStatus::Success).then(|| Fault::new(FaultCode::WrongState, "no"));
        let end = JobFact::OpEnded { op_idx: 0, status, result: None, fault };
        self.log.apply_facts(job, vec![began(0), end]);
        self.scheduler.remove(job);
    }

    /// Rebuilds the scheduler from the state, as a new leader does.
    fn take_over(&mut self) {
        self.log.take_over();
        self.scheduler = Scheduler::default();
        for id in &self.log.state.unfinished {
            let record = self.log.state.jobs.get(id).expect("unfinished");
            self.scheduler.enqueue(*id, record.priority());
        }
    }

    fn readiness(&self, job: u64) -> Readiness {
        readiness(&self.log.state, self.log.state.jobs.get(&JobId(job)).expect("submitted"))
    }
}

// covers: Q29 Q30
#[test]
fn jobs_run_by_priority_then_by_age() {
    let mut queue = Queue::new();
    for priority in [0, 10, -10, 0, -20] {
        queue.submit(with_priority(priority));
    }
    assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [5, 3, 1, 4, 2]);
}

// covers: Q28
#[test]
fn running_jobs_are_limited() {
    let mut queue = Queue::new();
    for _ in 0..4 {
        queue.submit(new_job(1));
    }
    assert_eq!(queue.start_ready_jobs(2), [1, 2]);
    assert_eq!(queue.start_ready_jobs(2), [0; 0]);
    assert_eq!(queue.scheduler.n_running(), 2);
    queue.end(2, JobStatus::Success);
    assert_eq!(queue.start_ready_jobs(2), [3]);
    assert_eq!(queue.start_ready_jobs(1), [0; 0], "a limit that was lowered");
    assert_eq!(queue.start_ready_jobs(3), [4]);
}

// covers: Q28
#[test]
fn the_limit_can_be_raised_while_it_is_reached() {
    let change = ClusterSetParams { max_running_jobs: Some(2), ..ClusterSetParams::default() };
    let change = OpRequest::from(change);
    let mut after_first = change.clone();
    after_first.common.depends = vec![Dependency::on_job(JobId(1), Vec::new())];
    let mut queue = Queue::new();
    let first = queue.submit(new_job(1));
    assert_eq!(queue.start_ready_jobs(1), [first]);
    queue.submit(NewJob { ops: vec![TestDelay::default().into(), change.clone()] });
    queue.submit(NewJob { ops: vec![after_first] });
    let raises = queue.submit(NewJob { ops: vec![change] });
    assert_eq!(
        queue.start_ready_jobs(1),
        [raises],
        "not one that does something else, too, or has to wait"
    );
}

#[test]
fn a_job_that_is_ending_frees_its_slot_unless_it_is_the_only_one() {
    let mut queue = Queue::new();
    for _ in 0..4 {
        queue.submit(new_job(1));
    }
    assert_eq!(queue.start_ready_jobs(1), [1]);
    queue.scheduler.mark_ending(JobId(1), 1);
    assert_eq!(queue.start_ready_jobs(1), [0; 0]);
    assert_eq!(queue.start_ready_jobs(2), [2]);
    queue.scheduler.mark_ending(JobId(2), 2);
    assert_eq!(queue.start_ready_jobs(2), [3]);
    queue.end(2, JobStatus::Success);
    assert_eq!(queue.start_ready_jobs(2), [0; 0], "its slot is freed only once");
}

#[test]
fn a_job_is_queued_once() {
    let mut queue = Queue::new();
    let job = queue.submit(new_job(1));
    queue.scheduler.enqueue(JobId(job), 5);
    assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [job]);
    queue.scheduler.enqueue(JobId(job), 0);
    assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [0; 0], "it runs already");
}

#[test]
fn a_job_that_was_canceled_while_queued_does_not_begin() {
    let mut queue = Queue::new();
    let first = queue.submit(new_job(1));
    let second = queue.submit(new_job(1));
    queue.start_ready_jobs(0);
    queue.scheduler.remove(JobId(first));
    let third = queue.submit(new_job(1));
    queue.scheduler.remove(JobId(third));
    assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [second]);
}

// covers: Q33
#[test]
fn a_dependency_is_waited_for_without_blocking_others() {
    let mut queue = Queue::new();
    let first = queue.submit(new_job(1));
    let second = queue.submit(job_depending_on(first, &[]));
    let third = queue.submit(new_job(1));
    assert_eq!(queue.readiness(second), Readiness::WaitsFor(JobId(first)));
    assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [first, third]);
    queue.end(first, JobStatus::Error);
    assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [second], "no state listed means any");
}

// covers: Q33
#[test]
fn a_dependency_that_ended_as_listed_lets_the_job_begin() {
    let success = JobStatus::Success;
    let error = JobStatus::Error;
    for (end, listed, code) in [
        (success, vec![success], None),
        (error, vec![success, error], None),
        (error, vec![success], Some(FaultCode::WrongState)),
        (JobStatus::Canceled, vec![success], Some(FaultCode::Canceled)),
        (JobStatus::Canceled, vec![JobStatus::Canceled], None),
    ] {
        let mut queue = Queue::new();
        let first = queue.submit(new_job(1));
        let second = queue.submit(job_depending_on(first, &listed));
        queue.end(first, end);
        let readiness = queue.readiness(second);
        match code {
            None => assert_eq!(readiness, Readiness::Ready, "{end} in {listed:?}"),
            Some(code) => {
                let Readiness::Fails(fault) = readiness else { panic!("{end} in {listed:?}") };
                let text = format!(
                    "Dependency job 1 finished with status '{end}', not one of 'success' as \
                     required"
                );
                assert_eq!((fault.code, fault.message), (code, text));
            }
        }
        assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [second], "beginning ends it");
    }
}

// covers: O94 Q33
#[test]
fn a_relative_dependency_is_resolved_on_submission() {
    let back = |back| {
        let dependency =
            Dependency { back: Some(back), ..Dependency::on_job(JobId(0), Vec::new()) };
        job_with(OpCommon { depends: vec![dependency], ..OpCommon::default() })
    };
    let mut queue = Queue::new();
    let first = queue.submit(new_job(1));
    let ids = match queue.log.apply(queue.log.submit_command(7, vec![back(1), back(2), back(2)])) {
        Applied::Jobs(ids) => ids,
        other => panic!("not submitted: {other:?}"),
    };
    let waits: Vec<Readiness> = ids.iter().map(|id| queue.readiness(id.0)).collect();
    let on = |job| Readiness::WaitsFor(JobId(job));
    assert_eq!(waits, [on(first), on(first), on(ids[0].0)]);
    let state = &queue.log.state;
    let stored = |id: &JobId| state.jobs[id].ops[0].input.common.depends[0].back;
    assert!(ids.iter().all(|id| stored(id).is_none()), "they name jobs");
    for before_the_first in [back(0), back(5), back(6)] {
        let refused = queue.log.apply(queue.log.submit_command(8, vec![before_the_first]));
        let Applied::Refused(fault) = refused else { panic!("accepted: {refused:?}") };
        assert_eq!(fault.code, FaultCode::WrongInput);
    }
}

// covers: Q33
#[test]
fn a_job_cannot_depend_on_itself_or_on_an_unknown_job() {
    let mut queue = Queue::new();
    let itself = queue.submit(job_depending_on(1, &[]));
    let Readiness::Fails(fault) = queue.readiness(itself) else { panic!("ready") };
    assert_eq!(fault.message, "job 1 depends on itself");
    let unknown = queue.submit(job_depending_on(77, &[]));
    let Readiness::Fails(fault) = queue.readiness(unknown) else { panic!("ready") };
    assert_eq!(fault.code, FaultCode::UnknownEntity);
    assert_eq!(fault.message, "job 2 depends on job 77, which does not exist");
}

// covers: Q33
#[test]
fn a_job_whose_dependency_was_canceled_is_canceled() {
    let mut driver = Driver::new(vec![OpScript::new([create(0)])]);
    driver.run_until(|effect| matches!(effect, super::super::JobEffect::DeclareLocks { .. }));
    let fault = Fault::new(FaultCode::Canceled, "job 2 depends on job 1");
    driver.feed(JobEvent::LocksDeclared(Err(fault)));
    driver.run();
    driver.check_ended();
    assert_eq!(driver.record().status(), JobStatus::Canceled);
}

#[test]
fn a_dependency_no_longer_matters_to_a_job_that_has_begun() {
    let mut queue = Queue::new();
    let first = queue.submit(new_job(1));
    let second = queue.submit(job_depending_on(first, &[]));
    queue.log.apply_facts(JobId(second), vec![began(0)]);
    assert_eq!(queue.readiness(second), Readiness::Ready);
}

#[test]
fn a_new_leader_resumes_started_jobs_first_and_ignores_the_limit() {
    let mut queue = Queue::new();
    let begun: Vec<u64> = (0..3).map(|_| queue.submit(with_priority(10))).collect();
    for job in &begun {
        queue.log.apply_facts(JobId(*job), vec![began(0)]);
    }
    // If these jobs took all slots, they might wait for locks held by jobs that never get a slot.
    let high_priority: Vec<u64> = (0..3).map(|_| queue.submit(with_priority(-20))).collect();
    queue.take_over();
    assert_eq!(queue.start_ready_jobs(2), begun);
    queue.end(begun[0], JobStatus::Success);
    assert_eq!(queue.start_ready_jobs(3), [high_priority[0]]);
}

// covers: Q31
#[test]
fn a_queued_job_whose_priority_is_raised_begins_first() {
    let mut queue = Queue::new();
    let first = queue.submit(with_priority(0));
    let second = queue.submit(with_priority(0));
    let third = queue.submit(with_priority(0));
    assert_eq!(queue.start_ready_jobs(1), [first]);
    // The scheduler has already examined the third job, but not the fourth.
    let fourth = queue.submit(with_priority(5));
    queue.scheduler.reprioritize(JobId(third), -5);
    queue.scheduler.reprioritize(JobId(fourth), -10);
    queue.scheduler.reprioritize(JobId(first), -20);
    assert_eq!(queue.start_ready_jobs(4), [fourth, third, second]);
}

impl Queue {
    fn set_filter(&mut self, priority: u8, predicates: &str, action: &str) {
        let filter = JobFilter {
            uuid: FilterUuid(uuid::Uuid::from_u128(priority.into())),
            priority: priority.into(),
            watermark: JobId(0),
            predicates: predicates.parse().expect("predicates"),
            action: action.parse().expect("an action"),
            reason: Vec::new(),
        };
        self.log.apply_config(vec![ConfigDelta::FilterSet(Box::new(filter))]);
        self.scheduler.reapply_filters(&self.log.state);
    }
}

// covers: Q44 Q45
#[test]
fn a_pause_holds_back_the_jobs_above_its_watermark_until_an_earlier_rule_accepts_them() {
    let mut queue = Queue::new();
    let old = queue.submit(new_job(1));
    queue.set_filter(5, r#"[["jobid", [">", "id", "watermark"]]]"#, "PAUSE");
    let new = queue.submit(new_job(1));
    assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [old]);
    assert!(queue.scheduler.hold_reason(JobId(new)).is_some());
    queue.set_filter(1, r#"[["opcode", ["=", "OP_ID", "OP_TEST_DELAY"]]]"#, "ACCEPT");
    assert_eq!(queue.start_ready_jobs(MANY_SLOTS), [new]);
}

// covers: Q46
#[test]
fn a_rejected_job_ends_even_if_no_slot_is_free() {
    let mut queue = Queue::new();
    let running = queue.submit(new_job(1));
    let queued = queue.submit(new_job(1));
    assert_eq!(queue.start_ready_jobs(1), [running]);
    queue.set_filter(0, "[]", "REJECT");
    assert_eq!(queue.start_ready_jobs(1), [queued]);
    let state = &queue.log.state;
    let end = readiness(state, &state.jobs[&JobId(queued)]);
    assert!(matches!(end, Readiness::Fails(fault) if fault.code == FaultCode::Canceled));
}

#[test]
fn a_job_that_nobody_asked_to_cancel_says_why_it_was_canceled() {
    let explanation = |readiness| match readiness {
        Readiness::Fails(fault) => fault.cancel_explanation().expect("there is one"),
        other => panic!("{other:?}"),
    };
    let mut queue = Queue::new();
    let first = queue.submit(new_job(1));
    let second = queue.submit(job_depending_on(first, &[JobStatus::Success]));
    queue.end(first, JobStatus::Canceled);
    assert!(explanation(queue.readiness(second)).starts_with("Dependency job 1 finished"));
    queue.set_filter(0, "[]", "REJECT");
    assert!(explanation(queue.readiness(second)).contains("rejected by job filter"));
}

// covers: Q43 Q46
#[test]
fn a_rate_limit_lets_the_next_job_start_when_one_ends() {
    let reason = Reason { source: "test".into(), text: "rate-limit:2:moves".into(), at_ns: 0 };
    let limited = job_with(OpCommon { reason: vec![reason], ..OpCommon::default() });
    let mut filtered = Queue::new();
    filtered.set_filter(0, "[]", "RATE_LIMIT 2");
    for (mut queue, job) in [(filtered, new_job(1)), (Queue::new(), limited)] {
        let jobs = [(); 3].map(|()| queue.submit(job.clone()));
        assert_eq!(queue.start_ready_jobs(MANY_SLOTS), jobs[..2]);
        queue.end(jobs[0], JobStatus::Success);
        assert_eq!(queue.start_ready_jobs(MANY_SLOTS), jobs[2..]);
    }
}
