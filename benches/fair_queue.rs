//! Benchmarks a user's job latency while 1,000 jobs of another user wait for one lock.

use anyhow::ensure;
use gantry_model::jobs::Origin;
use gantry_model::opcodes::{NewJob, OpRequest, TestDelay};
use gantry_model::units::Millis;

use crate::daemon_fixture::{DaemonFixture, NODE, block_on, no_op};
use crate::harness::{Budget, Figure, Options, median};

const N_WAITING: usize = 1_000;

/// Jobs in each pass.
const N_TIMED: usize = 20;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let idle = DaemonFixture::start().await?;
        let flooded = DaemonFixture::start().await?;
        flood_queue(&flooded).await?;
        let mut idle_ms = Vec::new();
        let mut flooded_ms = Vec::new();
        for _ in 0..options.passes(15) {
            idle_ms.push(measure_job_ms(&idle).await?);
            flooded_ms.push(measure_job_ms(&flooded).await?);
        }
        let what = format!("no-op job while {N_WAITING} jobs of another user wait");
        let figure = Figure::from_passes(what, "ms", &flooded_ms, ("on an idle cluster", &idle_ms));
        Ok(vec![figure.with_budget(Budget::RatioMax(1.5))])
    })
}

async fn flood_queue(fixture: &DaemonFixture) -> anyhow::Result<()> {
    fixture.measure_command(&["cluster", "modify", "--max-jobs-per-user", "2000"])?;
    let hold = TestDelay {
        duration: Millis(600_000).into(),
        on_master: false,
        on_nodes: vec![NODE.parse()?],
        ..TestDelay::default()
    };
    let jobs = vec![NewJob { ops: vec![as_tenant(hold.into(), "bob")] }; N_WAITING];
    ensure!(fixture.client.submit(jobs).await?.iter().all(Result::is_ok), "a job was refused");
    Ok(())
}

async fn measure_job_ms(fixture: &DaemonFixture) -> anyhow::Result<f64> {
    let mut times = Vec::new();
    for _ in 0..N_TIMED {
        times.push(fixture.time_one_job_ms(as_tenant(no_op(), "alice")).await?);
    }
    Ok(median(&times))
}

/// Marks the opcode as that of a tenant, as the gateway does.
fn as_tenant(mut op: OpRequest, name: &str) -> OpRequest {
    op.common.origin = Origin::Tenant { name: name.to_owned(), project: None };
    op
}
