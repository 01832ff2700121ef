//! Waiting for conditions: never for a time, always with a deadline.

use std::time::Duration;

use tokio::time::Instant;

/// How long anything may take here. Long, because two cores do everything at once; only a test that
/// fails waits for it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(240);

/// The time between two looks.
const POLL: Duration = Duration::from_millis(20);

/// Looks until `look` finds something.
pub(crate) fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {PATIENCE:?}: {what}");
        pause();
    }
}

#[expect(clippy::disallowed_methods, reason = "tests have threads of their own")]
pub(super) fn pause() {
    std::thread::sleep(POLL);
}

/// Wall-clock time in microseconds, as tokens and jobs have it.
#[expect(clippy::disallowed_methods, reason = "compared with what daemons took from their clocks")]
pub(crate) fn now_us() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let micros = since.expect("after 1970").as_micros();
    u64::try_from(micros).expect("before the year 500000")
}
