//! Reads the pages of the manual, and separates their code from their prose.

use std::fs;
use std::path::{Path, PathBuf};

use gantry_framework::parse::words::split_words;

/// The part of the table of contents whose pages are not meant for operators.
const PROGRAMMERS_PART: &str = "For programmers";

pub(super) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Reads the pages that `docs/SUMMARY.md` lists.
pub(super) fn read_manual() -> Vec<Page> {
    let summary = fs::read_to_string(repository().join("docs/SUMMARY.md")).expect("a text");
    let mut pages = Vec::new();
    let mut part = "";
    for line in summary.lines() {
        if let Some(title) = line.strip_prefix("# ") {
            part = title;
        }
        for link in link_targets(line) {
            let name = link.strip_prefix("../").map_or(format!("docs/{link}"), str::to_owned);
            pages.push(Page::read(&name, part));
        }
    }
    assert!(pages.len() > 50, "the manual has only {} pages", pages.len());
    pages
}

/// Returns what the inline links and images of `text` point to.
fn link_targets(text: &str) -> Vec<String> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    targets.map(|(target, _)| target.to_owned()).collect()
}

/// A Markdown file.
pub(super) struct Page {
    /// The path, relative to the repository.
    pub(super) name: String,
    /// The title of its part in the table of contents.
    pub(super) part: String,
    pub(super) text: String,
    /// The lines of the blocks that can have commands, with their continuation lines.
    code_lines: Vec<String>,
    /// Everything outside of code blocks.
    prose: String,
}

impl Page {
    pub(super) fn read(name: &str, part: &str) -> Self {
        let text = fs::read_to_string(repository().join(name)).expect(name);
        let mut code_lines: Vec<String> = Vec::new();
        let mut prose = String::new();
        let mut fence_language = None;
        // An indented line is code unless it continues a paragraph.
        let mut is_in_paragraph = false;
        for line in text.replace("\\\n", " ").lines() {
            if let Some(language) = line.trim_start().strip_prefix("```") {
                fence_language = if fence_language.is_none() { Some(language) } else { None };
            } else if let Some(language) = fence_language {
                // In the pages for programmers, a block without a language is a diagram.
                let is_plain = language.is_empty() && part != PROGRAMMERS_PART;
                if is_plain || ["sh", "bash", "console"].contains(&language) {
                    code_lines.push(line.to_owned());
                }
            } else if line.starts_with("    ") && !is_in_paragraph {
                // The JSON of a request continues after a comma.
                match code_lines.last_mut().filter(|last| last.ends_with(',')) {
                    Some(last) => last.push_str(line),
                    None => code_lines.push(line.to_owned()),
                }
            } else {
                is_in_paragraph = !line.trim().is_empty();
                prose.push_str(line);
                prose.push('\n');
            }
        }
        Self { name: name.to_owned(), part: part.to_owned(), text, code_lines, prose }
    }

    pub(super) fn is_for_operators(&self) -> bool {
        self.part != PROGRAMMERS_PART
    }

    /// Returns the words of each command in the code blocks, whatever its program is.
    pub(super) fn block_commands(&self) -> Vec<Vec<String>> {
        self.code_lines.iter().flat_map(|line| split_commands(line)).collect()
    }

    /// Returns the words of each command, or part of one, between backticks.
    pub(super) fn inline_commands(&self) -> Vec<Vec<String>> {
        let paragraphs = self.prose.split("\n\n");
        let spans = paragraphs.flat_map(|paragraph| paragraph.split('`').skip(1).step_by(2));
        spans.flat_map(split_commands).collect()
    }

    pub(super) fn links(&self) -> Vec<String> {
        let paragraphs = self.prose.split("\n\n");
        let outside_code = paragraphs.flat_map(|paragraph| paragraph.split('`').step_by(2));
        link_targets(&outside_code.collect::<String>())
    }

    /// Returns the anchors that mdBook and GitHub derive from the headings.
    pub(super) fn anchors(&self) -> Vec<String> {
        let headings = self.prose.lines().filter(|line| line.starts_with('#'));
        let to_anchor = |heading: &str| {
            let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            title.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
        };
        headings.map(to_anchor).collect()
    }
}

/// Splits a line into commands, and drops the words that are meant for the shell.
fn split_commands(line: &str) -> Vec<Vec<String>> {
    let line = line.split_once(" # ").map_or(line, |(code, _comment)| code);
    let line = line.split_once("=$(").map_or(line, |(_, inner)| inner.trim_end_matches(')'));
    // Not all code is for a shell, so a quote may stay open.
    let words =
        split_words(line).unwrap_or_else(|_| line.split_whitespace().map(str::to_owned).collect());
    let mut commands = Vec::new();
    for command in words.split(|word| ["|", "||", "&&"].contains(&word.as_str())) {
        let command = command.iter().skip_while(|word| precedes_program(word));
        let command: Vec<String> =
            command.take_while(|word| !word.starts_with('>')).cloned().collect();
        if !command.is_empty() {
            commands.push(command);
        }
    }
    commands
}

/// Whether `word` is a prompt, `sudo`, or the time or the user in a crontab.
fn precedes_program(word: &str) -> bool {
    ["$", "sudo", "root"].contains(&word) || word.ends_with('#') || word.starts_with('*')
}

#[test]
fn a_command_is_found_among_the_words_for_the_shell() {
    for line in [
        "    gantry job list",
        "sudo gantry job list >jobs.txt",
        "$ gantry job 'list'      # the cluster's jobs",
        "east# gantry job list",
        "jobs=$(gantry job list)",
        "*/5 * * * * root gantry job list",
        "test -e jobs.txt || gantry job list",
    ] {
        let command = split_commands(line).pop().expect(line);
        assert_eq!(command, ["gantry", "job", "list"], "{line}");
    }
}
