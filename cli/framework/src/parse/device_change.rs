//! Parses disk and NIC changes: `add:…`, `remove`, or `DEVICE:[ACTION],…`.

use gantry_model::config::DiskTemplate;
use gantry_model::ids::DiskUuid;
use gantry_model::opcodes::{
    DeviceAction, DeviceChange, DeviceOptionError, DeviceRef, DiskValues, NicRequest,
};

use super::ParseError;
use super::device_options::option_error;
use super::disk::{parse_disk_mode, parse_disk_name, parse_disk_size};
use super::keyval::{KeyValue, KeyValues, parse_named_key_values};
use super::nic::parse_nic_values;

fn parse_action(word: &str) -> Option<DeviceAction> {
    match word {
        "add" => Some(DeviceAction::Add),
        "modify" => Some(DeviceAction::Modify),
        "remove" => Some(DeviceAction::Remove),
        "attach" => Some(DeviceAction::Attach),
        "detach" => Some(DeviceAction::Detach),
        _ => None,
    }
}

fn parse_change<V>(
    text: &str,
    parse_values: impl FnOnce(KeyValues) -> Result<V, ParseError>,
) -> Result<DeviceChange<V>, ParseError> {
    let (name, mut pairs) = parse_named_key_values(text)?;
    let bare_action =
        |(key, value): &(String, KeyValue)| parse_action(key).filter(|_| *value == KeyValue::True);
    let mut actions: Vec<DeviceAction> = pairs.iter().filter_map(bare_action).collect();
    pairs.retain(|pair| bare_action(pair).is_none());
    actions.extend(parse_action(&name));
    let device =
        if parse_action(&name).is_some() { DeviceRef::LAST } else { DeviceRef::new(&name) };
    let action = match actions.as_slice() {
        [] => DeviceAction::Modify,
        [action] => *action,
        _ => {
            return Err(ParseError::new("change", text, "with only one action, such as add"));
        }
    };
    Ok(DeviceChange { action, device, values: parse_values(pairs)? })
}

/// Parses one `--net` option of `instance modify`.
pub fn parse_nic_change(text: &str) -> Result<DeviceChange<NicRequest>, ParseError> {
    parse_change(text, |pairs| parse_nic_values("interface", pairs))
        .map_err(ParseError::into_prerequisite)
}

/// Parses one `--disk` option of `instance modify`.
pub fn parse_disk_change(text: &str) -> Result<DeviceChange<DiskValues>, ParseError> {
    parse_change(text, parse_disk_values).map_err(ParseError::into_prerequisite)
}

fn parse_disk_values(pairs: KeyValues) -> Result<DiskValues, ParseError> {
    let mut values = DiskValues::default();
    for (key, value) in pairs {
        let KeyValue::Text(value) = value else {
            return Err(ParseError::new("disk", &key, "of the form key=value"));
        };
        match key.as_str() {
            "size" => values.size = Some(parse_disk_size(&value)?),
            "mode" => values.mode = Some(parse_disk_mode(&value)?),
            "name" => values.name = Some(parse_disk_name(&value)?.unwrap_or(value)),

            "spindles" => values.spindles = Some(super::disk::parse_spindles(&value)?),
            "dev_type" => {
                let unknown = || ParseError::new("dev_type", &value, "a disk template");
                values.dev_type = Some(DiskTemplate::from_name(&value).ok_or_else(unknown)?);
            }
            "uuid" => {
                let uuid = value.parse().map_err(|_| ParseError::new("disk", &value, "a UUID"))?;
                values.uuid = Some(DiskUuid(uuid));
            }
            _ => match values.set_option(&key, &value) {
                // Only the master knows whether the disk has a provider.
                Err(DeviceOptionError::UnknownKey) => drop(values.ext_params.insert(key, value)),
                result => {
                    result.map_err(|error| option_error(error, "disk", (&key, &value), &[]))?;
                }
            },
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C202
    #[test]
    fn short_forms_mean_the_last_device_or_a_modification() {
        for (short, long) in [
            ("add:size=1G", "-1:add,size=1024"),
            ("remove", "-1:remove"),
            ("data:mode=ro", "data:modify,mode=ro"),
        ] {
            assert_eq!(
                parse_disk_change(short).expect(short),
                parse_disk_change(long).expect(long)
            );
        }
        assert!(parse_disk_change("add:remove").is_err());
    }
}
