//! Decides when a long-running step returns to report its progress.

use gantry_model::units::Millis;

/// The time until the next report of an operation that has made `n_reports`. The first few come
/// sooner than `usual`, so that a progress bar and its rate appear quickly.
pub(crate) fn next_report_delay(n_reports: usize, usual: Millis) -> Millis {
    match n_reports {
        0 | 1 => Millis(1_000),
        2 => Millis(2_000),
        3 => Millis(4_000),
        _ => usual,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_reports_come_early() {
        let delays = [0, 1, 2, 3, 4].map(|n_reports| next_report_delay(n_reports, Millis(9_000)).0);
        assert_eq!(delays, [1_000, 1_000, 2_000, 4_000, 9_000]);
    }
}
