//! The options for an instance's settings, which `add`, `import`, `restore` and `modify` share.

use gantry_model::config::{InstanceSettings, SettingChanges, SettingError};

const HEADING: &str = "Settings";

/// Returns a parser that accepts what the master accepts for this setting.
fn parser(
    name: &'static str,
) -> impl Fn(&str) -> Result<String, SettingError> + Clone + Send + Sync + 'static {
    move |text: &str| InstanceSettings::default().set(name, text).map(|()| text.to_owned())
}

/// Options that control how an instance is operated.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct InstanceSettingsArgs {
    /// Project whose members may use the instance, or none
    #[arg(long, value_name = "PROJECT", value_parser = parser("project"), help_heading = HEADING)]
    project: Option<String>,
    /// Refuse to remove the instance or its disks, and to overwrite them
    #[arg(long, value_name = "yes|no", value_parser = parser("protected"), help_heading = HEADING)]
    protected: Option<String>,
    /// Free text of up to 2048 bytes; an empty text removes it
    #[arg(long, value_name = "TEXT", value_parser = parser("notes"), help_heading = HEADING)]
    notes: Option<String>,
    /// Position among instances that start together; low numbers start first, and none last
    #[arg(long, value_name = "NUMBER", value_parser = parser("start_order"),
        help_heading = HEADING)]
    start_order: Option<String>,
    /// Seconds that later instances wait after this one has started (default 0)
    #[arg(long, value_name = "SECONDS", value_parser = parser("start_delay"),
        help_heading = HEADING)]
    start_delay: Option<String>,
    /// When to take snapshots: a cron expression, @daily, times such as 02:30,14:30, or none
    #[arg(long, value_name = "WHEN", value_parser = parser("snapshot_schedule"),
        help_heading = HEADING)]
    snapshot_schedule: Option<String>,
    /// Scheduled snapshots to keep, such as last=3,daily=7,weekly=4,monthly=6 (default last=7)
    #[arg(long, value_name = "RULES", value_parser = parser("snapshot_keep"),
        help_heading = HEADING)]
    snapshot_keep: Option<String>,
    /// Time zone of the snapshot schedule, such as Europe/Berlin (default UTC)
    #[arg(long, value_name = "ZONE", value_parser = parser("snapshot_time_zone"),
        help_heading = HEADING)]
    snapshot_time_zone: Option<String>,
    /// Bytes per second that the guest may read from each disk, such as 50M, or none
    #[arg(long, value_name = "RATE", value_parser = parser("limit_disk_read"),
        help_heading = HEADING)]
    limit_disk_read: Option<String>,
    /// Bytes per second that the guest may write to each disk, or none
    #[arg(long, value_name = "RATE", value_parser = parser("limit_disk_write"),
        help_heading = HEADING)]
    limit_disk_write: Option<String>,
    /// Read requests per second for each disk, or none
    #[arg(long, value_name = "NUMBER", value_parser = parser("limit_disk_read_iops"),
        help_heading = HEADING)]
    limit_disk_read_iops: Option<String>,
    /// Write requests per second for each disk, or none
    #[arg(long, value_name = "NUMBER", value_parser = parser("limit_disk_write_iops"),
        help_heading = HEADING)]
    limit_disk_write_iops: Option<String>,
    /// Bytes per second that the guest may receive on each interface, or none
    #[arg(long, value_name = "RATE", value_parser = parser("limit_net_in"), help_heading = HEADING)]
    limit_net_in: Option<String>,
    /// Bytes per second that the guest may send on each interface, or none
    #[arg(long, value_name = "RATE", value_parser = parser("limit_net_out"),
        help_heading = HEADING)]
    limit_net_out: Option<String>,
}

impl InstanceSettingsArgs {
    /// The field `settings` of an opcode; `None` if no option was given.
    pub(super) fn changes(&self) -> Option<SettingChanges> {
        let options = [
            ("project", &self.project),
            ("protected", &self.protected),
            ("notes", &self.notes),
            ("start_order", &self.start_order),
            ("start_delay", &self.start_delay),
            ("snapshot_schedule", &self.snapshot_schedule),
            ("snapshot_keep", &self.snapshot_keep),
            ("snapshot_time_zone", &self.snapshot_time_zone),
            ("limit_disk_read", &self.limit_disk_read),
            ("limit_disk_write", &self.limit_disk_write),
            ("limit_disk_read_iops", &self.limit_disk_read_iops),
            ("limit_disk_write_iops", &self.limit_disk_write_iops),
            ("limit_net_in", &self.limit_net_in),
            ("limit_net_out", &self.limit_net_out),
        ];
        let given: SettingChanges =
            options.into_iter().filter_map(|(name, text)| Some((name, text.clone()?))).collect();
        (given != SettingChanges::default()).then_some(given)
    }
}
