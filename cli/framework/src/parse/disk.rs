//! Parses the disk options of a new instance.
//!
//! The forms are `-s SIZE`, `--disk N:size=…,mode=…,name=…,vg=…` and `--disk N:adopt=…,vg=…`.

use std::collections::BTreeMap;

use gantry_model::config::disks::{ACCESS, PROVIDER};
use gantry_model::config::{DISKS_MAX, DiskMode, DiskTemplate};
use gantry_model::names::{DEVICE_NAME_EXPECTED, is_device_name};
use gantry_model::opcodes::{DeviceOptionError, DiskRequest, RecreatedDisk, RecreatedValues};
use gantry_model::units::MiB;

use super::ParseError;
use super::device_options::option_error;
use super::keyval::{KeyValue, parse_key_values, parse_named_key_values};
use super::size::parse_size;

/// The keys that `--disk` accepts.
#[must_use]
pub fn keys() -> Vec<&'static str> {
    let declared = DiskRequest::OPTIONS.iter().map(|option| option.key);
    ["size", "mode"].into_iter().chain(declared).chain(["adopt", ACCESS, PROVIDER]).collect()
}

/// One `--disk` option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskOption {
    pub index: u32,
    pub request: DiskRequest,
}

/// An invalid combination of disk options.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DisksError {
    /// Both `-s` and `--disk` were given.
    #[error("Please use either the '--disk' or '-s' option")]
    BothForms,
    /// Disks were given for the `diskless` template.
    #[error("Diskless instance but disk information passed")]
    Diskless,
    /// No disks were given for a template that needs them.
    #[error("No disk information specified")]
    NoDisks(DiskTemplate),
    /// This index was given twice.
    #[error("disk {0} is given twice")]
    DuplicateIndex(u32),
    /// This index was skipped.
    #[error("disk {0} is missing: disks are numbered from 0 without gaps")]
    Gap(u32),
}

/// Parses one `--disk` option.
///
/// # Errors
/// If the index, a key or a value is invalid.
pub fn parse_disk(text: &str) -> Result<DiskOption, ParseError> {
    read_disk(text).map_err(ParseError::into_prerequisite)
}

fn read_disk(text: &str) -> Result<DiskOption, ParseError> {
    let (index, pairs) = parse_named_key_values(text)?;
    let index: u32 = match index.parse() {
        Ok(index) if index < DISKS_MAX => index,
        _ => return Err(ParseError::new("disk index", &index, "a number from 0 to 15")),
    };
    let mut size = None;
    let mut request = DiskRequest::default();
    let has_provider = pairs.iter().any(|(key, _)| key == PROVIDER);
    for (key, value) in pairs {
        let KeyValue::Text(value) = value else {
            return Err(ParseError::new(format!("disk {index}"), &key, "of the form key=value"));
        };
        match key.as_str() {
            "size" => size = Some(parse_disk_size(&value)?),
            "mode" => request.mode = parse_disk_mode(&value)?,
            "name" => request.name = parse_disk_name(&value)?,

            "spindles" => request.spindles = Some(parse_spindles(&value)?),
            "adopt" => request.adopt = Some(value),
            _ => match request.set_option(&key, &value) {
                Err(DeviceOptionError::UnknownKey) if has_provider || key == ACCESS => {
                    request.ext_params.insert(key, value);
                }
                Err(error) => {
                    return Err(option_error(
                        error,
                        &format!("disk {index}"),
                        (&key, &value),
                        &keys(),
                    ));
                }
                Ok(()) => {}
            },
        }
    }
    let invalid = |expected| Err(ParseError::new(format!("disk {index}"), text, expected));
    request.size = match (size, &request.adopt) {
        (Some(size), None) => size,
        (None, Some(_)) => MiB(0),
        (None, None) => return invalid("complete: size=SIZE or adopt=VOLUME is missing"),
        (Some(_), Some(_)) => return invalid("without size=: an adopted volume keeps its size"),
    };
    Ok(DiskOption { index, request })
}

/// Parses a `--disk` option of `recreate-disks`: `N` or `N:size=…,mode=…`.
///
/// # Errors
/// If the index or a value is invalid, or a key is not `size`, `mode` or `spindles`.
pub fn parse_recreated_disk(text: &str) -> Result<RecreatedDisk, ParseError> {
    let (index, pairs) = parse_named_key_values(text)?;
    let unknown = |_| ParseError::new("disk index", &index, "a number from 0 to 15");
    let index = index.parse().map_err(unknown)?;
    let mut values = RecreatedValues::default();
    for (key, value) in pairs {
        match (key.as_str(), value) {
            ("size", KeyValue::Text(value)) => values.size = Some(parse_disk_size(&value)?),
            ("mode", KeyValue::Text(value)) => values.mode = Some(parse_disk_mode(&value)?),
            ("spindles", KeyValue::Text(value)) => values.spindles = Some(parse_spindles(&value)?),
            _ => {
                return Err(ParseError::unknown_key(
                    format!("disk {index}"),
                    &key,
                    "size, mode, spindles",
                ));
            }
        }
    }
    Ok(RecreatedDisk::Changed(index, values))
}

/// Parses `provider=NAME,KEY=VALUE,…`.
///
/// # Errors
/// If the list is malformed or a key has no value.
pub fn parse_ext_params(text: &str) -> Result<BTreeMap<String, String>, ParseError> {
    let pair = |(key, value): (String, _)| match value {
        KeyValue::Text(value) => Ok((key, value)),
        _ => Err(ParseError::new("ext-params", &key, "of the form key=value")),
    };
    parse_key_values(text)?.into_iter().map(pair).collect()
}

/// Parses a disk size.
///
/// # Errors
/// If `text` is not a size greater than 0.
pub fn parse_disk_size(text: &str) -> Result<MiB, ParseError> {
    match parse_size(text)? {
        MiB(0) => Err(ParseError::new("disk size", text, "more than 0").into_prerequisite()),
        size => Ok(size),
    }
}

pub(super) fn parse_spindles(text: &str) -> Result<u32, ParseError> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| ParseError::new("spindles", text, "a number from 1 on"))
}

pub(super) fn parse_disk_mode(text: &str) -> Result<DiskMode, ParseError> {
    match text {
        "rw" => Ok(DiskMode::Rw),
        "ro" => Ok(DiskMode::Ro),
        _ => Err(ParseError::new("disk mode", text, "rw or ro")),
    }
}

pub(super) fn parse_disk_name(text: &str) -> Result<Option<String>, ParseError> {
    match text {
        "none" => Ok(None),
        name if is_device_name(name) => Ok(Some(name.to_owned())),
        _ => Err(ParseError::new("disk name", text, DEVICE_NAME_EXPECTED)),
    }
}

/// Combines `-s` and the `--disk` options into a list of disks in index order.
///
/// # Errors
/// A [`DisksError`] if the options contradict each other or the template.
pub fn collect_disks(
    template: DiskTemplate,
    os_size: Option<MiB>,
    disks: &[DiskOption],
) -> Result<Vec<DiskRequest>, DisksError> {
    if os_size.is_some() && !disks.is_empty() {
        return Err(DisksError::BothForms);
    }
    let has_disks = os_size.is_some() || !disks.is_empty();
    if matches!(template, DiskTemplate::Diskless) {
        return if has_disks { Err(DisksError::Diskless) } else { Ok(Vec::new()) };
    }
    if !has_disks {
        return Err(DisksError::NoDisks(template));
    }
    if let Some(size) = os_size {
        return Ok(vec![DiskRequest { size, ..DiskRequest::default() }]);
    }
    let mut by_index = BTreeMap::new();
    for disk in disks {
        if by_index.insert(disk.index, disk.request.clone()).is_some() {
            return Err(DisksError::DuplicateIndex(disk.index));
        }
    }
    match (0..).zip(by_index.keys()).find(|(expected, index)| expected != *index) {
        Some((expected, _)) => Err(DisksError::Gap(expected)),
        None => Ok(by_index.into_values().collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(text: &str) -> DiskOption {
        parse_disk(text).expect("parses")
    }

    // covers: C202 C220
    #[test]
    fn a_disk_has_a_size_a_mode_and_a_name() {
        let parsed = disk("1:size=1.5G,mode=ro,name=logs");
        let request = DiskRequest {
            ext_params: BTreeMap::new(),
            size: MiB(1536),
            mode: DiskMode::Ro,
            name: Some("logs".into()),
            ..DiskRequest::default()
        };
        assert_eq!(parsed, DiskOption { index: 1, request });
    }

    // covers: S78
    #[test]
    fn an_adopted_volume_keeps_its_size() {
        let DiskRequest { size, vg, adopt, .. } = disk("0:adopt=old,vg=vg1").request;
        assert_eq!((size, vg.as_deref(), adopt.as_deref()), (MiB(0), Some("vg1"), Some("old")));
        let error = parse_disk("0:adopt=old,size=1G").expect_err("both").to_string();
        assert!(error.contains("keeps its size"), "{error}");
    }

    #[test]
    fn invalid_disk_options_are_rejected() {
        for bad in [
            "0",
            "0:",
            "size=1G",
            "x:size=1G",
            "16:size=1G",
            "-1:size=1G",
            "0:size=0",
            "0:size=x",
            "0:size=1G,mode=rx",
            "0:size",
            "0:size=1G,name=",
        ] {
            assert!(parse_disk(bad).is_err(), "{bad}");
        }
    }

    // covers: C220
    #[test]
    fn the_short_form_is_one_disk_and_excludes_the_long_one() {
        let requests = collect_disks(DiskTemplate::File, Some(MiB(64)), &[]).expect("one disk");
        assert_eq!(requests.iter().map(|request| request.size).collect::<Vec<_>>(), [MiB(64)]);
        let both = collect_disks(DiskTemplate::File, Some(MiB(64)), &[disk("0:size=1G")]);
        assert_eq!(both, Err(DisksError::BothForms));
    }

    // covers: C220
    #[test]
    fn diskless_forbids_disks_and_others_need_one() {
        let disks = [disk("0:size=1G")];
        let diskless = DiskTemplate::Diskless;
        assert_eq!(collect_disks(diskless, None, &disks), Err(DisksError::Diskless));
        assert_eq!(collect_disks(diskless, Some(MiB(4)), &[]), Err(DisksError::Diskless));
        assert_eq!(collect_disks(diskless, None, &[]), Ok(Vec::new()));
        let none = collect_disks(DiskTemplate::File, None, &[]);
        assert_eq!(none, Err(DisksError::NoDisks(DiskTemplate::File)));
    }

    #[test]
    fn disks_are_put_in_order_without_gaps() {
        let zero = disk("0:size=4");
        let one = disk("1:size=8");
        let two = disk("2:size=12");
        let sizes = |disks: &[DiskOption]| {
            collect_disks(DiskTemplate::File, None, disks)
                .map(|disks| disks.iter().map(|request| request.size.0).collect::<Vec<_>>())
        };
        assert_eq!(sizes(&[two.clone(), zero.clone(), one.clone()]), Ok(vec![4, 8, 12]));
        assert_eq!(sizes(&[zero.clone(), two]), Err(DisksError::Gap(1)));
        assert_eq!(sizes(&[one]), Err(DisksError::Gap(0)));
        assert_eq!(sizes(&[zero.clone(), zero]), Err(DisksError::DuplicateIndex(0)));
    }
}
