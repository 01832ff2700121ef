//! Polling for conditions with a deadline, which tests use instead of fixed sleeps.

use std::time::Duration;

use tokio::time::Instant;

/// The timeout of every wait. It is long because all tests may share two cores, and only a failing
/// test reaches it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls until `poll` returns a value. Panics with `description` after [`TIMEOUT`].
pub(crate) fn eventually<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {description}");
        pause();
    }
}

#[expect(clippy::disallowed_methods, reason = "each test has its own thread")]
pub(super) fn pause() {
    std::thread::sleep(POLL_INTERVAL);
}

/// Wall-clock time in microseconds since the Unix epoch, as in tokens and jobs.
#[expect(clippy::disallowed_methods, reason = "compared with the timestamps of real daemons")]
pub(crate) fn now_us() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let micros = since.expect("after 1970").as_micros();
    u64::try_from(micros).expect("before the year 500000")
}
