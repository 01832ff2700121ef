//! Parses LVM's JSON reports.
//!
//! Every value is a string, and an empty string means that the field does not apply. Unknown keys
//! are ignored, because other LVM versions print more.

use serde::{Deserialize, Deserializer, de};

/// The rows of a `pvs` or `lvs` report.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// Physical volumes.
    pub(crate) pv: Vec<PhysicalVolume>,
    /// Logical volumes.
    pub(crate) lv: Vec<LogicalVolume>,
}

/// A disk or partition that LVM may use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct PhysicalVolume {
    pub(crate) pv_name: String,
    /// Empty if the device is not in a volume group.
    pub(crate) vg_name: String,
    #[serde(deserialize_with = "number")]
    pub(crate) pv_size: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) pv_free: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) pv_used: u64,
    /// Whether new extents may be allocated on the device.
    #[serde(deserialize_with = "flag")]
    pub(crate) pv_allocatable: bool,
    /// Whether the device is missing from its volume group.
    #[serde(deserialize_with = "flag")]
    pub(crate) pv_missing: bool,
    pub(crate) pv_uuid: String,
    /// The owner of the volume group; empty if any machine may use it.
    pub(crate) vg_systemid: String,
    /// The number of volumes in the group.
    #[serde(deserialize_with = "number")]
    pub(crate) lv_count: u64,
}

/// A logical volume. Fields that were not requested have their default values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct LogicalVolume {
    pub(crate) vg_name: String,
    pub(crate) lv_name: String,
    /// The origin of a snapshot. Empty for other volumes.
    pub(crate) origin: String,
    /// `partial` if a device that holds data of this volume is missing.
    pub(crate) lv_health_status: String,
    /// Ten attribute letters. The first is the volume type.
    pub(crate) lv_attr: String,
    /// The pool of a thin volume. Empty for other volumes.
    pub(crate) pool_lv: String,
    /// For an active thin pool: `error` or `queue`.
    pub(crate) lv_when_full: String,
    /// For a thin pool: whether it zeroes newly allocated blocks.
    #[serde(deserialize_with = "flag")]
    pub(crate) zero: bool,
    /// For an active thin pool: its usage, rounded down.
    #[serde(deserialize_with = "percent")]
    pub(crate) data_percent: u8,
    #[serde(deserialize_with = "percent")]
    pub(crate) metadata_percent: u8,
    /// For a segment: each device with the first extent on it, such as `/dev/sdb(0)`.
    #[serde(deserialize_with = "list")]
    pub(crate) devices: Vec<String>,
    #[serde(deserialize_with = "number")]
    pub(crate) lv_size: u64,
    /// For a thin volume: its device id within the pool.
    #[serde(deserialize_with = "number")]
    pub(crate) thin_id: u64,
    /// Whether the volume's device exists.
    #[serde(deserialize_with = "flag")]
    pub(crate) lv_active: bool,
    /// Whether a process has the device open.
    #[serde(deserialize_with = "flag")]
    pub(crate) lv_device_open: bool,
    #[serde(deserialize_with = "list")]
    pub(crate) lv_tags: Vec<String>,
    /// The group's extent size in bytes. Volume sizes are multiples of it.
    #[serde(deserialize_with = "number")]
    pub(crate) vg_extent_size: u64,
}

impl LogicalVolume {
    pub(crate) fn is_thin_pool(&self) -> bool {
        self.lv_attr.starts_with('t')
    }

    /// Whether this is a thin or VDO pool. Removing a pool also removes the volumes in it.
    pub(crate) fn is_pool(&self) -> bool {
        self.lv_attr.starts_with(['t', 'd'])
    }
}

pub(crate) const HEALTH_FIELDS: &str =
    "vg_name,lv_name,lv_size,lv_attr,lv_health_status,pool_lv,data_percent,metadata_percent";
pub(crate) const PHYSICAL_FIELDS: &str =
    "pv_name,vg_name,pv_size,pv_free,pv_used,pv_allocatable,pv_missing";
pub(crate) const LOGICAL_FIELDS: &str = "lv_size,lv_active,lv_device_open,lv_tags,vg_extent_size,\
     origin,lv_health_status,lv_attr,lv_when_full,zero,data_percent,metadata_percent,thin_id";
/// The fields of a segment report. Requesting `devices` makes LVM print one row per segment.
pub(crate) const SEGMENT_FIELDS: &str = "vg_name,lv_name,lv_size,lv_health_status,devices,pool_lv";

/// Parses a JSON report.
pub(crate) fn parse_report(json: &[u8]) -> Result<Report, serde_json::Error> {
    #[derive(Deserialize)]
    struct Document {
        report: Vec<Report>,
    }
    let document: Document = serde_json::from_slice(json)?;
    Ok(document.report.into_iter().next().unwrap_or_default())
}

fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    match String::deserialize(deserializer)?.as_str() {
        "" => Ok(0),
        text => text.parse().map_err(de::Error::custom),
    }
}

fn percent<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    match String::deserialize(deserializer)?.split('.').next() {
        None | Some("") => Ok(0),
        Some(whole) => whole.parse().map_err(de::Error::custom),
    }
}

/// LVM prints a word for true and an empty string for false.
fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Ok(!["", "unknown"].contains(&String::deserialize(deserializer)?.as_str()))
}

fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let text = String::deserialize(deserializer)?;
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
        let report = parse_report(json).expect("reads");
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
