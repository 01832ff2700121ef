//! What LVM's reports say.
//!
//! In them every value is a string, and an empty one means nothing. Other versions have more keys;
//! those are ignored.

use serde::{Deserialize, Deserializer, de};

/// A report, with the rows that were asked for.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    /// Physical volumes.
    pub(super) pv: Vec<PhysicalVolume>,
    /// Logical volumes.
    pub(super) lv: Vec<LogicalVolume>,
}

/// A disk or partition that LVM may use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct PhysicalVolume {
    pub(super) pv_name: String,
    /// Its volume group; empty if it is in none.
    pub(super) vg_name: String,
    #[serde(deserialize_with = "number")]
    pub(super) pv_size: u64,
    #[serde(deserialize_with = "number")]
    pub(super) pv_free: u64,
    #[serde(deserialize_with = "number")]
    pub(super) pv_used: u64,
    /// Whether new volumes may be on it.
    #[serde(deserialize_with = "flag")]
    pub(super) pv_allocatable: bool,
    /// Whether its group lacks it.
    #[serde(deserialize_with = "flag")]
    pub(super) pv_missing: bool,
}

/// A volume, with the fields that were asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct LogicalVolume {
    pub(super) vg_name: String,
    pub(super) lv_name: String,
    /// The volume that it is a snapshot of; empty if it is none.
    pub(super) origin: String,
    /// `partial` if a device is missing that has data of it.
    pub(super) lv_health_status: String,
    /// Of one segment: where it begins on each of its devices.
    #[serde(deserialize_with = "list")]
    pub(super) devices: Vec<String>,
    #[serde(deserialize_with = "number")]
    pub(super) lv_size: u64,
    /// Whether its device exists.
    #[serde(deserialize_with = "flag")]
    pub(super) lv_active: bool,
    /// Whether something has its device open.
    #[serde(deserialize_with = "flag")]
    pub(super) lv_device_open: bool,
    #[serde(deserialize_with = "list")]
    pub(super) lv_tags: Vec<String>,
    /// Of its group: sizes are multiples of it.
    #[serde(deserialize_with = "number")]
    pub(super) vg_extent_size: u64,
}

pub(super) const PHYSICAL_FIELDS: &str =
    "pv_name,vg_name,pv_size,pv_free,pv_used,pv_allocatable,pv_missing";
pub(super) const LOGICAL_FIELDS: &str =
    "lv_size,lv_active,lv_device_open,lv_tags,vg_extent_size,origin";
/// With a row for each segment.
pub(super) const SEGMENT_FIELDS: &str = "vg_name,lv_name,lv_size,lv_health_status,devices";

/// Reads a report in JSON.
pub(super) fn read(json: &[u8]) -> Result<Report, serde_json::Error> {
    #[derive(Deserialize)]
    struct Document {
        report: Vec<Report>,
    }
    let document: Document = serde_json::from_slice(json)?;
    Ok(document.report.into_iter().next().unwrap_or_default())
}

fn number<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    match String::deserialize(from)?.as_str() {
        "" => Ok(0),
        text => text.parse().map_err(de::Error::custom),
    }
}

/// LVM writes a word for yes and nothing for no.
fn flag<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(!["", "unknown"].contains(&String::deserialize(from)?.as_str()))
}

fn list<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let text = String::deserialize(from)?;
    Ok(text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_from_strings_and_new_keys_ignored() {
        let json = br#"{"report": [{"lv": [{"lv_size":"12582912", "lv_active":"active",
            "lv_device_open":"", "lv_tags":"a,originstname+web1", "vg_extent_size":"4194304",
            "new":"x"}]}], "log": []}"#;
        let report = read(json).expect("reads");
        let expected = LogicalVolume {
            lv_size: 12 << 20,
            lv_active: true,
            lv_device_open: false,
            lv_tags: vec!["a".into(), "originstname+web1".into()],
            vg_extent_size: 4 << 20,
            ..LogicalVolume::default()
        };
        assert_eq!((report.lv, report.pv), (vec![expected], vec![]));
    }
}
