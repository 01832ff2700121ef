//! Requests about a running guest, which its node handles.

use std::net::IpAddr;

use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{OpenDisplay, OpenedDisplay, QueryGuestAddresses};
use gantry_model::rpc::calls::instance_path;

use crate::client::{Client, flatten_reply};
use crate::{ATTEMPT_TIMEOUT, ClientError};

impl Client {
    /// Opens the display of a running guest. With `one_time_password`, it gets a new password.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the guest is not running, or its hypervisor has no displays.
    pub async fn open_display(&self, instance: InstanceUuid) -> Result<OpenedDisplay, ClientError> {
        self.ask(&instance_path(instance), &OpenDisplay {}, ATTEMPT_TIMEOUT)
            .await
            .and_then(flatten_reply)
    }

    /// The IP addresses that the agent in a guest reports, without loopback and link-local ones.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the guest is not running, or its agent does not reply.
    pub async fn query_guest_addresses(
        &self,
        instance: InstanceUuid,
    ) -> Result<Vec<IpAddr>, ClientError> {
        let message = QueryGuestAddresses {};
        self.ask(&instance_path(instance), &message, ATTEMPT_TIMEOUT).await.and_then(flatten_reply)
    }
}
