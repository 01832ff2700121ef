//! Follows the events of a cluster across reconnects and leader changes.

use std::collections::VecDeque;

use futures_util::Stream;
use gantry_model::messages::{Event, EventCursor, JOB_WAIT_MAX, QueryEvents, cluster_path};
use gantry_model::units::Millis;

use crate::retry::RetryState;
use crate::{ATTEMPT_TIMEOUT, Client, ClientError, WATCH_TIMEOUT};

/// Why an [`EventWatch`] has no next event. The watch remains usable.
#[derive(Debug, thiserror::Error)]
pub enum EventWatchError {
    /// The reader was too slow, or the master lacks a part of the history. Query the objects again
    /// to learn their state; the watch continues with the oldest event that is available.
    #[error("some events were missed")]
    Missed,
    /// The cluster did not answer. No event is lost.
    #[error("cannot query the events")]
    Query(#[source] Box<ClientError>),
}

/// The events of a cluster, oldest first: jobs, changes of the configuration, and guests that
/// start or stop. The master holds each request until it has an event, so nothing is polled.
#[derive(Debug)]
pub struct EventWatch {
    client: Client,
    cursor: EventCursor,
    /// The rest of the last batch.
    unread: VecDeque<Event>,
}

impl Client {
    /// Starts to follow the events that happen from now on.
    ///
    /// # Errors
    /// As [`Client::poll_events`].
    pub async fn watch_events(&self) -> Result<EventWatch, ClientError> {
        let cursor = self.poll_events(None).await?.cursor;
        Ok(EventWatch { client: self.clone(), cursor, unread: VecDeque::new() })
    }
}

impl EventWatch {
    /// Waits for the next event, however long that takes. No event is lost if the future is
    /// dropped, so it can be given a timeout.
    ///
    /// # Errors
    /// See [`EventWatchError`].
    pub async fn next(&mut self) -> Result<Event, EventWatchError> {
        loop {
            if let Some(event) = self.unread.pop_front() {
                return Ok(event);
            }
            let wait = Millis(JOB_WAIT_MAX.as_secs() * 1_000);
            let message = QueryEvents { after: Some(self.cursor.clone()), wait };
            let attempts = RetryState::new(WATCH_TIMEOUT, JOB_WAIT_MAX + ATTEMPT_TIMEOUT);
            let batch = self
                .client
                .ask_with_retry(&cluster_path(), &message, None, attempts, |reply| {
                    reply.map_err(ClientError::Fault)
                })
                .await;
            let batch = batch.map_err(|error| EventWatchError::Query(Box::new(error)))?;
            self.cursor = batch.cursor;
            self.unread = batch.events.into();
            if batch.is_truncated {
                return Err(EventWatchError::Missed);
            }
        }
    }

    /// The results of [`EventWatch::next`] as a stream that never ends.
    pub fn into_stream(self) -> impl Stream<Item = Result<Event, EventWatchError>> + Send {
        futures_util::stream::unfold(self, |mut watch| async move {
            let next = watch.next().await;
            Some((next, watch))
        })
    }
}
