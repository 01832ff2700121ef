//! Checks the table of contents, the links, and how the pages of tasks begin.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::page::{Page, read_manual, repository};

/// The other tests only see the pages that are listed.
#[test]
fn the_table_of_contents_lists_every_page() {
    let listed: BTreeSet<String> = read_manual().into_iter().map(|page| page.name).collect();
    let mut unlisted = Vec::new();
    for directory in ["docs", "docs/design"] {
        for entry in fs::read_dir(repository().join(directory)).expect(directory) {
            let name = format!("{directory}/{}", entry.expect("an entry").file_name().display());
            if name.ends_with(".md") && !listed.contains(&name) {
                unlisted.push(name);
            }
        }
    }
    assert_eq!(unlisted, ["docs/SUMMARY.md"]);
}

#[test]
fn every_link_leads_to_a_file_and_its_heading() {
    let mut n_links = 0;
    let mut failures = Vec::new();
    // The guides are also part of rustdoc, and link to its items.
    for page in read_manual().iter().filter(|page| !page.name.ends_with("/guide.md")) {
        for link in page.links().iter().filter(|link| !link.contains("://")) {
            n_links += 1;
            if !is_valid_link(page, link) {
                failures.push(format!("{}: {link}", page.name));
            }
        }
    }
    assert!(failures.is_empty(), "dead links:\n{}", failures.join("\n"));
    assert!(n_links > 300, "{n_links}");
}

fn is_valid_link(page: &Page, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let has_anchor = |page: &Page| page.anchors().iter().any(|known| known == anchor);
    if file.is_empty() {
        return has_anchor(page);
    }
    let target = Path::new(&page.name).with_file_name(file);
    repository().join(&target).exists()
        && (anchor.is_empty() || has_anchor(&Page::read(&target.to_string_lossy(), "")))
}

#[test]
fn every_task_begins_with_one_sentence_and_a_command() {
    let mut n_tasks = 0;
    let mut failures = Vec::new();
    for page in read_manual().into_iter().filter(|page| page.part.starts_with("Tasks")) {
        n_tasks += 1;
        let mut paragraphs = page.text.split("\n\n").skip(1);
        let task = paragraphs.next().unwrap_or_default().replace('\n', " ");
        let command = paragraphs.next().unwrap_or_default();
        if !task.ends_with(':') || task.contains(". ") || !command.starts_with("    ") {
            failures.push(page.name);
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(n_tasks > 30, "{n_tasks}");
}
