//! Rewrites short options with optional values, which clap does not support.
//!
//! Ganeti's tools accept `-pFIELDS`, `-CFILE` and `-LSOCKET`, and also a bare `-p`, `-C` or `-L`,
//! in which case the next argument is not a value. clap can do this only for long options, so
//! these options are converted to their long forms before parsing.

use std::ffi::OsString;

/// Short options that may have a value attached.
const OPTIONS_WITH_OPTIONAL_VALUE: [(char, &str); 3] =
    [('p', "--print-nodes"), ('C', "--print-commands"), ('L', "--luxi")];

/// Short options that require a value, either attached or as the next argument.
const OPTIONS_WITH_REQUIRED_VALUE: &str = "tmISGlegOUd";

/// Rewrites the arguments that follow the tool name into a form that clap parses.
pub fn rewrite_short_options(tool: &str, words: &[OsString]) -> Vec<OsString> {
    let mut rewritten = Vec::with_capacity(words.len());
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let short = word.to_str().and_then(|word| word.strip_prefix('-'));
        match short {
            Some("-") => {
                rewritten.push(word.clone());
                rewritten.extend(words.by_ref().cloned());
            }
            Some(letters) if !letters.is_empty() && !letters.starts_with('-') => {
                if expand_letters(tool, letters, &mut rewritten) {
                    rewritten.extend(words.next().cloned());
                }
            }
            _ => rewritten.push(word.clone()),
        }
    }
    rewritten
}

/// Expands combined short options. Returns whether the next argument is the last one's value.
fn expand_letters(tool: &str, letters: &str, rewritten: &mut Vec<OsString>) -> bool {
    for (index, letter) in letters.char_indices() {
        let rest = &letters[index + letter.len_utf8()..];
        if let Some((_, long)) =
            OPTIONS_WITH_OPTIONAL_VALUE.iter().find(|(short, _)| *short == letter)
        {
            let value = if rest.is_empty() { String::new() } else { format!("={rest}") };
            rewritten.push(format!("{long}{value}").into());
            return false;
        }
        // Everywhere else `-d` is short for --debug.
        let is_directory = letter == 'd' && tool == "hscan";
        if OPTIONS_WITH_REQUIRED_VALUE.contains(letter) && (letter != 'd' || is_directory) {
            let name = if is_directory { "--output-dir".to_owned() } else { format!("-{letter}") };
            rewritten.push(name.into());
            if !rest.is_empty() {
                rewritten.push(rest.into());
            }
            return rest.is_empty();
        }
        rewritten.push(format!("-{letter}").into());
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(tool: &str, words: &str, expected: &str) {
        let words: Vec<OsString> = words.split(' ').map(OsString::from).collect();
        let rewritten = rewrite_short_options(tool, &words);
        let rewritten: Vec<&str> = rewritten.iter().filter_map(|word| word.to_str()).collect();
        assert_eq!(rewritten.join(" "), expected);
    }

    #[test]
    fn a_value_belongs_to_an_option_only_if_it_is_attached() {
        check("hail", "-p file -C", "--print-nodes file --print-commands");
        check("hbal", "-pname,pcnt -C/tmp/x", "--print-nodes=name,pcnt --print-commands=/tmp/x");
        check("hbal", "-vvCx -t -p", "-v -v --print-commands=x -t -p");
        check("hbal", "-tfile -l 5 -l5 -e -1", "-t file -l 5 -l 5 -e -1");
        check("hbal", "--print-nodes -- -p", "--print-nodes -- -p");
        check("hbal", "-d - x", "-d - x");
        check("hscan", "-d dir -p", "--output-dir dir --print-nodes");
    }
}
