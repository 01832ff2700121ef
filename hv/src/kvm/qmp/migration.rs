//! QMP commands for live migration.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::command::commands;

commands! {
    "migrate": Migrate<'_>;
    "migrate_cancel": MigrateCancel;
    "migrate-continue": MigrateContinue;
    "migrate-pause": MigratePause;
    "migrate-recover": MigrateRecover<'_>;
    "migrate-set-capabilities": MigrateSetCapabilities;
    "migrate-set-parameters": MigrateSetParameters;
    "migrate-start-postcopy": MigrateStartPostcopy;
    "query-migrate": QueryMigrate => MigrationInfo;
}

#[derive(Serialize)]
pub(crate) struct Migrate<'a> {
    pub(crate) uri: &'a str,
    /// Continues a post-copy migration that has lost its connection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) resume: bool,
}

#[derive(Serialize)]
pub(crate) struct MigrateCancel;

#[derive(Serialize)]
pub(crate) struct MigrateContinue {
    pub(crate) state: MigrationStatus,
}

#[derive(Serialize)]
pub(crate) struct MigratePause;

#[derive(Serialize)]
pub(crate) struct MigrateRecover<'a> {
    pub(crate) uri: &'a str,
}

#[derive(Serialize)]
pub(crate) struct MigrateSetCapabilities {
    pub(crate) capabilities: Vec<CapabilityStatus>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct MigrateSetParameters {
    /// In milliseconds.
    pub(crate) downtime_limit: u64,
    /// In bytes per second.
    pub(crate) max_bandwidth: u64,
    /// In bytes per second. Pages that the guest waits for are sent regardless.
    pub(crate) max_postcopy_bandwidth: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) multifd_channels: Option<u8>,
}

#[derive(Serialize)]
pub(crate) struct MigrateStartPostcopy;

#[derive(Serialize)]
pub(crate) struct QueryMigrate;

#[derive(Serialize)]
pub(crate) struct CapabilityStatus {
    pub(crate) capability: Capability,
    pub(crate) state: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Capability {
    AutoConverge,
    Events,
    LateBlockActivate,
    Multifd,
    PauseBeforeSwitchover,
    PostcopyRam,
    ReturnPath,
    Xbzrle,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct MigrationInfo {
    #[serde(default)]
    pub(crate) status: MigrationStatus,
    pub(crate) error_desc: Option<String>,
    /// For how many milliseconds the source of a completed migration has paused the guest.
    #[serde(default)]
    pub(crate) downtime: u64,
    /// For how many milliseconds the guest would be paused if the migration ended now.
    #[serde(default)]
    pub(crate) expected_downtime: u64,
    #[serde(default)]
    pub(crate) cpu_throttle_percentage: u64,
    /// Present only on the source, once it has begun to send.
    #[serde(default)]
    pub(crate) ram: MigrationStats,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct MigrationStats {
    /// In bytes.
    pub(crate) transferred: u64,
    /// In bytes.
    pub(crate) remaining: u64,
    /// In bytes.
    pub(crate) total: u64,
    /// The number of passes over the memory.
    pub(crate) dirty_sync_count: u64,
    /// Pages per second.
    #[serde(default)]
    pub(crate) dirty_pages_rate: u64,
    /// In bytes.
    #[serde(default)]
    pub(crate) page_size: u64,
    /// The rate of the transfer, in Mbit/s.
    #[serde(default)]
    pub(crate) mbps: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum MigrationStatus {
    #[default]
    None,
    Active,
    PreSwitchover,
    PostcopyActive,
    PostcopyPaused,
    Completed,
    Cancelled,
    Failed,
    /// One of the intermediate states, which differ between versions.
    #[serde(untagged)]
    Other(String),
}

impl fmt::Display for MigrationStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl MigrationStatus {
    /// Whether the migration has switched to post-copy, and has not ended.
    pub(crate) fn is_post_copy(&self) -> bool {
        match self {
            Self::PostcopyActive | Self::PostcopyPaused => true,
            Self::Other(name) => name.starts_with("postcopy-"),
            _ => false,
        }
    }

    /// Whether no migration is under way.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self, Self::None | Self::Completed | Self::Cancelled | Self::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(reply: &str) -> MigrationStatus {
        serde_json::from_str::<MigrationInfo>(reply).expect("valid").status
    }

    #[test]
    fn a_guest_that_has_never_migrated_is_idle() {
        assert!(status("{}").is_idle());
    }

    #[test]
    fn a_post_copy_state_of_a_newer_qemu_is_recognised() {
        let status = status(r#"{"status": "postcopy-device"}"#);
        assert!(status.is_post_copy() && !status.is_idle());
        assert_eq!(status.to_string(), "postcopy-device");
    }
}
