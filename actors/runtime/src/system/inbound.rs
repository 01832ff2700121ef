//! Inbound messages from other nodes: authorization, delivery and forwarding.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_link::{Inbound, LogThrottle, Peer, Responder};
use gantry_wire::{Access, AskError, Envelope, HOPS_MAX, NodeId, NotDelivered, Role};
use parking_lot::Mutex;

use super::{AnyActor, Destination, System, SystemEvent};
use crate::delivery::{Delivery, Headers, Sender, instant_after};
use crate::mailbox::EnqueueError;
use crate::protocol::{DeliveryError, RemoteAsker};

/// Receives the messages from a link.
struct Dispatcher {
    system: System,
    /// Throttles the log of rejected messages, because a peer can send any number of them.
    log_throttle: Mutex<LogThrottle>,
}

/// What to do with one envelope.
enum Route {
    Deliver(Arc<dyn AnyActor>, Headers),
    Forward(NodeId),
}

impl System {
    /// Returns the receiver to which a link must pass incoming messages.
    #[must_use]
    pub fn inbound(&self) -> Arc<dyn Inbound> {
        Arc::new(Dispatcher { system: self.clone(), log_throttle: Mutex::default() })
    }
}

/// Returns the role whose permissions a message from `peer` has. A node may name the `origin` on
/// whose behalf it forwards a message, which can only reduce the permissions. An administrator's
/// message forwarded by an ordinary node is therefore read-only.
fn effective_role(peer: Role, origin: Option<Role>) -> Role {
    match (peer, origin) {
        (Role::Candidate, Some(origin)) => origin,
        (Role::Node, Some(Role::Candidate)) | (Role::Node, None) => Role::Node,
        (Role::Node, Some(Role::Admin | Role::Console)) => Role::Reader,
        (Role::Node, Some(origin)) => origin,
        (_, _) => peer,
    }
}

impl Dispatcher {
    fn route(
        &self,
        from: &Peer,
        mut envelope: Envelope,
    ) -> Result<(Route, Envelope), NotDelivered> {
        let role = effective_role(self.system.current_role(&envelope.to, from), envelope.origin);
        match self.system.resolve(&envelope.to, Some(from))? {
            Destination::Local(actor) => {
                let headers = self.admit(actor.as_ref(), from, role, &envelope)?;
                Ok((Route::Deliver(actor, headers), envelope))
            }
            Destination::Node(node) => {
                if envelope.hops >= HOPS_MAX {
                    return Err(NotDelivered::Unreachable {
                        node: node.to_string(),
                        reason: format!("{} was forwarded {HOPS_MAX} times", envelope.to),
                    });
                }
                // Copy the body, so that a queued envelope does not pin the whole receive buffer.
                envelope.body = Bytes::copy_from_slice(&envelope.body);
                envelope.origin = Some(role);
                envelope.hops += 1;
                Ok((Route::Forward(node), envelope))
            }
        }
    }

    /// Checks whether the sender may send this message. No other code authorizes deliveries.
    fn admit(
        &self,
        actor: &dyn AnyActor,
        from: &Peer,
        role: Role,
        envelope: &Envelope,
    ) -> Result<Headers, NotDelivered> {
        let access =
            actor.access(&envelope.message).ok_or_else(|| NotDelivered::NotUnderstood {
                path: envelope.to.to_string(),
                message: envelope.message.to_string(),
                reason: "not in its protocol".into(),
            })?;
        if access.is_local_only() && from.local_user.is_none() {
            return Err(NotDelivered::Forbidden {
                role: format!("{role} of another machine"),
                message: envelope.message.to_string(),
            });
        }
        if !role.may(access) {
            return Err(NotDelivered::Forbidden {
                role: self.system.describe_sender(from, role, envelope.origin),
                message: envelope.message.to_string(),
            });
        }
        let bytes = envelope.body.len();
        let bytes_max = role.body_bytes_max(access);
        if bytes > bytes_max {
            return Err(NotDelivered::TooLarge { bytes, bytes_max });
        }
        if let Some(error) = actor.metadata().find_incarnation_mismatch(envelope.incarnation) {
            return Err(error.into_not_delivered(&envelope.to));
        }
        let timeout = Duration::from_millis(u64::from(envelope.deadline_ms));
        Ok(Headers::remote(Delivery {
            deadline: instant_after(self.system.platform().clock().now(), timeout),
            trace: envelope.trace,
            fence: envelope.fence,
            request: envelope.request,
            from: Sender::Peer(from.clone()),
            is_forwarded: envelope.origin.is_some() || envelope.hops > 0,
            role,
        }))
    }

    /// Delivers with `send`. If the actor has just been passivated, activates it and retries once.
    fn deliver<T>(
        &self,
        actor: &Arc<dyn AnyActor>,
        headers: Headers,
        envelope: &Envelope,
        mut send: impl FnMut(&dyn AnyActor, Headers) -> Result<T, DeliveryError>,
    ) -> Result<T, NotDelivered> {
        let retry_headers = headers.clone_for_retry();
        let first_error = match send(actor.as_ref(), headers) {
            Ok(sent) => return Ok(sent),
            Err(DeliveryError::Other(error)) => return Err(error),
            Err(DeliveryError::Enqueue(error)) => error,
        };
        if !matches!(first_error, EnqueueError::Stopped(_)) {
            return Err(first_error.into_not_delivered(&envelope.to));
        }
        let actor = self.system.find_or_activate(&envelope.to)?;
        send(actor.as_ref(), retry_headers).map_err(|undelivered| match undelivered {
            DeliveryError::Other(error) => error,
            DeliveryError::Enqueue(error) => error.into_not_delivered(&envelope.to),
        })
    }

    fn log_rejection(&self, from: &Peer, to: &str, message: &str, reason: &NotDelivered) {
        let peer = from.node;
        match reason {
            NotDelivered::Forbidden { .. } | NotDelivered::NotUnderstood { .. } => {
                let mut throttle = self.log_throttle.lock();
                let Some(n_refused) = throttle.record() else { return };
                drop(throttle);
                let role = from.role;
                tracing::warn!(%peer, %role, to, message, %reason, n_refused, "refused messages");
            }
            _ => tracing::debug!(%peer, to, message, %reason, "did not deliver a message"),
        }
    }

    fn try_tell(&self, from: &Peer, envelope: Envelope) -> Result<(), NotDelivered> {
        let (route, envelope) = self.route(from, envelope)?;
        match route {
            // The target would reject the message, but a tell has no reply, so the rejection would
            // not be counted here.
            Route::Forward(_) if envelope.origin.is_some_and(|role| !role.may(Access::Read)) => {
                Err(NotDelivered::Forbidden {
                    role: from.role.to_string(),
                    message: envelope.message.to_string(),
                })
            }
            Route::Forward(node) => self.system.require_link()?.tell(node, envelope),
            Route::Deliver(actor, headers) => {
                self.deliver(&actor, headers, &envelope, |actor, headers| {
                    actor.tell(&envelope.message, &envelope.body, headers)
                })
            }
        }
    }

    fn try_ask(
        &self,
        from: &Peer,
        envelope: Envelope,
        asker: &mut RemoteAsker,
    ) -> Result<(), NotDelivered> {
        let (route, envelope) = self.route(from, envelope)?;
        match route {
            Route::Forward(node) => {
                let path = envelope.to.clone();
                let forwarded = self.system.require_link()?.ask(node, envelope);
                if let Some(answer) = asker.answer.take() {
                    let system = self.system.clone();
                    let from = Some(from.clone());
                    let moved = async move { system.wait_for_move(node, path, from).await };
                    self.relay_reply(forwarded, moved, answer);
                }
                Ok(())
            }
            Route::Deliver(actor, headers) => {
                self.deliver(&actor, headers, &envelope, |actor, headers| {
                    actor.ask(&envelope.message, &envelope.body, headers, asker)
                })
            }
        }
    }

    /// Relays the reply to a forwarded ask, or answers `Unknown` if the receiver moves to another
    /// node first. The ask counts as started, because this node cannot tell whether it has.
    fn relay_reply(
        &self,
        forwarded: BoxFuture<'static, Result<Bytes, AskError>>,
        moved: impl Future<Output = ()> + Send + 'static,
        answer: Responder,
    ) {
        let run_state = self.system.platform().run_state();
        let _started = answer.begin();
        self.system.spawn_task(async move {
            let result = tokio::select! {
                biased;
                result = forwarded => result,
                () = moved => Err(AskError::Unknown("the receiver lives elsewhere now".into())),
            };
            if run_state.is_some_and(|run_state| run_state.is_crashed()) {
                answer.discard();
            } else {
                answer.send(result);
            }
        });
    }

    /// Runs `f`, and logs and publishes the rejection if it fails.
    fn report_rejection<T>(
        &self,
        from: &Peer,
        envelope: Envelope,
        f: impl FnOnce(Envelope) -> Result<T, NotDelivered>,
    ) -> Result<T, NotDelivered> {
        let path = envelope.to.clone();
        let message = envelope.message.clone();
        f(envelope).inspect_err(|error| {
            self.log_rejection(from, path.as_str(), &message, error);
            let message = message.to_string();
            let reason = error.to_string();
            self.system.publish_rejection(SystemEvent::Rejected {
                from: from.node,
                path,
                message,
                reason,
            });
        })
    }
}

impl Inbound for Dispatcher {
    fn tell(&self, from: &Peer, envelope: Envelope) -> Result<(), NotDelivered> {
        self.report_rejection(from, envelope, |envelope| self.try_tell(from, envelope))
    }

    fn ask(&self, from: &Peer, envelope: Envelope, answer: Responder) {
        let run_state = self.system.platform().run_state();
        let mut asker = RemoteAsker { answer: Some(answer), run_state };
        let deliver = |envelope| self.try_ask(from, envelope, &mut asker);
        let result = self.report_rejection(from, envelope, deliver);
        if let (Err(error), Some(answer)) = (result, asker.answer) {
            answer.refuse(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_can_forward_and_forwarding_never_adds_permissions() {
        use Role::{Admin, Candidate, Joiner, Node, Reader};
        let cases = [
            (Candidate, None, Candidate),
            (Candidate, Some(Reader), Reader),
            (Node, None, Node),
            (Node, Some(Joiner), Joiner),
            (Node, Some(Candidate), Node),
            (Node, Some(Admin), Reader),
            (Node, Some(Role::Console), Reader),
            (Reader, Some(Admin), Reader),
            (Joiner, Some(Candidate), Joiner),
        ];
        for (peer, origin, expected) in cases {
            assert_eq!(effective_role(peer, origin), expected, "{peer} for {origin:?}");
        }
    }
}
