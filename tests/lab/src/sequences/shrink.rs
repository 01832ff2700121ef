//! Shortens a sequence that fails.

use super::Failure;

/// Leaves out ever smaller groups of steps while the rest still fails, in at most `n_runs` runs.
pub(super) fn shrink(
    steps: &[u64],
    mut failure: Failure,
    mut n_runs: u64,
    run: impl Fn(&[u64]) -> Result<(), Failure>,
) -> Failure {
    let mut steps = steps[..failure.n_steps].to_vec();
    let mut size = steps.len() / 2;
    while size > 0 {
        let mut start = 0;
        while start < steps.len() && n_runs > 0 {
            n_runs -= 1;
            let rest = [&steps[..start], &steps[steps.len().min(start + size)..]].concat();
            match run(&rest) {
                Ok(()) => start += size,
                Err(shorter) => {
                    steps = rest[..shorter.n_steps].to_vec();
                    failure = shorter;
                }
            }
        }
        size /= 2;
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_that_cause_the_failure_remain() {
        let run = |steps: &[u64]| {
            if !(steps.contains(&3) && steps.contains(&17)) {
                return Ok(());
            }
            let commands = steps.iter().map(u64::to_string).collect();
            Err(Failure { n_steps: steps.len(), commands, problem: String::new() })
        };
        let steps: Vec<u64> = (0..40).collect();
        let failure = run(&steps).expect_err("it fails");
        assert_eq!(shrink(&steps, failure, 100, run).commands, ["3", "17"]);
    }
}
