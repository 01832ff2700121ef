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
    // clap_mangen omits the text of an option that only `--help` lists, and not `-h`.
    let command = command.mut_args(|arg| arg.hide_short_help(false));
    let page = Man::new(command).section(SECTION).source(source).manual("Gantry");
    let mut text = Vec::new();
    page.render(&mut text)?;
    pages.push((page.get_filename(), text));
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    #[test]
    fn a_page_describes_the_options_that_the_short_help_leaves_out() {
        let rare = Arg::new("rare").long("rare").help("Seldom needed").hide_short_help(true);
        let pages = render_pages(Command::new("tool").arg(rare)).expect("rendered");
        assert!(String::from_utf8_lossy(&pages[0].1).contains("Seldom needed"));
    }
}
