//! Limits how many nodes work on one request of the master at the same time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Semaphore, oneshot};

/// The number of nodes that are asked at once. A lower value costs a large cluster more round
/// trips; with a higher one, their answers and their connections to each other arrive in bursts.
const REQUESTS_AT_ONCE: usize = 32;

/// How long an unanswered request holds back the next one. With a lower value, busy nodes do not
/// slow the master down; with a higher one, dead nodes and hung storage delay the healthy nodes.
const PERMIT_HOLD_MAX: Duration = Duration::from_millis(500);

/// Runs all requests, starting them in order as earlier ones end. Returns the results in the same
/// order. A request must do nothing before it is first polled, not even start its timeout.
pub(crate) async fn join_limited<F: Future>(requests: Vec<F>) -> Vec<F::Output> {
    if requests.len() <= REQUESTS_AT_ONCE {
        return join_all(requests).await;
    }
    let permits = Semaphore::new(REQUESTS_AT_ONCE);
    let mut limited = Vec::with_capacity(requests.len());
    for request in requests {
        limited.push(run_with_permit(&permits, request));
    }
    join_all(limited).await
}

/// Like [`join_limited`], and drops `all_started` as soon as no request waits for its turn.
pub(crate) async fn join_limited_notifying<F: Future>(
    requests: Vec<F>,
    all_started: oneshot::Sender<()>,
) -> Vec<F::Output> {
    let all_started = Arc::new(all_started);
    let mut notifying = Vec::with_capacity(requests.len());
    for request in requests {
        let waiting = Arc::clone(&all_started);
        notifying.push(async move {
            drop(waiting);
            request.await
        });
    }
    drop(all_started);
    join_limited(notifying).await
}

async fn run_with_permit<F: Future>(permits: &Semaphore, request: F) -> F::Output {
    let permit = permits.acquire().await.expect("the semaphore is never closed");
    let mut request = pin!(request);
    if let Ok(output) = tokio::time::timeout(PERMIT_HOLD_MAX, request.as_mut()).await {
        return output;
    }
    drop(permit);
    request.await
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Returns when each of 65 requests has started, if all of them take `duration`.
    async fn start_times(duration: Duration) -> Vec<Duration> {
        let began = Instant::now();
        let request = |_| async move {
            let started = began.elapsed();
            tokio::time::sleep(duration).await;
            started
        };
        join_limited((0..=2 * REQUESTS_AT_ONCE).map(request).collect()).await
    }

    #[tokio::test(start_paused = true)]
    async fn further_requests_wait_for_earlier_ones() {
        let duration = Duration::from_millis(100);
        let times = start_times(duration).await;
        assert_eq!(times.iter().filter(|time| **time < duration).count(), REQUESTS_AT_ONCE);
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_that_hang_delay_the_others_only_briefly() {
        let times = start_times(Duration::from_secs(60)).await;
        assert!(times.iter().all(|time| *time < 3 * PERMIT_HOLD_MAX), "{times:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_caller_learns_when_the_last_request_has_started() {
        let began = Instant::now();
        let hang = |_| async { tokio::time::sleep(Duration::from_secs(60)).await };
        let requests: Vec<_> = (0..=REQUESTS_AT_ONCE).map(hang).collect();
        let (send, all_started) = oneshot::channel();
        let notified = async {
            let _closed = all_started.await;
            began.elapsed()
        };
        let (_, waited) = tokio::join!(join_limited_notifying(requests, send), notified);
        assert!((PERMIT_HOLD_MAX..2 * PERMIT_HOLD_MAX).contains(&waited), "{waited:?}");
    }
}
