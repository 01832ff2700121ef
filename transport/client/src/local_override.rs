//! Local overrides: requests to this machine's node that bypass the master.
//!
//! The node only accepts them over the daemon's Unix socket. Changes are not retried, because the
//! operator is at the machine and can check the outcome.

use std::time::Duration;

use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{
    ConsoleChunk, LocalGuests, QueryLocalGuests, ReadConsole, ReadLocalConsole, StartLocally,
    StopLocally, WriteConsole, WriteLocalConsole, local_path,
};
use gantry_model::units::Millis;

use crate::client::{Client, flatten_reply};
use crate::retry::RetryState;
use crate::{ATTEMPT_TIMEOUT, ClientError, READ_TIMEOUT};

/// How long a node may take to start a guest, or to stop it after the guest's shutdown timeout. The
/// node gives up after two minutes, so a shorter timeout would lose its reply.
const ACTION_TIMEOUT: Duration = Duration::from_secs(150);

impl Client {
    /// Lists the guests that the local node runs or knows. With `check_master`, it also checks
    /// whether a master is reachable, which takes seconds if none is.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the node cannot read its journal, and [`ClientError::Ask`] if
    /// there is no reply.
    pub async fn list_local_guests(&self, check_master: bool) -> Result<LocalGuests, ClientError> {
        let message = QueryLocalGuests { check_master };
        self.ask(&local_path(), &message, ATTEMPT_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Stops a local guest without the master, and returns notes for the operator. `force` allows
    /// this even if a master is reachable.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the guest is not running here, a master is reachable, or the stop
    /// fails.
    pub async fn stop_locally(
        &self,
        instance: InstanceUuid,
        timeout: Millis,
        force: bool,
    ) -> Result<Vec<String>, ClientError> {
        let message = StopLocally { instance, timeout, force };
        let request_timeout = ACTION_TIMEOUT + Duration::from(timeout);
        self.ask(&local_path(), &message, request_timeout).await.and_then(flatten_reply)
    }

    /// Starts a local guest without the master, with the settings of its last start here, and
    /// returns notes for the operator. `force` allows this even if a master is reachable.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the guest is already running here, the node does not know it, a
    /// master is reachable, or the start fails.
    pub async fn start_locally(
        &self,
        instance: InstanceUuid,
        force: bool,
    ) -> Result<Vec<String>, ClientError> {
        let message = StartLocally { instance, force };
        self.ask(&local_path(), &message, ACTION_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Like [`Client::read_console`], for a local guest.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn read_local_console(
        &self,
        instance: InstanceUuid,
        offset: u64,
        wait: Duration,
    ) -> Result<ConsoleChunk, ClientError> {
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let read = ReadConsole { offset, wait: Millis(wait_ms) };
        let message = ReadLocalConsole { instance, read };
        let attempts = RetryState::new(wait + READ_TIMEOUT, wait + ATTEMPT_TIMEOUT);
        self.ask_with_retry(&local_path(), &message, None, attempts, flatten_reply).await
    }

    /// Like [`Client::write_console`], for a local guest.
    ///
    /// # Errors
    /// As [`Client::write_console`].
    pub async fn write_local_console(
        &self,
        instance: InstanceUuid,
        bytes: Vec<u8>,
    ) -> Result<(), ClientError> {
        let message = WriteLocalConsole { instance, write: WriteConsole { bytes } };
        self.ask(&local_path(), &message, ATTEMPT_TIMEOUT).await.and_then(flatten_reply)
    }
}
