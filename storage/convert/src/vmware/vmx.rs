//! The syntax of a `.vmx` file. Its keys ignore case, so they are all in lower case here.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

use percent_encoding::percent_decode;

use super::VmxError;
use crate::error::ConvertError;
use crate::files;

/// A real file has a few KiB, and more with the user data of cloud-init.
const BYTES_MAX: u64 = 4 << 20;

pub(super) struct Vmx(BTreeMap<String, String>);

/// Reads the start of a file in UTF-8, or else in Latin-1, as which Windows writes most names.
pub(super) fn read_text(dir: &Path, file: &str, bytes_max: u64) -> Result<String, ConvertError> {
    let mut bytes = Vec::new();
    let read = files::open_in(dir, file)?.take(bytes_max).read_to_end(&mut bytes);
    read.map_err(ConvertError::io("read", Path::new(file)))?;
    Ok(String::from_utf8(bytes)
        .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect()))
}

/// VMware writes special bytes as `|` and two hexadecimal digits.
fn unescape(value: &str) -> String {
    let as_url = value.replace('%', "%25").replace('|', "%");
    percent_decode(as_url.as_bytes()).decode_utf8_lossy().into_owned()
}

impl Vmx {
    pub(super) fn open(dir: &Path, file: &str) -> Result<Self, ConvertError> {
        let text = read_text(dir, file, BYTES_MAX)?;
        let mut values = BTreeMap::new();
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim))
        {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let pair = line.split_once('=');
            let (key, value) =
                pair.ok_or_else(|| ConvertError::invalid(file, VmxError::Syntax(number)))?;
            let value = value.trim();
            let value = value
                .strip_prefix('"')
                .map_or(value, |rest| rest.split('"').next().unwrap_or(rest));
            values.insert(key.trim().to_ascii_lowercase(), unescape(value));
        }
        Ok(Self(values))
    }

    /// An empty value counts as none.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn flag(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn number(&self, key: &str) -> Result<Option<u32>, VmxError> {
        let parse = |text: &str| text.parse().map_err(|_| self.invalid(key, "a number"));
        self.get(key).map(parse).transpose()
    }

    pub(super) fn invalid(&self, key: &str, expected: &'static str) -> VmxError {
        let value = self.get(key).unwrap_or_default().to_owned();
        VmxError::Value { key: key.to_owned(), value, expected }
    }

    pub(super) fn has_uefi(&self) -> bool {
        self.get("firmware") == Some("efi")
    }

    /// The names of the devices that the machine has, such as `scsi0:1`.
    pub(super) fn present_devices(&self) -> impl Iterator<Item = &str> {
        self.0.keys().filter(|key| self.flag(key)).filter_map(|key| key.strip_suffix(".present"))
    }
}
