//! Adapts the number of blobs per step to the speed of the repository.

use std::time::Duration;

/// One blob for each connection to an S3 server.
const BLOBS_MIN: usize = 8;

/// Steps that are faster than this grow, because threads are idle at the end of each step.
const DURATION_MIN: Duration = Duration::from_secs(2);

/// Steps that are slower than this shrink, because progress is only reported between steps.
const DURATION_MAX: Duration = Duration::from_secs(6);

/// The number of blobs in the next step. It starts low, so that the first report comes early.
pub(crate) struct StepSize {
    n_blobs: usize,
    blobs_max: usize,
}

impl StepSize {
    pub(crate) fn new(blobs_max: usize) -> Self {
        Self { n_blobs: BLOBS_MIN, blobs_max }
    }

    pub(crate) fn n_blobs(&self) -> usize {
        self.n_blobs
    }

    pub(crate) fn adapt(&mut self, last_step: Duration) {
        if last_step < DURATION_MIN {
            self.n_blobs = (self.n_blobs * 2).min(self.blobs_max);
        } else if last_step > DURATION_MAX {
            self.n_blobs = (self.n_blobs / 2).max(BLOBS_MIN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_steps_grow_and_slow_steps_shrink_within_the_limits() {
        let mut size = StepSize::new(32);
        for (seconds, n_blobs) in [(9, 8), (1, 16), (4, 16), (1, 32), (1, 32), (9, 16)] {
            size.adapt(Duration::from_secs(seconds));
            assert_eq!(size.n_blobs(), n_blobs);
        }
    }
}
