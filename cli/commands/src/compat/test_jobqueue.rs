//! `gantry debug test-jobqueue`

use gantry_client::Client;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{BatchPosition, JobEnd, follow};
use gantry_framework::options::IgnoredPriorityArgs;
use gantry_model::ids::JobId;
use gantry_model::opcodes::{Dependency, JobStatus, NewJob, OpRequest, TestDelay, TestJqueue};
use gantry_model::units::Millis;
use serde_json::json;

/// The number of delay opcodes in the blocking job. The test cancels that job between two of them,
/// long before it would finish.
const N_DELAYS: usize = 200;
const DELAY: Millis = Millis(300);

/// Check that the job queue works
///
/// It runs a few jobs that change nothing, and checks their logs, results, failures, dependencies,
/// priorities and cancellation. Some of them briefly lock the master's node.
///
/// Example: gantry debug test-jobqueue
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    priority: IgnoredPriorityArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, _args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let mut test = QueueTest { ctx, client, passed: Vec::new(), jobs: Vec::new() };
    test.test_logs().await?;
    test.test_failures().await?;
    test.test_dependencies().await?;
    test.test_cancellation().await?;
    // Archive the jobs: several failed on purpose and would alarm an operator who lists them.
    test.client.archive(test.jobs).await?;
    test.ctx.set_document(json!({ "passed": test.passed }));
    test.ctx.print_line("The job queue has passed all tests.")
}

struct QueueTest<'a, 'b> {
    ctx: &'a mut Context<'b>,
    client: Client,
    passed: Vec<&'static str>,
    jobs: Vec<JobId>,
}

fn log_op(lines: &[&str], fail: bool) -> OpRequest {
    TestJqueue { log_messages: lines.iter().map(ToString::to_string).collect(), fail }.into()
}

fn dependent_op(job: JobId, status: JobStatus) -> OpRequest {
    let mut op = log_op(&[], false);
    op.common.depends = vec![Dependency { job, states: vec![status], back: None }];
    op
}

fn test_messages(end: &JobEnd) -> Vec<&str> {
    end.log.iter().filter_map(|line| line.text.strip_prefix("TESTMSG=")).collect()
}

impl QueueTest<'_, '_> {
    async fn submit(&mut self, ops: Vec<OpRequest>) -> Result<JobId, CommandError> {
        let with_reason = |mut op: OpRequest| {
            op.common.origin = self.ctx.origin();
            op.common.reason = self.ctx.reason();
            op
        };
        let job = NewJob { ops: ops.into_iter().map(with_reason).collect() };
        let result = self.client.submit(vec![job]).await?.pop();
        let job = result.ok_or_else(|| CommandError::failure("the job got no number"))??;
        self.jobs.push(job);
        Ok(job)
    }

    async fn wait_for(&mut self, job: JobId) -> Result<JobEnd, CommandError> {
        follow(self.ctx, &self.client, job, BatchPosition::SINGLE, true).await
    }

    async fn run(&mut self, ops: Vec<OpRequest>) -> Result<JobEnd, CommandError> {
        let job = self.submit(ops).await?;
        self.wait_for(job).await
    }

    fn check(
        &mut self,
        description: &'static str,
        job: JobId,
        is_ok: bool,
    ) -> Result<(), CommandError> {
        if !is_ok {
            return Err(CommandError::failure(format!("this test has failed: {description}"))
                .hint(format!("for details, run `gantry job info {job}`")));
        }
        self.passed.push(description);
        self.ctx.print_line(&format!("ok  {description}"))
    }

    async fn test_logs(&mut self) -> Result<(), CommandError> {
        let end = self.run(vec![log_op(&["a", "b"], false), log_op(&["c"], false)]).await?;
        self.check(
            "log lines arrive once and in order",
            end.job,
            test_messages(&end) == ["a", "b", "c"],
        )?;
        self.check("each opcode has its result", end.job, end.results == [true, true])
    }

    async fn test_failures(&mut self) -> Result<(), CommandError> {
        let end = self.run(vec![log_op(&["a"], true), log_op(&["b"], false)]).await?;
        let is_ok = end.status == JobStatus::Error && test_messages(&end) == ["a"];
        self.check("a failed opcode ends its job", end.job, is_ok)
    }

    async fn test_dependencies(&mut self) -> Result<(), CommandError> {
        let failing = self.submit(vec![log_op(&[], true)]).await?;
        let end = self.run(vec![dependent_op(failing, JobStatus::Error)]).await?;
        let is_ok = end.status == JobStatus::Success;
        self.check("a job runs after the one that it depends on", end.job, is_ok)?;
        let end = self.run(vec![dependent_op(failing, JobStatus::Success)]).await?;
        self.check("it fails if that one ends differently", end.job, end.status == JobStatus::Error)
    }

    async fn test_cancellation(&mut self) -> Result<(), CommandError> {
        let delay = TestDelay { duration: DELAY.into(), ..TestDelay::default() };
        let blocking = self.submit(vec![delay.into(); N_DELAYS]).await?;
        let waiting = self.submit(vec![dependent_op(blocking, JobStatus::Success)]).await?;
        self.client.change_job_priority(waiting, 10).await?;
        let records = self.client.query_jobs(vec![waiting]).await?;
        let is_ok = records.iter().flat_map(|job| &job.ops).any(|op| op.priority == Some(10));
        self.check("a waiting job gets another priority", waiting, is_ok)?;
        self.client.cancel_job(waiting, false).await?;
        let is_ok = self.wait_for(waiting).await?.status == JobStatus::Canceled;
        self.check("a waiting job is canceled", waiting, is_ok)?;
        self.client.cancel_job(blocking, false).await?;
        let is_ok = self.wait_for(blocking).await?.status != JobStatus::Success;
        self.check("a running job stops before its next opcode", blocking, is_ok)
    }
}
