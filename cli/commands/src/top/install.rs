//! The `gantry install` command.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Command;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::program::Program;
use serde_json::json;

use crate::installation::contents::{Content, File, list_files};
use crate::installation::disk::{check_writable, create_dir, file_error, remove, write_atomically};
use crate::installation::layout::{Directory, Layout, LayoutArgs};
use crate::installation::record::Record;

/// Install this program, or upgrade it
///
/// It copies itself to PREFIX/bin and adds Ganeti's command names as links, the manual pages, the
/// systemd unit, and completions for bash, fish and zsh. It neither starts nor restarts the daemon.
/// `gantry uninstall` removes these files again.
///
/// Example: gantry install --prefix /opt/gantry
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    layout: LayoutArgs,
}

pub(crate) fn run(
    ctx: &mut Context<'_>,
    args: &Args,
    command_of: fn(Program) -> Command,
) -> Result<(), CommandError> {
    let program = ctx.io.program.clone().ok_or_else(|| {
        CommandError::argument("the path of this program is unknown, so it cannot be copied")
    })?;
    let state_dir = ctx.state_dir();
    let state_dir = std::path::absolute(&state_dir).map_err(file_error("find", &state_dir))?;
    let layout = Layout::new(&args.layout)?;
    let files = list_files(&layout, &state_dir, command_of)?;
    let old = Record::read(&layout)?;
    let is_upgrade = old.is_some();
    let old = old.unwrap_or_default();
    std::fs::File::open(&program).map_err(file_error("read", &program))?;
    check_no_conflicts(&layout, &files, &old, &program)?;
    let new = Record {
        files: files.iter().map(|file| file.path.clone()).collect(),
        directories: find_missing_directories(&layout)?.union(&old.directories).cloned().collect(),
    };
    // Written before the files, so that an interrupted installation can be repeated or removed.
    let combined = Record { files: new.files.union(&old.files).cloned().collect(), ..new.clone() };
    for directory in &new.directories {
        create_dir(&layout.path_under_root(directory))?;
    }
    combined.write(&layout)?;
    for file in &files {
        write_atomically(&layout.path_under_root(&file.path), &file.content, &program)?;
    }
    for path in old.files.difference(&new.files) {
        remove(&layout.path_under_root(path))?;
    }
    new.write(&layout)?;
    let paths: Vec<String> = new.files.iter().map(|path| path.display().to_string()).collect();
    ctx.set_document(json!({"upgraded": is_upgrade, "files": paths}));
    for line in summary_lines(&layout, is_upgrade) {
        ctx.print_line(&line)?;
    }
    Ok(())
}

/// Refuses to replace files that `gantry install` did not create. The running executable is exempt
/// if it is already at its destination.
fn check_no_conflicts(
    layout: &Layout,
    files: &[File],
    old: &Record,
    program: &Path,
) -> Result<(), CommandError> {
    let program = program.canonicalize().map_err(file_error("find", program))?;
    let new = files.iter().filter(|file| !old.files.contains(&file.path));
    let mut conflicts = new.filter_map(|file| {
        let path = layout.path_under_root(&file.path);
        let is_own = file.content == Content::Program
            && path.canonicalize().is_ok_and(|existing| existing == program);
        (path.symlink_metadata().is_ok() && !is_own).then_some(path)
    });
    let Some(first) = conflicts.next() else { return Ok(()) };
    let first = first.display();
    let text = match 1 + conflicts.count() {
        1 => format!("{first} already exists and was not installed by `gantry install`"),
        n_conflicts => format!(
            "{first} is one of {n_conflicts} files that already exist and were not installed by \
             `gantry install`"
        ),
    };
    Err(CommandError::argument(text)
        .hint("uninstall the program that owns them, or choose another directory with --prefix"))
}

/// Checks that all directories are writable, and returns those that must be created.
fn find_missing_directories(layout: &Layout) -> Result<BTreeSet<PathBuf>, CommandError> {
    let mut missing = BTreeSet::new();
    for directory in Directory::ALL {
        let path = layout.path(directory);
        check_writable(&layout.path_under_root(&path))?;
        let is_missing = |path: &&Path| !layout.path_under_root(path).exists();
        missing.extend(path.ancestors().filter(is_missing).map(Path::to_owned));
    }
    Ok(missing)
}

/// Returns the closing message: what was installed, and the next steps.
fn summary_lines(layout: &Layout, is_upgrade: bool) -> Vec<String> {
    let version = env!("CARGO_PKG_VERSION");
    let prefix = layout.path_under_root(layout.prefix());
    let done = format!("Gantry {version} is installed in {}.", prefix.display());
    if layout.is_staged() {
        return vec![done];
    }
    if is_upgrade {
        return vec![
            done,
            "Restart the daemon to use it. Guests keep running:".to_owned(),
            "  systemctl daemon-reload && systemctl restart gantry".to_owned(),
        ];
    }
    let unit = if layout.is_in_unit_search_path() {
        "gantry".to_owned()
    } else {
        layout.daemon_unit_path().display().to_string()
    };
    vec![
        done,
        "Create a cluster with `gantry cluster init`, or join one with `gantry join`.".to_owned(),
        "Then start the daemon, now and after each boot:".to_owned(),
        format!("  systemctl enable --now {unit}"),
    ]
}
