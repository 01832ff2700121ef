//! Parses and writes the `config.ini` of an export. The logical units convert it to a description.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::ids::InstanceUuid;
use crate::names::ProjectName;
use crate::params::PrivateParams;

/// Maximum size of a `config.ini`. With the maximum number of disks and NICs, it has 6 KiB.
pub const CONFIG_BYTES_MAX: usize = 256 * 1024;

/// The keys that a node needs to read an instance from another cluster: the id and address of the
/// source node, the fingerprint of that cluster's CA, and the secret of the offer.
pub const HANDSHAKE_KEYS: [&str; 4] = ["node", "address", "authority", HANDSHAKE_SECRET_KEY];

/// The key of the secret.
pub const HANDSHAKE_SECRET_KEY: &str = "secret";

/// Minimum length of the secret. Anyone who can reach the node can try to guess it.
pub const SECRET_CHARS_MIN: usize = 32;

/// The names of the sections.
pub mod section {
    /// Metadata of the export itself.
    pub const EXPORT: &str = "export";
    /// The instance with its devices.
    pub const INSTANCE: &str = "instance";
    /// Hypervisor parameters that were set explicitly.
    pub const HYPERVISOR: &str = "hypervisor";
    /// The other hypervisor parameters. They are separate because Ganeti rejects unknown ones.
    pub const HYPERVISOR_DEFAULTS: &str = "gantry_hypervisor_defaults";
    /// The identity of the machine and the addresses of its devices. Ganeti ignores it.
    pub const MACHINE: &str = "gantry_machine";
    /// Backend parameters.
    pub const BACKEND: &str = "backend";
    /// The settings of the instance that differ from their defaults. Ganeti ignores them.
    pub const SETTINGS: &str = "gantry_settings";
    /// Public OS parameters. Also the key of the OS in [`EXPORT`].
    pub const OS: &str = "os";
}

/// This key marks an export of raw disks. Its value is the instance's OS, which may be empty.
pub const OS_LABEL_KEY: &str = "os_label";

/// The key in [`section::MACHINE`] with the instance's name before an OVF conversion changed it.
pub const ORIGINAL_NAME_KEY: &str = "original_name";

/// The key in [`section::EXPORT`] with the instance's UUID.
pub const INSTANCE_UUID_KEY: &str = "instance_uuid";

/// The OS name in an export of raw disks. Without an OS name, Ganeti reports success and leaves the
/// disks empty.
pub const RAW_OS: &str = "noop";

const PRIVATE_SECTION: &str = "os_private";

/// Whether trailing whitespace is part of the values in this section.
fn is_verbatim(section: &str) -> bool {
    ["os", PRIVATE_SECTION, section::SETTINGS].contains(&section)
}

/// Keys and their values.
pub type Section = BTreeMap<String, String>;

/// The sections of a `config.ini`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExportConfig {
    /// All sections except `os_private`.
    pub sections: BTreeMap<String, Section>,
    /// The section `os_private`.
    pub private: PrivateParams,
}

/// An export that a node has found.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FoundExport {
    /// The absolute path of the export's directory.
    pub path: String,
    /// Changes when the export is replaced.
    pub stamp: u64,
    /// The length of each readable dump, by name.
    pub dump_bytes: BTreeMap<String, u64>,
    /// The private parameters whose values cannot reach the node. The master sets this before it
    /// seals them.
    #[serde(skip)]
    pub harmless_private: Vec<String>,
    pub config: ExportConfig,
}

/// A line of a `config.ini` that cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} must be [SECTION], or KEY = VALUE in one")]
pub struct ConfigSyntaxError {
    /// The number of the line, counted from 1.
    pub line: usize,
}

impl ExportConfig {
    /// Tells instances apart that have had the same name. Ganeti's exports do not have it.
    #[must_use]
    pub fn instance_uuid(&self) -> Option<InstanceUuid> {
        self.get(section::EXPORT, INSTANCE_UUID_KEY)?.parse().ok()
    }

    /// The project that the instance was in.
    #[must_use]
    pub fn project(&self) -> Option<ProjectName> {
        self.get(section::SETTINGS, "project")?.parse().ok()
    }

    /// Parses the output of Python's `configparser`. No INI library is used, because they alter
    /// some values, such as scripts with comments or passwords that end with a space.
    ///
    /// # Errors
    /// [`ConfigSyntaxError`] if a line is neither a section header nor a key within a section.
    pub fn parse(text: &str) -> Result<Self, ConfigSyntaxError> {
        let mut sections: BTreeMap<String, Section> = BTreeMap::new();
        let mut section = None;
        let mut last_key = None;
        for (number, line) in (1..).zip(text.split('\n')) {
            let line = if section.is_some_and(is_verbatim) { line } else { line.trim_end() };
            let entries = section.and_then(|name| sections.get_mut(name));
            let unescaped = |value: &str| value.replace("%%", "%");
            let header = line.trim_end().strip_prefix('[');
            let pair = line.split_once('=');
            match (entries, last_key.zip(line.strip_prefix('\t')), pair) {
                (Some(entries), Some((key, continuation)), _) => {
                    let value = entries.entry(String::from(key)).or_default();
                    value.extend(["\n", &unescaped(continuation)]);
                }
                _ if line.trim().is_empty() || line.starts_with(['#', ';']) => {}
                _ if let Some(name) = header.and_then(|rest| rest.strip_suffix(']')) => {
                    sections.entry(name.to_owned()).or_default();
                    section = Some(name);
                    last_key = None;
                }
                (Some(entries), _, Some((key, value))) => {
                    last_key = Some(key.trim());
                    let value = unescaped(value.strip_prefix(' ').unwrap_or(value));
                    entries.insert(key.trim().to_owned(), value);
                }
                _ => return Err(ConfigSyntaxError { line: number }),
            }
        }
        let private = sections.remove(PRIVATE_SECTION).into_iter().flatten().collect();
        Ok(Self { sections, private })
    }

    /// The content of the file, with the private values in plain text.
    #[must_use]
    pub fn to_text(&self) -> String {
        let revealed = |name: &str| Some((name.to_owned(), self.private.reveal(name)?.to_owned()));
        let private: Section = self.private.names().filter_map(revealed).collect();
        let sections = self.sections.iter().map(|(name, section)| (name.as_str(), section));
        let mut text = String::new();
        for (name, section) in sections.chain([(PRIVATE_SECTION, &private)]) {
            let _infallible = writeln!(text, "[{name}]");
            for (key, value) in section {
                let value = value.replace('%', "%%").replace('\n', "\n\t");
                let _infallible = writeln!(text, "{key} = {value}");
            }
            text.push('\n');
        }
        text
    }

    /// Returns a value; `None` if it is missing, empty or Python's `None`.
    #[must_use]
    pub fn get(&self, section: &str, key: &str) -> Option<&str> {
        let value = self.sections.get(section)?.get(key)?.as_str();
        Some(value).filter(|value| !value.is_empty() && !value.eq_ignore_ascii_case("none"))
    }

    /// The keys and values of a section; empty if the section is missing.
    pub fn section(&self, name: &str) -> impl Iterator<Item = (&String, &String)> {
        self.sections.get(name).into_iter().flatten()
    }

    /// The `*_dump` keys with their file names.
    pub fn dumps(&self) -> impl Iterator<Item = (&String, &String)> {
        let dumps = self.section("instance").filter(|(key, _)| key.ends_with("_dump"));
        dumps.take(crate::config::DISKS_MAX as usize)
    }

    /// Sets a value, and creates its section if necessary.
    pub fn set(&mut self, section: &str, key: impl Into<String>, value: impl ToString) {
        self.sections.entry(section.to_owned()).or_default().insert(key.into(), value.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: X204
    #[test]
    fn values_survive_a_round_trip() {
        let lines = [" blanks ", "a\n# b\n\n\tc\n"];
        for value in lines.into_iter().chain([
            "",
            "a=b:c",
            "50%",
            "%%",
            "x ; y # z",
            "two\n[lines]",
            "two\nk = v",
            "\"q\"",
        ]) {
            let mut config = ExportConfig::default();
            config.set("os", "Key", value);
            config.private = [("word".to_owned(), value.to_owned())].into_iter().collect();
            assert!(ExportConfig::parse(&config.to_text()) == Ok(config), "{value:?}");
        }
    }
}

#[cfg(test)]
mod fuzz {
    #[test]
    fn any_text_is_read_or_refused() {
        const PIECES: [&str; 10] = ["[", "]", "\n", "\t", " ", "=", ":", "#", "%", "ä"];
        bolero::check!().for_each(|bytes: &[u8]| {
            let text: String = bytes.iter().map(|byte| PIECES[usize::from(*byte) % 10]).collect();
            let _either = super::ExportConfig::parse(&text);
        });
    }
}
