//! Short options with a value that may be left out.
//!
//! Ganeti's tools take `-pFIELDS`, `-CFILE` and `-LSOCKET`, and each of them alone; what follows as
//! a word of its own is no value then. The parser here knows that of long options only, so these
//! are written as such before it sees them.

use std::ffi::OsString;

/// Short options that may have a value attached.
const OPTIONAL: [(char, &str); 3] =
    [('p', "--print-nodes"), ('C', "--print-commands"), ('L', "--luxi")];

/// Short options that have a value, attached or as the next word.
const REQUIRED: &str = "tmISGlegOUd";

/// The words behind the name of a tool, as the parser takes them.
pub fn as_clap_reads_it(tool: &str, words: &[OsString]) -> Vec<OsString> {
    let mut read = Vec::with_capacity(words.len());
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let short = word.to_str().and_then(|word| word.strip_prefix('-'));
        match short {
            Some("-") => {
                read.push(word.clone());
                read.extend(words.by_ref().cloned());
            }
            Some(letters) if !letters.is_empty() && !letters.starts_with('-') => {
                if rewrite(tool, letters, &mut read) {
                    read.extend(words.next().cloned());
                }
            }
            _ => read.push(word.clone()),
        }
    }
    read
}

/// Writes letters behind one hyphen; says whether the next word is the value of the last one.
fn rewrite(tool: &str, letters: &str, read: &mut Vec<OsString>) -> bool {
    for (at, letter) in letters.char_indices() {
        let rest = &letters[at + letter.len_utf8()..];
        if let Some((_, long)) = OPTIONAL.iter().find(|(short, _)| *short == letter) {
            let value = if rest.is_empty() { String::new() } else { format!("={rest}") };
            read.push(format!("{long}{value}").into());
            return false;
        }
        // Everywhere else `-d` is short for --debug.
        let is_directory = letter == 'd' && tool == "hscan";
        if REQUIRED.contains(letter) && (letter != 'd' || is_directory) {
            let name = if is_directory { "--output-dir".to_owned() } else { format!("-{letter}") };
            read.push(name.into());
            if !rest.is_empty() {
                read.push(rest.into());
            }
            return rest.is_empty();
        }
        read.push(format!("-{letter}").into());
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(tool: &str, words: &str, expected: &str) {
        let words: Vec<OsString> = words.split(' ').map(OsString::from).collect();
        let read = as_clap_reads_it(tool, &words);
        let read: Vec<&str> = read.iter().filter_map(|word| word.to_str()).collect();
        assert_eq!(read.join(" "), expected);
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
