//! What LVM's reports say.
//!
//! In them every value is a string, and an empty one means nothing. Other versions have more keys;
//! those are ignored.

use serde::{Deserialize, Deserializer, de};

/// A report, with the rows that were asked for.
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
    /// Its volume group; empty if it is in none.
    pub(crate) vg_name: String,
    #[serde(deserialize_with = "number")]
    pub(crate) pv_size: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) pv_free: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) pv_used: u64,
    /// Whether new volumes may be on it.
    #[serde(deserialize_with = "flag")]
    pub(crate) pv_allocatable: bool,
    /// Whether its group lacks it.
    #[serde(deserialize_with = "flag")]
    pub(crate) pv_missing: bool,
}

/// A volume, with the fields that were asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct LogicalVolume {
    pub(crate) vg_name: String,
    pub(crate) lv_name: String,
    /// The volume that it is a snapshot of; empty if it is none.
    pub(crate) origin: String,
    /// `partial` if a device is missing that has data of it.
    pub(crate) lv_health_status: String,
    /// Ten letters, of which the first is its kind.
    pub(crate) lv_attr: String,
    /// The thin pool that it is in; empty if it is no thin volume.
    pub(crate) pool_lv: String,
    /// Of an active thin pool: `error` or `queue`.
    pub(crate) lv_when_full: String,
    /// Of a thin pool: whether it clears new blocks.
    #[serde(deserialize_with = "flag")]
    pub(crate) zero: bool,
    /// Of an active thin pool, rounded down.
    #[serde(deserialize_with = "percent")]
    pub(crate) data_percent: u8,
    #[serde(deserialize_with = "percent")]
    pub(crate) metadata_percent: u8,
    /// Of one segment: where it begins on each of its devices.
    #[serde(deserialize_with = "list")]
    pub(crate) devices: Vec<String>,
    #[serde(deserialize_with = "number")]
    pub(crate) lv_size: u64,
    /// Of a thin volume: its number in its pool.
    #[serde(deserialize_with = "number")]
    pub(crate) thin_id: u64,
    /// Whether its device exists.
    #[serde(deserialize_with = "flag")]
    pub(crate) lv_active: bool,
    /// Whether something has its device open.
    #[serde(deserialize_with = "flag")]
    pub(crate) lv_device_open: bool,
    #[serde(deserialize_with = "list")]
    pub(crate) lv_tags: Vec<String>,
    /// Of its group: sizes are multiples of it.
    #[serde(deserialize_with = "number")]
    pub(crate) vg_extent_size: u64,
}

impl LogicalVolume {
    pub(crate) fn is_thin_pool(&self) -> bool {
        self.lv_attr.starts_with('t')
    }

    /// Whether it stores other volumes, which LVM removes with it: a thin or VDO pool.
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
/// With a row for each segment.
pub(crate) const SEGMENT_FIELDS: &str = "vg_name,lv_name,lv_size,lv_health_status,devices,pool_lv";

/// Reads a report in JSON.
pub(crate) fn read(json: &[u8]) -> Result<Report, serde_json::Error> {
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

fn percent<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
    match String::deserialize(from)?.split('.').next() {
        None | Some("") => Ok(0),
        Some(whole) => whole.parse().map_err(de::Error::custom),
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
