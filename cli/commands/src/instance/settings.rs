//! The options for an instance's settings, which `add`, `import`, `restore` and `modify` share.

use clap::{Arg, ArgMatches, Command};
use gantry_model::config::{InstanceSettings, SettingChanges};

/// The name of each setting, and the word for its value in the help.
const SETTINGS: [(&str, &str); 17] = [
    ("project", "PROJECT"),
    ("protected", "yes|no"),
    ("notes", "TEXT"),
    ("start_order", "NUMBER"),
    ("start_delay", "SECONDS"),
    ("snapshot_schedule", "WHEN"),
    ("snapshot_keep", "RULES"),
    ("snapshot_time_zone", "ZONE"),
    ("limit_disk_read", "RATE"),
    ("limit_disk_write", "RATE"),
    ("limit_disk_read_iops", "NUMBER"),
    ("limit_disk_write_iops", "NUMBER"),
    ("limit_net_in", "RATE"),
    ("limit_net_out", "RATE"),
    ("pci_devices", "POOL,..."),
    ("keep_apart", "RULE,..."),
    ("keep_together", "RULE"),
];

/// Options that control how an instance is operated.
#[derive(Clone, Debug)]
pub(crate) struct InstanceSettingsArgs(SettingChanges);

impl InstanceSettingsArgs {
    /// The field `settings` of an opcode; `None` if no option was given.
    pub(crate) fn changes(&self) -> Option<SettingChanges> {
        (self.0 != SettingChanges::default()).then(|| self.0.clone())
    }
}

impl clap::Args for InstanceSettingsArgs {
    fn augment_args(command: Command) -> Command {
        command.args(SETTINGS.map(|(name, value_name)| {
            // It accepts what the master accepts.
            let parser = move |text: &str| {
                InstanceSettings::default().set(name, text).map(|()| text.to_owned())
            };
            Arg::new(name)
                .long(name.replace('_', "-"))
                .value_name(value_name)
                .value_parser(parser)
                .help(InstanceSettings::describe(name))
                .help_heading("Settings")
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for InstanceSettingsArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |(name, _)| Some((name, matches.get_one::<String>(name)?));
        Ok(Self(SETTINGS.into_iter().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
