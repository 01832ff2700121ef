//! Generates manual pages from the clap definitions of the commands.

use clap::Command;
use clap_mangen::Man;

/// The manual section of the pages: 8 is for administration commands, and Ganeti uses it too.
const SECTION: &str = "8";

/// Renders the pages of a program and of all its subcommands, as pairs of file name and content.
///
/// # Errors
/// Never fails in practice, because it only writes to memory.
pub(super) fn render_pages(program: Command) -> std::io::Result<Vec<(String, Vec<u8>)>> {
    let mut command = program.disable_help_subcommand(true);
    command.build();
    let mut pages = Vec::new();
    add_pages(command, &mut pages)?;
    Ok(pages)
}

fn add_pages(command: Command, pages: &mut Vec<(String, Vec<u8>)>) -> std::io::Result<()> {
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        add_pages(subcommand.clone(), pages)?;
    }
    let source = concat!("Gantry ", env!("CARGO_PKG_VERSION"));
    // A manual page has no place for the examples that begin the help, other than its end.
    let examples = command.get_before_help().cloned();
    let command = examples.into_iter().fold(command, Command::after_long_help);
    let page = Man::new(command).section(SECTION).source(source).manual("Gantry");
    let mut text = Vec::new();
    page.render(&mut text)?;
    pages.push((page.get_filename(), text));
    Ok(())
}
