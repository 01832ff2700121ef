//! The `gantry lvmstrap create` command.

use gantry_framework::confirm::confirm;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::parse::ParseError;
use gantry_model::config::disks::check_group_name;
use gantry_model::storage_units::{DiskUse, MachineDisk};
use gantry_model::units::MiB;

/// The minimum size of a disk for `--alldisks`. Smaller disks are assumed to be boot media.
const SIZE_MIN: MiB = MiB(1024);

/// Create an LVM volume group from free disks
///
/// Disks that are in use are never touched. --alldisks takes the empty ones; to use a disk that has
/// data, name it with --disks.
///
/// Example: gantry lvmstrap create --disks sdb,sdc
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the volume group
    #[arg(short = 'g', long, value_name = "VG", default_value = "xenvg",
        value_parser = parse_group_name)]
    vg_name: String,
    /// Disks to use, for example sdb,sdc
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        required_unless_present = "alldisks",
        conflicts_with = "alldisks"
    )]
    disks: Vec<String>,
    /// Use all empty disks
    #[arg(long)]
    alldisks: bool,
    /// Also use removable disks
    #[arg(short = 'r', long)]
    allow_removable: bool,
    /// Ignored: disks are used without a partition table
    #[arg(long)]
    use_sfdisk: bool,
    /// Do not ask before data is erased
    #[arg(short, long)]
    force: bool,
}

fn parse_group_name(text: &str) -> Result<String, ParseError> {
    let invalid = |_| ParseError::new("volume group", text, "a name that LVM accepts");
    check_group_name(text).map(|()| text.to_owned()).map_err(invalid)
}

/// Why the options select no usable disks.
#[derive(Debug, thiserror::Error)]
enum SelectionError {
    #[error("there is no empty disk; `gantry lvmstrap diskinfo` lists them all")]
    NoEmptyDisk,
    #[error("there is no disk {path} on this machine")]
    NotFound { path: String },
    #[error("disk {path} is in use: {usage}")]
    InUse { path: String, usage: String },
    #[error("disk {path} is removable; allow it with -r")]
    Removable { path: String },
}

/// Returns the disks that the options select, or the reason why one of them cannot be used.
fn select_disks(args: &Args, disks: Vec<MachineDisk>) -> Result<Vec<MachineDisk>, SelectionError> {
    let is_allowed = |disk: &MachineDisk| args.allow_removable || !disk.removable;
    if args.alldisks {
        let is_free = |disk: &MachineDisk| {
            is_allowed(disk) && disk.used == DiskUse::Empty && disk.size >= SIZE_MIN
        };
        let free: Vec<MachineDisk> = disks.into_iter().filter(is_free).collect();
        return if free.is_empty() { Err(SelectionError::NoEmptyDisk) } else { Ok(free) };
    }
    let find = |name: &String| {
        let path = if name.starts_with('/') { name.clone() } else { format!("/dev/{name}") };
        let Some(disk) = disks.iter().find(|disk| disk.path == path) else {
            return Err(SelectionError::NotFound { path });
        };
        match &disk.used {
            DiskUse::Used(usage) => Err(SelectionError::InUse { path, usage: usage.clone() }),
            _ if !is_allowed(disk) => Err(SelectionError::Removable { path }),
            _ => Ok(disk.clone()),
        }
    };
    args.disks.iter().map(find).collect()
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let machine = ctx.machine.clone();
    let disks = select_disks(&args, machine.list_disks().await?)
        .map_err(|error| CommandError::argument(error.to_string()))?;
    let with_data = disks.iter().filter_map(|disk| match &disk.used {
        DiskUse::Data(content) => Some(format!("{} ({content})", disk.path)),
        _ => None,
    });
    let with_data: Vec<String> = with_data.collect();
    if !with_data.is_empty() && !args.force {
        let question = format!("This will erase all data on {}.\nContinue?", with_data.join(", "));
        if !confirm(ctx, &question, "Erase the disks").await? {
            let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
            return Err(declined.hint("use --force to skip the question"));
        }
    }
    let paths: Vec<String> = disks.into_iter().map(|disk| disk.path).collect();
    machine.create_volume_group(args.vg_name.clone(), paths.clone()).await?;
    ctx.print_line(&format!("Created volume group {} on {}", args.vg_name, paths.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(name: &str, removable: bool, used: DiskUse) -> MachineDisk {
        let path = format!("/dev/{name}");
        let model = String::new();
        MachineDisk { path, size: MiB(4096), model, removable, used }
    }

    fn machine_disks() -> Vec<MachineDisk> {
        vec![
            disk("sda", false, DiskUse::Used("mounted at /".into())),
            disk("sdb", false, DiskUse::Empty),
            disk("sdc", false, DiskUse::Data("ext4".into())),
            disk("sdd", true, DiskUse::Empty),
            MachineDisk { size: MiB(8), ..disk("sde", false, DiskUse::Empty) },
        ]
    }

    fn selected_paths(
        alldisks: bool,
        names: &[&str],
        allow_removable: bool,
    ) -> Result<Vec<String>, String> {
        let args = Args {
            vg_name: "xenvg".into(),
            disks: names.iter().map(|&name| name.to_owned()).collect(),
            alldisks,
            allow_removable,
            use_sfdisk: false,
            force: false,
        };
        let disks = select_disks(&args, machine_disks()).map_err(|error| error.to_string())?;
        Ok(disks.into_iter().map(|disk| disk.path).collect())
    }

    // covers: S239 C254
    #[test]
    fn alldisks_selects_only_empty_disks() {
        assert_eq!(selected_paths(true, &[], false), Ok(vec!["/dev/sdb".into()]));
        assert_eq!(selected_paths(true, &[], true), Ok(vec!["/dev/sdb".into(), "/dev/sdd".into()]));
        assert_eq!(
            selected_paths(false, &["sdc", "/dev/sde"], false).map(|selected| selected.len()),
            Ok(2)
        );
    }

    // covers: S239 C254
    #[test]
    fn unusable_disks_are_rejected() {
        for (name, message) in [
            ("sda", "disk /dev/sda is in use: mounted at /"),
            ("sdd", "disk /dev/sdd is removable; allow it with -r"),
            ("sdx", "there is no disk /dev/sdx on this machine"),
        ] {
            assert_eq!(selected_paths(false, &[name], false), Err(message.to_owned()));
        }
    }
}
