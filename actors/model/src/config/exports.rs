//! The `config.ini` of an export (X204), as text and as sections. What its keys mean is decided by
//! the logical units.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::params::PrivateParams;

/// Largest `config.ini`. That of an instance with the most disks and interfaces has 6 KiB.
pub const CONFIG_BYTES_MAX: usize = 256 * 1024;

/// What a node needs to read an instance of another cluster (X206): the id and the address of its
/// node, the fingerprint of that cluster's authority, and the secret of the offer.
pub const HANDSHAKE: [&str; 4] = ["node", "address", "authority", SECRET];

/// The key of the secret.
pub const SECRET: &str = "secret";

/// Shortest secret. Anybody who reaches the node can guess.
pub const SECRET_CHARS_MIN: usize = 32;

/// The names of the sections.
pub mod section {
    /// About the export itself.
    pub const EXPORT: &str = "export";
    /// The instance with its devices.
    pub const INSTANCE: &str = "instance";
    /// Hypervisor parameters that somebody has set.
    pub const HYPERVISOR: &str = "hypervisor";
    /// The others, which Ganeti would refuse if it did not know them.
    pub const UNCHANGED: &str = "gantry_hypervisor_defaults";
    /// Backend parameters.
    pub const BACKEND: &str = "backend";
    /// Public OS parameters. Also the key of the OS in [`EXPORT`].
    pub const OS: &str = "os";
}

/// This key marks an export of whole disks, and has the OS of its instance, which may be empty.
pub const LABEL: &str = "os_label";

/// The `os` of such an export. Without one, Ganeti reports success and leaves the disks empty.
pub const RAW_OS: &str = "noop";

const PRIVATE: &str = "os_private";

/// Whether blanks at the end of a line belong to its value.
fn is_verbatim(section: &str) -> bool {
    ["os", PRIVATE].contains(&section)
}

/// Keys and their values.
pub type Section = BTreeMap<String, String>;

/// The description of an exported instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExportConfig {
    /// All sections but `os_private`.
    pub sections: BTreeMap<String, Section>,
    /// The section `os_private`.
    pub private: PrivateParams,
}

/// An export that a node has found.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FoundExport {
    /// Its directory, absolute.
    pub path: String,
    /// Changes when the export is replaced.
    pub stamp: u64,
    /// The length of each dump that can be read, by its name.
    pub dump_bytes: BTreeMap<String, u64>,
    /// Whether a master has written `config`. The master sets this, whatever a node says.
    #[serde(skip)]
    pub is_signed: bool,
    /// The private parameters whose values cannot reach the node. The master sets this before it
    /// seals them.
    #[serde(skip)]
    pub harmless_private: Vec<String>,
    pub config: ExportConfig,
}

/// A line of a `config.ini` cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} must be [SECTION], or KEY = VALUE in one")]
pub struct ConfigSyntaxError {
    /// The number of the line, counted from 1.
    pub line: usize,
}

impl ExportConfig {
    /// Reads what Python's `configparser` writes. Libraries for INI files change some values, such
    /// as scripts with comments or passwords that end with a blank, so none is used.
    ///
    /// # Errors
    /// When a line is neither the header of a section nor a key in one.
    pub fn parse(text: &str) -> Result<Self, ConfigSyntaxError> {
        let mut sections: BTreeMap<String, Section> = BTreeMap::new();
        let mut section = None;
        let mut last = None;
        for (number, line) in (1..).zip(text.split('\n')) {
            let line = if section.is_some_and(is_verbatim) { line } else { line.trim_end() };
            let own = section.and_then(|name| sections.get_mut(name));
            let unescaped = |value: &str| value.replace("%%", "%");
            let header = line.trim_end().strip_prefix('[');
            let pair = line.split_once('=');
            match (own, last.zip(line.strip_prefix('\t')), pair) {
                (Some(own), Some((key, more)), _) => {
                    let value = own.entry(String::from(key)).or_default();
                    value.extend(["\n", &unescaped(more)]);
                }
                _ if line.trim().is_empty() || line.starts_with(['#', ';']) => {}
                _ if let Some(name) = header.and_then(|it| it.strip_suffix(']')) => {
                    sections.entry(name.to_owned()).or_default();
                    section = Some(name);
                    last = None;
                }
                (Some(own), _, Some((key, value))) => {
                    last = Some(key.trim());
                    let value = unescaped(value.strip_prefix(' ').unwrap_or(value));
                    own.insert(key.trim().to_owned(), value);
                }
                _ => return Err(ConfigSyntaxError { line: number }),
            }
        }
        let private = sections.remove(PRIVATE).into_iter().flatten().collect();
        Ok(Self { sections, private })
    }

    /// The content of the file, with the private values in plain text.
    #[must_use]
    pub fn to_text(&self) -> String {
        let revealed = |name: &str| Some((name.to_owned(), self.private.reveal(name)?.to_owned()));
        let private: Section = self.private.names().filter_map(revealed).collect();
        let sections = self.sections.iter().map(|(name, section)| (name.as_str(), section));
        let mut text = String::new();
        for (name, section) in sections.chain([(PRIVATE, &private)]) {
            let _infallible = writeln!(text, "[{name}]");
            for (key, value) in section {
                let value = value.replace('%', "%%").replace('\n', "\n\t");
                let _infallible = writeln!(text, "{key} = {value}");
            }
            text.push('\n');
        }
        text
    }

    /// A value; `None` if it is missing or empty, or is Python's `None`.
    #[must_use]
    pub fn get(&self, section: &str, key: &str) -> Option<&str> {
        let value = self.sections.get(section)?.get(key)?.as_str();
        Some(value).filter(|it| !it.is_empty() && !it.eq_ignore_ascii_case("none"))
    }

    /// The keys and values of a section; none if it is missing.
    pub fn section(&self, name: &str) -> impl Iterator<Item = (&String, &String)> {
        self.sections.get(name).into_iter().flatten()
    }

    /// The keys that name dumps, with these names.
    pub fn dumps(&self) -> impl Iterator<Item = (&String, &String)> {
        let all = self.section("instance").filter(|(key, _)| key.ends_with("_dump"));
        all.take(crate::config::DISKS_MAX as usize)
    }

    /// Adds a value, and its section.
    pub fn set(&mut self, section: &str, key: impl Into<String>, value: impl ToString) {
        self.sections.entry(section.to_owned()).or_default().insert(key.into(), value.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: X204
    #[test]
    fn values_survive_the_file() {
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
            let text: String = bytes.iter().map(|it| PIECES[usize::from(*it) % 10]).collect();
            let _either = super::ExportConfig::parse(&text);
        });
    }
}
