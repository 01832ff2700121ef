//! Composes mails and hands them to an SMTP server.

use std::time::{Duration, UNIX_EPOCH};

use gantry_master::Delivery;
use gantry_model::names::ClusterName;
use gantry_model::notifications::{MailSettings, MailTls, Notice, NoticeKind, PASSWORD, Receiver};
use lettre::message::SinglePart;
use lettre::message::header::{HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};

use super::{SendError, secret};

pub(super) async fn send(
    delivery: &Delivery,
    mail: &MailSettings,
    notice: &Notice,
) -> Result<(), SendError> {
    let receiver = &delivery.receiver;
    let tls = match mail.tls {
        MailTls::Starttls => Tls::Required(load_tls_parameters(receiver, mail).await?),
        MailTls::Implicit => Tls::Wrapper(load_tls_parameters(receiver, mail).await?),
        MailTls::None => Tls::None,
    };
    let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(&mail.server)
        .port(mail.effective_port())
        .hello_name(ClientId::Domain(delivery.cluster.to_string()))
        .tls(tls);
    if let Some(user) = &mail.user {
        let password = secret(receiver, PASSWORD)?.to_owned();
        transport = transport.credentials(Credentials::new(user.clone(), password));
    }
    let message = compose(&delivery.cluster, mail, notice)?;
    transport.build::<Tokio1Executor>().send(message).await.map(drop).map_err(SendError::Smtp)
}

async fn load_tls_parameters(
    receiver: &Receiver,
    mail: &MailSettings,
) -> Result<TlsParameters, SendError> {
    let mut builder = TlsParameters::builder(mail.server.clone());
    if let Some(pem) = &receiver.ca_certificates {
        let certificates = Certificate::from_pem(pem.as_bytes()).map_err(SendError::Smtp)?;
        builder =
            builder.certificate_store(CertificateStore::None).add_root_certificate(certificates);
    }
    // This reads the system's CAs.
    tokio::task::spawn_blocking(|| builder.build_rustls()).await?.map_err(SendError::Smtp)
}

fn compose(
    cluster: &ClusterName,
    mail: &MailSettings,
    notice: &Notice,
) -> Result<Message, SendError> {
    let incident = &notice.incident;
    let message_id = |kind| format!("<{}@{cluster}>", notice.id_of(kind));
    // Without this header, vacation programs would answer.
    let auto_submitted = HeaderName::new_from_ascii_str("Auto-Submitted");
    let mut message = Message::builder()
        .from(mail.from.parse::<Address>()?.into())
        .subject(notice.headline(cluster))
        .date(UNIX_EPOCH + Duration::from_secs(notice.at.seconds()))
        .message_id(Some(message_id(notice.kind)))
        .raw_header(HeaderValue::new(auto_submitted, "auto-generated".to_owned()));
    for address in &mail.to {
        message = message.to(address.parse::<Address>()?.into());
    }
    let text = if notice.kind == NoticeKind::Resolved {
        let alarm = message_id(incident.severity.into());
        message = message.in_reply_to(alarm.clone()).references(alarm);
        format!("This problem ended at {}.", notice.at.to_utc_text())
    } else {
        incident.details.join("\n")
    };
    let body = format!(
        "{}\n\n{text}\n\nCluster:  {cluster}\nCode:     {}\nSince:    {}\nIncident: {}\n",
        incident.summary,
        incident.subject.code.as_str(),
        incident.since.to_utc_text(),
        incident.id,
    );
    Ok(message.singlepart(SinglePart::plain(body))?)
}
