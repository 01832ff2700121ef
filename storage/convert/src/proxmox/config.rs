//! The syntax of a guest's configuration, as in qm.conf(5).
//!
//! Readers take the keys that they understand, so whatever remains can be reported as lost.

use std::collections::BTreeMap;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

use super::{ProxmoxError, invalid};

/// The current settings of a guest.
pub(super) struct Config {
    values: BTreeMap<String, String>,
    pub(super) description: String,
    /// The names of the sections that describe snapshots.
    pub(super) snapshots: Vec<String>,
    pub(super) has_pending_changes: bool,
}

pub(super) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn parse_flag(key: &str, text: &str) -> Result<bool, ProxmoxError> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "on" | "yes" | "true" => Ok(true),
        "0" | "off" | "no" | "false" => Ok(false),
        _ => Err(invalid(key, text, "0 or 1")),
    }
}

pub(super) fn parse_number<N: FromStr>(key: &str, text: &str) -> Result<N, ProxmoxError> {
    text.parse().map_err(|_| invalid(key, text, "a number"))
}

impl Config {
    pub(super) fn parse(text: &str) -> Result<Self, ProxmoxError> {
        let mut config = Self {
            values: BTreeMap::new(),
            description: String::new(),
            snapshots: Vec::new(),
            has_pending_changes: false,
        };
        let mut section = None;
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.is_empty()) {
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                section = Some(name);
                if !name.eq_ignore_ascii_case("pending") && !name.starts_with("special:") {
                    config.snapshots.push(name.to_owned());
                }
            } else if let Some(name) = section {
                config.has_pending_changes |= name.eq_ignore_ascii_case("pending");
            } else if let Some(comment) = line.strip_prefix('#') {
                if !comment.starts_with("qmdump#") && !comment.starts_with("vzdump#") {
                    config.description += &(decode(comment) + "\n");
                }
            } else {
                config.add_setting(line).ok_or(ProxmoxError::Syntax(number))?;
            }
        }
        if config.values.is_empty() { Err(ProxmoxError::Empty) } else { Ok(config) }
    }

    fn add_setting(&mut self, line: &str) -> Option<()> {
        let (key, value) = line.split_once(':')?;
        let is_key = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        if key.is_empty() || !key.bytes().all(is_key) {
            return None;
        }
        match (key, value.trim()) {
            (_, "") => {}
            ("description", text) => self.description += &decode(text),
            ("cdrom", value) => drop(self.values.insert("ide2".to_owned(), value.to_owned())),
            (key, value) => drop(self.values.insert(key.to_owned(), value.to_owned())),
        }
        Some(())
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key)
    }

    pub(super) fn take_flag(&mut self, key: &str) -> Result<Option<bool>, ProxmoxError> {
        self.take(key).map(|text| parse_flag(key, &text)).transpose()
    }

    pub(super) fn take_number(&mut self, key: &str) -> Result<Option<u32>, ProxmoxError> {
        self.take(key).map(|text| parse_number(key, &text)).transpose()
    }

    /// `default_name` is the property that the value may give without its name.
    pub(super) fn take_properties(&mut self, key: &str, default_name: &str) -> Option<Properties> {
        self.take(key).map(|text| Properties::parse(key, &text, default_name))
    }

    /// The keys that nobody has taken.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }
}

/// A value such as `local-lvm:vm-100-disk-0,size=32G,ssd=1`.
#[derive(Default)]
pub(super) struct Properties {
    pub(super) key: String,
    values: BTreeMap<String, String>,
}

impl Properties {
    pub(super) fn parse(key: &str, text: &str, default_name: &str) -> Self {
        let pair = |part: &str| {
            let (name, value) = part.split_once('=').unwrap_or((default_name, part));
            (name.trim().to_owned(), value.trim().to_owned())
        };
        let parts = text.split(',').filter(|part| !part.trim().is_empty());
        Self { key: key.to_owned(), values: parts.map(pair).collect() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.values.remove(name)
    }

    pub(super) fn take_flag(&mut self, name: &str) -> Result<Option<bool>, ProxmoxError> {
        self.take(name).map(|text| parse_flag(&self.label(name), &text)).transpose()
    }

    /// How the plan names one of the properties.
    pub(super) fn label(&self, name: &str) -> String {
        format!("{} {name}", self.key)
    }

    /// The names and values of the properties that nobody has taken.
    pub(super) fn rest(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}
