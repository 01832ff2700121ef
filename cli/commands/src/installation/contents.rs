//! The files of an installation.

use std::path::{Path, PathBuf};

use clap::Command;
use gantry_framework::error::CommandError;
use gantry_framework::program::{GANTRY, LINKS, Program};

use crate::installation::layout::{Directory, Layout};
use crate::installation::shells::{Shell, completion_script};
use crate::installation::{manual, unit};

/// The content of an installed file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A copy of the running executable.
    Program,
    Text(Vec<u8>),
    /// A symbolic link to this path.
    Link(PathBuf),
}

/// A file and where it belongs on the installed system.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) path: PathBuf,
    pub(crate) content: Content,
}

/// Lists all files to install. The services use `state_dir`, and the manual pages describe the
/// command lines that `command_of` defines.
///
/// # Errors
/// Returns an argument error if a path cannot be written into a systemd unit.
pub(crate) fn list_files(
    layout: &Layout,
    state_dir: &Path,
    command_of: fn(Program) -> Command,
) -> Result<Vec<File>, CommandError> {
    let program = layout.path(Directory::Programs).join(GANTRY);
    let unit = Content::Text(unit::daemon_unit(&program, state_dir)?.into());
    let mut files = vec![File { path: layout.daemon_unit_path(), content: unit }];
    let mut add = |directory, name: &str, content| {
        files.push(File { path: layout.path(directory).join(name), content });
    };
    let gateway = unit::gateway_unit(&program, state_dir)?;
    add(Directory::Units, unit::GATEWAY_UNIT, Content::Text(gateway.into()));
    for link in LINKS {
        // Relative links also work below another root.
        if link.is_placement_tool() {
            add(Directory::Programs, link.name(), Content::Link(GANTRY.into()));
        } else {
            let target = Path::new("../bin").join(GANTRY);
            add(Directory::AdminPrograms, link.name(), Content::Link(target));
        }
    }
    for program in Program::ALL {
        let name = program.name();
        for (page, text) in manual::render_pages(command_of(program))? {
            add(Directory::Manual, &page, Content::Text(text));
        }
        // Bash and fish look for a file with the name of the command.
        add(Directory::Bash, name, Content::Text(completion_script(Shell::Bash, &[name]).into()));
        let fish = completion_script(Shell::Fish, &[name]);
        add(Directory::Fish, &format!("{name}.fish"), Content::Text(fish.into()));
    }
    let zsh = completion_script(Shell::Zsh, &Program::ALL.map(Program::name));
    add(Directory::Zsh, &format!("_{GANTRY}"), Content::Text(zsh.into()));
    // The executable comes last, so it is only replaced once all other files are in place.
    add(Directory::Programs, GANTRY, Content::Program);
    Ok(files)
}
