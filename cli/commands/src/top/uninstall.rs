//! `gantry uninstall`: removes the files that `gantry install` created.

use std::path::Path;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;

use crate::installation::disk::{check_writable, remove, remove_empty_dir};
use crate::installation::layout::{Layout, LayoutArgs};
use crate::installation::record::Record;

/// The symlink that makes systemd start the daemon at boot.
const ENABLED_SYMLINK: &str = "/etc/systemd/system/multi-user.target.wants/gantry.service";

/// Remove the files that `gantry install` created
///
/// The state of the node and its disks stay, and guests keep running. Stop the daemon first.
///
/// Example: gantry uninstall --prefix /opt/gantry
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    layout: LayoutArgs,
}

pub(crate) fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let layout = Layout::new(&args.layout)?;
    let prefix = layout.path_under_root(layout.prefix()).display().to_string();
    let Some(record) = Record::read(&layout)? else {
        ctx.set_document(json!({"files": []}));
        return ctx.print_line(&format!("Nothing was installed in {prefix} by `gantry install`."));
    };
    let enabled = std::fs::read_link(layout.path_under_root(Path::new(ENABLED_SYMLINK)));
    if enabled.is_ok_and(|unit| unit == layout.daemon_unit_path()) {
        return Err(CommandError::argument("the service gantry is enabled")
            .hint("stop the daemon with `systemctl disable --now gantry`; guests keep running"));
    }
    for directory in record.files.iter().filter_map(|path| path.parent()) {
        check_writable(&layout.path_under_root(directory))?;
    }
    for path in &record.files {
        remove(&layout.path_under_root(path))?;
    }
    remove(&layout.path_under_root(&Record::path(&layout)))?;
    for directory in record.directories.iter().rev() {
        remove_empty_dir(&layout.path_under_root(directory))?;
    }
    let paths: Vec<String> = record.files.iter().map(|path| path.display().to_string()).collect();
    ctx.set_document(json!({"files": paths}));
    ctx.print_line(&format!("Gantry was removed from {prefix}. The state of the node was kept."))
}
