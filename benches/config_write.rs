//! Benchmarks whether a configuration change costs more in a larger cluster.
//!
//! The change is a shutdown or a start of one fake guest, each of which updates the instance in the
//! configuration. A no-op job is measured for comparison.

use crate::daemon_fixture::{DaemonFixture, block_on, no_op, shutdown_op, startup_op};
use crate::harness::{Budget, Figure, Options, median};

const INSTANCES: usize = 1_000;
const REPEATS_PER_PASS: usize = 5;
/// The allowed ratio between the large and the small cluster. The cost must not depend on the
/// cluster size, so the margin only covers the noise on a busy machine.
const GROWTH_MAX: f64 = 1.25;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let small = DaemonFixture::start().await?;
        let large = DaemonFixture::start().await?;
        let n = options.repeats(INSTANCES);
        small.add_instances(0, 1).await?;
        large.add_instances(0, n).await?;
        let mut small_samples = [const { Vec::new() }; 3];
        let mut large_samples = [const { Vec::new() }; 3];
        for _ in 0..options.passes(20) {
            for (fixture, samples) in [(&small, &mut small_samples), (&large, &mut large_samples)] {
                for (series, value) in samples.iter_mut().zip(run_pass(fixture).await?) {
                    series.push(value);
                }
            }
        }
        let baseline = |n: usize| ("with 1 instance", small_samples[n].as_slice());
        let figure = |n: usize, unit, what: String| {
            Figure::from_passes(what, unit, &large_samples[n], baseline(n))
        };
        Ok(vec![
            figure(0, "ms", format!("configuration change at {n} instances, p50"))
                .with_budget(Budget::RatioMax(GROWTH_MAX)),
            figure(1, "us", "CPU of the daemon for it".to_owned())
                .with_budget(Budget::RatioMax(GROWTH_MAX)),
            figure(2, "ms", format!("no-op job at {n} instances, p50")),
        ])
    })
}

/// Returns the latency of a change (ms), its CPU time (µs) and the latency of a no-op job (ms).
async fn run_pass(fixture: &DaemonFixture) -> anyhow::Result<[f64; 3]> {
    let mut changes = Vec::new();
    let mut no_ops = Vec::new();
    let before = fixture.daemon_cpu_us()?;
    for _ in 0..REPEATS_PER_PASS {
        changes.push(fixture.time_one_job_ms(shutdown_op(0)?).await?);
        changes.push(fixture.time_one_job_ms(startup_op(0)?).await?);
    }
    let cpu = (fixture.daemon_cpu_us()? - before) / changes.len() as f64;
    for _ in 0..REPEATS_PER_PASS {
        no_ops.push(fixture.time_one_job_ms(no_op()).await?);
    }
    Ok([median(&changes), cpu, median(&no_ops)])
}
