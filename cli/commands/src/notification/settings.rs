//! The options that `gantry notification add` and `modify` share.
//!
//! Secrets come from files, so that they appear in no process list, shell history or command log.

use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use gantry_framework::error::CommandError;
use gantry_model::names::ReceiverName;
use gantry_model::notifications::{
    CA_CERTIFICATES_BYTES_MAX, MailTls, PASSWORD, ReceiverKind, SIGNING_KEY, Severity, URL,
};
use gantry_model::opcodes::NotificationSet;
use serde::de::DeserializeOwned;

use crate::repository::{read_secret, read_short_file};

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub(super) struct Settings {
    /// Lowest severity that is sent; a new receiver has warning
    #[arg(long, value_parser = keyword::<Severity>(&["warning", "error"]))]
    severity: Option<Severity>,
    /// Send only problems of objects with one of these tags; '' means all
    ///
    /// The outage of a node also has the tags of its instances.
    #[arg(long, value_name = "TAG,...")]
    tags: Option<String>,
    /// File with the URL of a webhook or a heartbeat
    #[arg(long, value_name = "FILE")]
    url_file: Option<PathBuf>,
    /// File with the key that signs a webhook; `openssl rand -base64 32` makes one
    #[arg(long, value_name = "FILE")]
    signing_key_file: Option<PathBuf>,
    /// Host name or IP address of the mail server
    #[arg(long, value_name = "HOST")]
    smtp_server: Option<String>,
    /// Port of the mail server; by default 587 for starttls, 465 for implicit and 25 for none
    #[arg(long, value_name = "PORT")]
    smtp_port: Option<u16>,
    /// Encryption of the connection to the mail server; a new receiver has starttls
    #[arg(long, value_name = "MODE")]
    #[arg(value_parser = keyword::<MailTls>(&["starttls", "implicit", "none"]))]
    smtp_tls: Option<MailTls>,
    /// User who logs in to the mail server; '' means no login
    #[arg(long, value_name = "USER")]
    smtp_user: Option<String>,
    /// File with the password of that user
    #[arg(long, value_name = "FILE")]
    smtp_password_file: Option<PathBuf>,
    /// Address of the sender
    #[arg(long, value_name = "ADDRESS")]
    mail_from: Option<String>,
    /// Addresses of the recipients
    #[arg(long, value_name = "ADDRESS,...")]
    mail_to: Option<String>,
    /// PEM file with the CAs of the server, which the cluster stores; '' means the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
}

/// Parses one of `words`, which are those of the opcode's field.
pub(super) fn keyword<T>(words: &'static [&'static str]) -> impl TypedValueParser<Value = T>
where
    T: DeserializeOwned + Clone + Send + Sync + 'static,
{
    let words = PossibleValuesParser::new(words.iter().copied());
    words.try_map(|word| serde_json::from_value::<T>(word.into()))
}

fn split_list(text: &str) -> Vec<String> {
    text.split_terminator(',').map(|item| item.trim().to_owned()).collect()
}

fn read_ca_file(path: &str) -> Result<String, CommandError> {
    if path.is_empty() {
        return Ok(String::new());
    }
    let text = read_short_file("--ca-file", path.as_ref(), CA_CERTIFICATES_BYTES_MAX as u64)?;
    if text.is_empty() {
        return Err(CommandError::argument(format!("--ca-file: {path} is empty")));
    }
    Ok(text)
}

impl Settings {
    pub(super) fn into_opcode(
        self,
        name: ReceiverName,
        kind: Option<ReceiverKind>,
    ) -> Result<NotificationSet, CommandError> {
        let mut secrets = Vec::new();
        for (secret, option, path) in [
            (URL, "--url-file", self.url_file),
            (SIGNING_KEY, "--signing-key-file", self.signing_key_file),
            (PASSWORD, "--smtp-password-file", self.smtp_password_file),
        ] {
            if let Some(path) = path {
                secrets.push((secret.to_owned(), read_secret(option, &path)?));
            }
        }
        Ok(NotificationSet {
            name,
            kind,
            secrets: secrets.into_iter().collect(),
            severity: self.severity,
            tags: self.tags.as_deref().map(split_list),
            ca_certificates: self.ca_file.as_deref().map(read_ca_file).transpose()?,
            smtp_server: self.smtp_server,
            smtp_port: self.smtp_port.map(u32::from),
            smtp_tls: self.smtp_tls,
            smtp_user: self.smtp_user,
            mail_from: self.mail_from,
            mail_to: self.mail_to.as_deref().map(split_list),
        })
    }
}
