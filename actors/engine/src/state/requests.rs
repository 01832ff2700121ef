//! Remembers recent requests, so that a repeated one has no second effect.

use std::sync::Arc;

use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::ids::JobId;
use gantry_wire::{RequestId, TraceId};

use super::{ClusterState, REQUESTS_MAX};

impl ClusterState {
    /// Checks that no other request has used the idempotency key of this one.
    ///
    /// # Errors
    /// `WrongInput`, with the detail `KeyReused`.
    pub fn check_key_is_free(&self, request: RequestId) -> Result<(), Fault> {
        let mut known = request.same_key().into_iter().flat_map(|ids| self.requests.range(ids));
        if known.any(|(other, _)| TraceId::from(*other) != TraceId::from(request)) {
            let text = "this idempotency key was used for another request; use a new one";
            return Err(Fault::new(FaultCode::WrongInput, text).with_detail(FaultDetail::KeyReused));
        }
        Ok(())
    }

    pub(super) fn claim_request(&mut self, request: RequestId) -> Result<(), Fault> {
        self.check_key_is_free(request)?;
        if self.requests.contains_key(&request) {
            return Err(Fault::new(FaultCode::AlreadyExists, "the request was carried out before"));
        }
        self.remember_request(request, &[]);
        Ok(())
    }

    pub(super) fn remember_request(&mut self, request: RequestId, ids: &[JobId]) {
        self.requests.insert(request, Arc::new(ids.to_vec()));
        self.request_order.insert(self.revision, request);
        while self.requests.len() > REQUESTS_MAX {
            let Some((oldest, forgotten)) = self.request_order.get_min().cloned() else { break };
            self.request_order.remove(&oldest);
            self.requests.remove(&forgotten);
        }
    }
}
