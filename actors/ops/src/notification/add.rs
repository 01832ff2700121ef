//! OP_NOTIFICATION_SET: adds or modifies a receiver.

use std::net::IpAddr;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_link::identity::parse_lifetime;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::notifications::{
    CA_CERTIFICATES_BYTES_MAX, MailSettings, MailTls, NotificationChange, PASSWORD, Receiver,
    ReceiverKind, SIGNING_KEY, Severity, Target, URL, decode_signing_key,
};
use gantry_model::opcodes::{NotificationSet, PARAMETER_DEFAULT};
use gantry_model::params::PrivateParams;
use gantry_model::rpc::facts::Facts;
use gantry_model::tags::{check_tags, sorted_tags};

use crate::{LogicalUnit, wrong_input};

/// The longest URL, user name or password. Many servers refuse longer URLs.
const TEXT_BYTES_MAX: usize = 2048;

/// The most recipients or tags of a receiver. A mail server need not accept more (RFC 5321).
const LIST_ITEMS_MAX: usize = 100;

/// The longest part of a mail address before the @ (RFC 5321).
const LOCAL_PART_BYTES_MAX: usize = 64;

impl LogicalUnit for NotificationSet {
    type Plan = Receiver;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_secret_values(&self.secrets)?;
        for (field, list) in [("tags", &self.tags), ("mail_to", &self.mail_to)] {
            let is_short = list.iter().all(|list| list.len() <= LIST_ITEMS_MAX);
            require(is_short, &format!("{field} must have at most {LIST_ITEMS_MAX} elements"))?;
        }
        check_tags(self.tags.as_deref().unwrap_or_default())
            .map_err(|error| wrong_input(format!("tags: {error}")))?;
        require(
            self.ca_certificates
                .as_deref()
                .is_none_or(|text| text.is_empty() || is_ca_bundle(text)),
            "ca_certificates must be a few PEM certificates, without a private key",
        )?;
        require(
            self.smtp_server.as_deref().is_none_or(is_host),
            "smtp_server must be a host name or an IP address, without a port",
        )?;
        self.smtp_port.map(parse_port).transpose()?;
        require(self.smtp_user.as_deref().is_none_or(is_line), "smtp_user must be one short line")?;
        require(
            self.mail_from.as_deref().is_none_or(is_mail_address),
            "mail_from must be an address such as gantry@example.com",
        )?;
        require(
            self.mail_to.iter().flatten().all(|address| is_mail_address(address)),
            "mail_to must be addresses such as ops@example.com",
        )
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(super::lock())
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Receiver, Fault> {
        let mut receiver = match (self.kind, state.find_receiver(&self.name)) {
            (Some(_), Ok(_)) => {
                let text = format!("receiver {} already exists", self.name);
                return Err(Fault::new(FaultCode::AlreadyExists, text));
            }
            (Some(kind), Err(_)) => new_receiver(self, kind),
            (None, existing) => existing?.clone(),
        };
        check_fields_apply(self, receiver.target.kind())?;
        receiver.severity = self.severity.unwrap_or(receiver.severity);
        receiver.tags = sorted_tags(self.tags.as_ref().unwrap_or(&receiver.tags));
        receiver.ca_certificates = self
            .ca_certificates
            .clone()
            .or(receiver.ca_certificates)
            .filter(|text| !text.is_empty());
        if let Target::Mail(mail) = &mut receiver.target {
            *mail = change_mail(self, mail.clone())?;
        }
        let (description, needed) = needed_secrets(&receiver.target);
        for name in self.secrets.names() {
            require(needed.contains(&name), &format!("{description} has no {name}"))?;
        }
        receiver.secrets = receiver.secrets.merged_with(&self.secrets).keep_only(needed);
        for name in needed {
            require(receiver.secrets.contains(name), &format!("{description} needs a {name}"))?;
        }
        Ok(receiver)
    }

    fn steps(&self, receiver: &Receiver, _done: &[StepRecord]) -> Vec<Step> {
        let change = NotificationChange::SetReceiver(Box::new(receiver.clone()));
        super::store(format!("store receiver {}", self.name), change)
    }
}

fn new_receiver(op: &NotificationSet, kind: ReceiverKind) -> Receiver {
    let target = match kind {
        ReceiverKind::Webhook => Target::Webhook,
        ReceiverKind::Heartbeat => Target::Heartbeat,
        ReceiverKind::Mail => Target::Mail(MailSettings {
            server: String::new(),
            port: None,
            tls: MailTls::Starttls,
            user: None,
            from: String::new(),
            to: Vec::new(),
        }),
    };
    Receiver {
        name: op.name.clone(),
        target,
        severity: Severity::Warning,
        tags: Vec::new(),
        ca_certificates: None,
        secrets: PrivateParams::default(),
    }
}

fn check_fields_apply(op: &NotificationSet, kind: ReceiverKind) -> Result<(), Fault> {
    let mail_fields = [
        ("smtp_server", op.smtp_server.is_some()),
        ("smtp_port", op.smtp_port.is_some()),
        ("smtp_tls", op.smtp_tls.is_some()),
        ("smtp_user", op.smtp_user.is_some()),
        ("mail_from", op.mail_from.is_some()),
        ("mail_to", op.mail_to.is_some()),
    ];
    for (field, is_given) in mail_fields {
        require(kind == ReceiverKind::Mail || !is_given, &format!("{field} is only for mail"))?;
    }
    let has_filter = op.severity.is_some() || op.tags.is_some();
    require(kind != ReceiverKind::Heartbeat || !has_filter, "a heartbeat has no severity or tags")
}

fn change_mail(op: &NotificationSet, old: MailSettings) -> Result<MailSettings, Fault> {
    let mail = MailSettings {
        server: op.smtp_server.clone().unwrap_or(old.server),
        port: op.smtp_port.map(parse_port).transpose()?.or(old.port),
        tls: op.smtp_tls.unwrap_or(old.tls),
        user: op.smtp_user.clone().or(old.user).filter(|user| !user.is_empty()),
        from: op.mail_from.clone().unwrap_or(old.from),
        to: op.mail_to.clone().unwrap_or(old.to),
    };
    require(!mail.server.is_empty(), "mail needs an smtp_server")?;
    require(!mail.from.is_empty(), "mail needs a mail_from")?;
    require(!mail.to.is_empty(), "mail needs a mail_to")?;
    require(
        mail.user.is_none() || mail.tls != MailTls::None,
        "smtp_user needs smtp_tls, because the password would be sent unencrypted",
    )?;
    Ok(mail)
}

/// Returns a description of the target for errors, and the names of its secrets.
fn needed_secrets(target: &Target) -> (&'static str, &'static [&'static str]) {
    match target {
        Target::Mail(mail) if mail.user.is_some() => ("mail with an smtp_user", &[PASSWORD]),
        Target::Mail(_) => ("mail without an smtp_user", &[]),
        Target::Webhook => ("a webhook", &[URL, SIGNING_KEY]),
        Target::Heartbeat => ("a heartbeat", &[URL]),
    }
}

/// The values can only be checked at submission, because they are sealed afterwards.
fn check_secret_values(secrets: &PrivateParams) -> Result<(), Fault> {
    require(
        secrets.names().all(|name| [URL, SIGNING_KEY, PASSWORD].contains(&name)),
        "secrets must be url, signing_key or password",
    )?;
    require(secrets.reveal(URL).is_none_or(is_url), "url must be one http:// or https:// URL")?;
    require(
        secrets.reveal(SIGNING_KEY).is_none_or(|key| decode_signing_key(key).is_some()),
        "signing_key must be 24 to 64 bytes in Base64; `openssl rand -base64 32` makes one",
    )?;
    // That keyword is the one private value that the master does not seal.
    let is_password = |text: &str| is_line(text) && !text.is_empty() && text != PARAMETER_DEFAULT;
    require(
        secrets.reveal(PASSWORD).is_none_or(is_password),
        &format!("password must be one short line other than {PARAMETER_DEFAULT:?}"),
    )
}

fn require(holds: bool, rule: &str) -> Result<(), Fault> {
    if holds { Ok(()) } else { Err(wrong_input(rule)) }
}

fn parse_port(port: u32) -> Result<u16, Fault> {
    let port = u16::try_from(port).ok().filter(|port| *port != 0);
    port.ok_or_else(|| wrong_input("smtp_port must be from 1 to 65535"))
}

fn is_line(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control)
}

fn is_host(text: &str) -> bool {
    NodeName::new(text).is_ok() || text.parse::<IpAddr>().is_ok()
}

fn is_ca_bundle(text: &str) -> bool {
    const BEGIN: &str = "-----BEGIN ";
    let is_certificate = |block: &str| {
        block.starts_with("-----BEGIN CERTIFICATE-----") && parse_lifetime(block).is_some()
    };
    text.len() <= CA_CERTIFICATES_BYTES_MAX
        && text.contains(BEGIN)
        && text.match_indices(BEGIN).all(|(start, _)| is_certificate(&text[start..]))
}

fn is_url(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let has_host = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['/', ':', '?']));
    has_host && is_line(text) && !text.contains(char::is_whitespace)
}

/// Accepts only plain ASCII addresses, which every server takes.
fn is_mail_address(text: &str) -> bool {
    let Some((local, domain)) = text.split_once('@') else { return false };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+-_='".contains(&byte);
    local.len() <= LOCAL_PART_BYTES_MAX
        && local.split('.').all(|word| !word.is_empty() && word.bytes().all(is_allowed))
        && NodeName::new(domain).is_ok()
}
