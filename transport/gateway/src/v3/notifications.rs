//! Version 3 handlers for the receivers of notifications, silences and incidents.

use std::sync::Arc;

use gantry_api as api;
use gantry_model::messages::ReceiverStatus;
use gantry_model::names::ReceiverName;
use gantry_model::notifications::{
    MailSettings, MailTls, PASSWORD, ReceiverKind, SIGNING_KEY, Severity, Target, URL,
};
use gantry_model::opcodes::{NotificationRemove, NotificationSet, NotificationSilence};
use gantry_model::units::{Millis, Seconds};
use serde_json::Value;

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one, run_at_once};
use crate::v3::content::Json;
use crate::v3::input::{NoBody, parse, parse_optional, secrets};
use crate::v3::views;

/// The longest duration that an opcode can have: 366 days.
const SILENCE_MAX_S: u32 = 366 * 24 * 3_600;

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Notifications>> {
    let status = call.client.query_notifications().await?;
    let silences = status.silences.into_iter().map(|silence| api::Silence {
        node: silence.scope.node.map(String::from),
        instance: silence.scope.instance.map(String::from),
        code: silence.scope.code.map(|code| code.as_str().to_owned()),
        until: views::time(silence.until),
    });
    let incidents = status.incidents.into_iter().map(|incident| api::Incident {
        code: incident.subject.code.as_str().to_owned(),
        object: incident.subject.object,
        severity: to_severity(incident.severity),
        since: views::time(incident.since),
        summary: incident.summary,
        details: incident.details,
    });
    let notifications = api::Notifications {
        receivers: status.receivers.into_iter().map(to_receiver).collect(),
        silences: silences.collect(),
        incidents: incidents.collect(),
    };
    Ok(Json::new(&call, &notifications))
}

pub(crate) async fn show_receiver(call: Call) -> ApiResult<Json<api::Receiver>> {
    let receivers = call.client.query_notifications().await?.receivers;
    Json::named(&call, receivers.into_iter().map(to_receiver), |receiver| &receiver.name)
}

fn to_receiver(
    ReceiverStatus { receiver, n_queued, failure, .. }: ReceiverStatus,
) -> api::Receiver {
    let (kind, mail) = match receiver.target {
        Target::Mail(settings) => (api::ReceiverKind::Mail, Some(settings)),
        Target::Webhook => (api::ReceiverKind::Webhook, None),
        Target::Heartbeat => (api::ReceiverKind::Heartbeat, None),
    };
    let mail = mail.as_ref();
    api::Receiver {
        name: receiver.name.into(),
        kind,
        severity: to_severity(receiver.severity),
        tags: receiver.tags,
        ca_certificates: receiver.ca_certificates,
        smtp_server: mail.map(|mail| mail.server.clone()),
        smtp_port: mail.map(MailSettings::effective_port),
        smtp_tls: mail.map(|mail| match mail.tls {
            MailTls::Starttls => api::MailTls::Starttls,
            MailTls::Implicit => api::MailTls::Implicit,
            MailTls::None => api::MailTls::None,
        }),
        smtp_user: mail.and_then(|mail| mail.user.clone()),
        mail_from: mail.map(|mail| mail.from.clone()),
        mail_to: mail.map(|mail| mail.to.clone()).unwrap_or_default(),
        queued: n_queued,
        failure: failure.map(|failure| failure.reason),
    }
}

fn to_severity(severity: Severity) -> api::Severity {
    match severity {
        Severity::Warning => api::Severity::Warning,
        Severity::Error => api::Severity::Error,
    }
}

pub(crate) async fn create(_: Arc<Call>, new: api::NewReceiver) -> Opcodes {
    let api::ReceiverPatch { url, signing_key, smtp_server, mail_from, .. } = &new.settings;
    let required: &[_] = match new.kind {
        api::ReceiverKind::Mail => &[("smtp_server", smtp_server), ("mail_from", mail_from)],
        api::ReceiverKind::Webhook => &[("url", url), ("signing_key", signing_key)],
        api::ReceiverKind::Heartbeat => &[("url", url)],
    };
    if let Some((field, _)) = required.iter().find(|(_, value)| value.is_none()) {
        return Err(ApiError::invalid(
            &format!("/settings/{field}"),
            "this kind of receiver needs it",
        ));
    }
    let kind = match new.kind {
        api::ReceiverKind::Mail => ReceiverKind::Mail,
        api::ReceiverKind::Webhook => ReceiverKind::Webhook,
        api::ReceiverKind::Heartbeat => ReceiverKind::Heartbeat,
    };
    one(NotificationSet { kind: Some(kind), ..to_opcode(parse("/name", &new.name)?, new.settings) })
}

pub(crate) async fn update(call: Arc<Call>, patch: api::ReceiverPatch) -> Opcodes {
    one(to_opcode(call.parameter("receiver_name")?, patch))
}

fn to_opcode(name: ReceiverName, patch: api::ReceiverPatch) -> NotificationSet {
    NotificationSet {
        name,
        kind: None,
        secrets: secrets([
            (URL, patch.url),
            (SIGNING_KEY, patch.signing_key),
            (PASSWORD, patch.smtp_password),
        ]),
        severity: patch.severity.map(|severity| match severity {
            api::Severity::Warning => Severity::Warning,
            api::Severity::Error => Severity::Error,
        }),
        tags: patch.tags,
        ca_certificates: patch.ca_certificates,
        smtp_server: patch.smtp_server,
        smtp_port: patch.smtp_port.map(u32::from),
        smtp_tls: patch.smtp_tls.map(|tls| match tls {
            api::MailTls::Starttls => MailTls::Starttls,
            api::MailTls::Implicit => MailTls::Implicit,
            api::MailTls::None => MailTls::None,
        }),
        smtp_user: patch.smtp_user,
        mail_from: patch.mail_from,
        mail_to: patch.mail_to,
    }
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(NotificationRemove { name: call.parameter("receiver_name")? })
}

pub(crate) async fn test(call: Call) -> ApiResult<()> {
    let name = call.parameter("receiver_name")?;
    run_at_once(&call, Value::Null, call.client.test_receiver(name)).await
}

pub(crate) async fn silence(_: Arc<Call>, new: api::NewSilence) -> Opcodes {
    if new.duration_s > SILENCE_MAX_S {
        return Err(ApiError::invalid("/duration_s", "it must be at most 366 days"));
    }
    one(NotificationSilence {
        duration: Seconds(Millis(u64::from(new.duration_s) * 1_000)),
        node: parse_optional("/node", new.node)?,
        instance: parse_optional("/instance", new.instance)?,
        code: parse_optional("/code", new.code)?,
    })
}
