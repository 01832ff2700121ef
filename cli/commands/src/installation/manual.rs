//! Manual pages, made from the definitions of the commands.

use clap::Command;
use clap_mangen::Man;

/// The section of the manual: commands of administrators, as with Ganeti's pages.
const SECTION: &str = "8";

/// The pages of a program and of each of its commands, with the names of their files.
///
/// # Errors
/// Writing to memory does not fail.
pub(super) fn pages_of(program: Command) -> std::io::Result<Vec<(String, Vec<u8>)>> {
    let mut command = program.disable_help_subcommand(true);
    command.build();
    let mut pages = Vec::new();
    add_pages(command, &mut pages)?;
    Ok(pages)
}

fn add_pages(command: Command, pages: &mut Vec<(String, Vec<u8>)>) -> std::io::Result<()> {
    for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
        add_pages(inner.clone(), pages)?;
    }
    let source = concat!("Gantry ", env!("CARGO_PKG_VERSION"));
    let page = Man::new(command).section(SECTION).source(source).manual("Gantry");
    let mut text = Vec::new();
    page.render(&mut text)?;
    pages.push((page.get_filename(), text));
    Ok(())
}
