//! The names that commands have under `gantry`.
//!
//! Messages in all crates name commands with Ganeti's verbs, as in `gnt-instance startup` or
//! `gantry instance startup`. A client that shows a message rewrites them once, for its user.

/// Ganeti's verbs, and those that `gantry` has for every noun.
const VERBS: &[(&str, &str)] = &[
    ("add", "create"),
    ("info", "show"),
    ("modify", "set"),
    ("remove", "delete"),
    ("startup", "start"),
    ("shutdown", "stop"),
    ("reboot", "restart"),
];

/// The commands whose names do not follow from [`VERBS`].
const EXCEPTIONS: &[([&str; 2], [&str; 2])] = &[
    (["instance", "snapshot"], ["snapshot", "create"]),
    (["instance", "list-snapshots"], ["snapshot", "list"]),
    (["instance", "revert-snapshot"], ["snapshot", "restore"]),
    (["instance", "remove-snapshot"], ["snapshot", "delete"]),
    (["backup", "catalog"], ["backup", "list"]),
    (["backup", "forget"], ["backup", "delete"]),
    (["backup", "list"], ["backup", "list-exports"]),
    (["backup", "list-fields"], ["backup", "list-export-fields"]),
    (["backup", "remove"], ["backup", "delete-export"]),
    (["node", "list-storage"], ["storage", "list"]),
    (["storage", "info"], ["storage", "show-provider"]),
    (["token", "revoke"], ["token", "delete"]),
    // These exist before Gantry hears of them.
    (["node", "add"], ["node", "add"]),
    (["image", "add"], ["image", "add"]),
    (["network", "add"], ["network", "add"]),
];

/// Returns `gantry`'s noun and verb for a command that has these in Ganeti's dialect.
#[must_use]
pub fn gantry_name<'a>(noun: &'a str, verb: &'a str) -> [&'a str; 2] {
    if let Some((_, name)) = EXCEPTIONS.iter().find(|(ganeti, _)| *ganeti == [noun, verb]) {
        return *name;
    }
    let regular = VERBS.iter().find(|(ganeti, _)| *ganeti == verb);
    [noun, regular.map_or(verb, |(_, own)| own)]
}

/// Rewrites each `gnt-NOUN VERB` and `gantry NOUN VERB` in `text` with `gantry`'s names.
#[must_use]
pub fn with_gantry_names(text: &str) -> String {
    let mut rewritten = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let starts_word = !rewritten.ends_with(|c| is_name_char(c) || matches!(c, '/' | ':'));
        match split_command(rest).filter(|_| starts_word) {
            Some((noun, verb, after)) => {
                let [noun, verb] = gantry_name(noun, verb);
                rewritten.push_str(&format!("gantry {noun} {verb}"));
                rest = after;
            }
            None => {
                rewritten.push(first);
                rest = &rest[first.len_utf8()..];
            }
        }
    }
    rewritten
}

/// Splits a text that begins with a command into its noun, its verb and the rest.
fn split_command(text: &str) -> Option<(&str, &str, &str)> {
    let after_program = text.strip_prefix("gnt-").or_else(|| text.strip_prefix("gantry "))?;
    let (noun, after_noun) = split_name(after_program)?;
    let (verb, rest) = split_name(after_noun.strip_prefix(' ')?)?;
    NOUNS.contains(&noun).then_some((noun, verb, rest))
}

/// The nouns that have verbs. After another word, `add` or `info` could be an argument.
const NOUNS: &[&str] = &[
    "affinity",
    "backup",
    "cluster",
    "debug",
    "filter",
    "firewall",
    "group",
    "image",
    "instance",
    "job",
    "network",
    "node",
    "notification",
    "os",
    "pci",
    "project",
    "repository",
    "storage",
    "token",
    "user",
    "workflow",
];

fn split_name(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c| !is_name_char(c)).unwrap_or(text.len());
    (end > 0).then(|| text.split_at(end))
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '-'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_in_a_message_get_gantrys_names() {
        for (text, expected) in [
            ("run `gnt-instance startup web1`", "run `gantry instance start web1`"),
            ("`gantry job info 7`, gnt-node modify", "`gantry job show 7`, gantry node set"),
            ("gnt-instance revert-snapshot a b", "gantry snapshot restore a b"),
            (
                "gnt-backup catalog; gnt-backup list",
                "gantry backup list; gantry backup list-exports",
            ),
            ("gnt-node add-tags «a»", "gantry node add-tags «a»"),
        ] {
            assert_eq!(with_gantry_names(text), expected);
        }
    }

    #[test]
    fn other_words_stay() {
        for text in ["gantry ssh info", "/usr/sbin/gnt-job info", "gnt:client:gnt-job info", "gnt-"]
        {
            assert_eq!(with_gantry_names(text), text);
        }
    }
}
