//! LVM device filters that prevent LVM from scanning the disks of guests.
//!
//! Otherwise a guest could make every LVM command fail by creating a volume group with the same
//! name as the node's. A filter on the command line replaces the operator's filter, which multipath
//! setups need, so Gantry prepends its rule to the operator's rules.

use gantry_model::query::Pattern;

/// Rejects the devices that only guests write to: DRBD, RBD, NBD and ZFS volumes.
pub(super) const REJECT_GUESTS_RULE: &str = "r|^/dev/(drbd|rbd|nbd|zd)|";

/// The node's own settings, as `lvmconfig --typeconfig full devices` prints them.
#[derive(Debug, Default)]
pub(crate) struct DeviceSettings {
    filter: Vec<String>,
    global_filter: Vec<String>,
    /// If set, LVM scans only the devices in its devices file and ignores filters.
    uses_devices_file: bool,
}

impl DeviceSettings {
    pub(super) fn parse(text: &str, has_devices_file: bool) -> Self {
        let value =
            |key| text.lines().find_map(|line| line.trim().strip_prefix(key)).unwrap_or_default();
        let rules = |key| {
            let mut rules: Vec<String> =
                value(key).split('"').skip(1).step_by(2).map(str::to_owned).collect();
            // Accept-all is the default anyway, and would accept an alias of a rejected device.
            rules.pop_if(|last| last.starts_with('a') && extract_pattern(last) == ".*");
            rules
        };
        Self {
            filter: rules("filter="),
            global_filter: rules("global_filter="),
            uses_devices_file: has_devices_file && value("use_devicesfile=") == "1",
        }
    }

    /// Returns the value for `--config` that adds the guest filter to these settings.
    pub(super) fn config_with_guest_filter(&self) -> String {
        if self.uses_devices_file {
            return String::new();
        }
        let list =
            |rules: &[String]| [&[REJECT_GUESTS_RULE.to_owned()], rules].concat().join("\",\"");
        format!(
            "devices/scan_lvs=0 devices/filter=[\"{}\"] devices/global_filter=[\"{}\"]",
            list(&self.filter),
            list(&self.global_filter)
        )
    }

    /// Whether LVM scans `device` when udev or the administrator runs it.
    pub(super) fn scans(&self, device: &str) -> bool {
        let matches = |rule: &&String| {
            Pattern::new(extract_pattern(rule)).is_ok_and(|pattern| pattern.is_match(device))
        };
        !self.uses_devices_file
            && self.global_filter.iter().find(matches).is_none_or(|rule| rule.starts_with('a'))
    }
}

/// Extracts the regular expression of a rule, which is `a` or `r` followed by a delimited pattern.
fn extract_pattern(rule: &str) -> &str {
    rule.get(2..rule.len().saturating_sub(1)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_filter_stays_in_effect() {
        let text = "devices {\n\tfilter=[\"a|.*|\"]\n\tglobal_filter=[\"a|mpath|\",\"r|.*|\"]\n}";
        let config = DeviceSettings::parse(text, false).config_with_guest_filter();
        assert!(config.contains(&format!("/filter=[\"{REJECT_GUESTS_RULE}\"]")), "{config}");
        assert!(
            config.ends_with(&format!("[\"{REJECT_GUESTS_RULE}\",\"a|mpath|\",\"r|.*|\"]")),
            "{config}"
        );
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        for (rules, is_scanned) in [
            (r#"["a|.*|"]"#, true),
            (r#""r|/dev/drbd.*|""#, false),
            (r#"["a|^/dev/sd|","r/.*/"]"#, false),
            (r#"["a|^/dev/|","r|drbd|"]"#, true),
        ] {
            let settings = DeviceSettings::parse(&format!("global_filter={rules}"), false);
            assert_eq!(settings.scans("/dev/drbd0"), is_scanned, "{rules}");
        }
    }
}
