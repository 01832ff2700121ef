//! Heartbeats, and webhooks that are signed as the Standard Webhooks specification says.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gantry_http::reqwest::{Client, RequestBuilder};
use gantry_http::{RequestError, client_builder, explain_refusal};
use gantry_master::Delivery;
use gantry_model::notifications::{Notice, Receiver, SIGNING_KEY, URL, decode_signing_key};
use ring::hmac;
use serde_json::{Value, json};

use super::{SendError, secret, trust};

pub(super) async fn ping(receiver: &Receiver) -> Result<(), SendError> {
    send(build_client(receiver).await?.get(secret(receiver, URL)?)).await
}

pub(super) async fn post(delivery: &Delivery, notice: &Notice) -> Result<(), SendError> {
    let receiver = &delivery.receiver;
    let key = decode_signing_key(secret(receiver, SIGNING_KEY)?);
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key.ok_or(SendError::Secret(SIGNING_KEY))?);
    let id = notice.id();
    // The time of the attempt, because receivers refuse old requests as replays.
    let timestamp = delivery.now.seconds();
    let body = payload(delivery, notice).to_string();
    let signature = hmac::sign(&key, format!("{id}.{timestamp}.{body}").as_bytes());
    let request = build_client(receiver)
        .await?
        .post(secret(receiver, URL)?)
        .header("content-type", "application/json")
        .header("webhook-id", id)
        .header("webhook-timestamp", timestamp)
        .header("webhook-signature", format!("v1,{}", STANDARD.encode(signature)))
        .body(body);
    send(request).await
}

fn payload(delivery: &Delivery, notice: &Notice) -> Value {
    let incident = &notice.incident;
    json!({
        "type": format!("incident.{}", notice.kind),
        "timestamp": notice.at.to_rfc3339(),
        "text": notice.headline(&delivery.cluster),
        "data": {
            "cluster": delivery.cluster,
            "incident": incident.id,
            "severity": incident.severity,
            "code": incident.subject.code,
            "object_type": incident.subject.code.object_type().as_str(),
            "object": incident.subject.object,
            "since": incident.since.to_rfc3339(),
            "summary": incident.summary,
            "details": incident.details,
        },
    })
}

/// Each delivery reads the CAs again, so a renewed file needs no restart.
async fn build_client(receiver: &Receiver) -> Result<Client, SendError> {
    let trust = trust(receiver);
    let build = move || Ok(client_builder(&trust)?.build().map_err(RequestError::from)?);
    tokio::task::spawn_blocking(build).await?
}

async fn send(request: RequestBuilder) -> Result<(), SendError> {
    let response = request.send().await.map_err(RequestError::from)?;
    if response.status().is_success() {
        Ok(())
    } else {
        Err(explain_refusal(response).await.into())
    }
}
