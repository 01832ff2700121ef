//! Checksums of images, and the lists in which distributions publish them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use gantry_host::stall;
use gantry_model::config::images::is_checksum;
use gantry_wire::hex;
use sha2::{Digest, Sha256, Sha512};

/// The size of each read. Smaller chunks need more system calls; larger ones no longer fit into the
/// CPU cache.
const CHUNK_BYTES: usize = 256 * 1024;

fn digest<D: Digest>(file: &File) -> io::Result<String> {
    let mut hasher = D::new();
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut offset = 0;
    loop {
        let n_bytes = file.read_at(&mut chunk, offset)?;
        if n_bytes == 0 {
            return Ok(hex(&hasher.finalize()));
        }
        hasher.update(&chunk[..n_bytes]);
        offset += n_bytes as u64;
        stall::report_progress();
    }
}

/// Returns the SHA-256 of a file in lowercase hexadecimal. Blocks the thread.
///
/// # Errors
/// The I/O error if the file cannot be read.
pub fn sha256_of(file: &File) -> io::Result<String> {
    digest::<Sha256>(file)
}

/// Verifies a file against a SHA-256 or SHA-512 checksum. Blocks the thread.
///
/// # Errors
/// An I/O error if the checksum differs or the file cannot be read.
pub fn verify_checksum(file: &File, expected: &str) -> io::Result<()> {
    let actual = if expected.len() == 64 { sha256_of(file)? } else { digest::<Sha512>(file)? };
    if actual.eq_ignore_ascii_case(expected) {
        Ok(())
    } else {
        Err(io::Error::other(format!("its checksum is {actual} instead of {expected}")))
    }
}

/// Finds a file's checksum in the output of `sha256sum` or `sha512sum`, with or without `--tag`.
///
/// The only checksum of a list counts for any name. Some distributions publish it alone, and others
/// under the name of the build to which the file's name is a link.
pub fn find_checksum<'a>(list: &'a str, name: &str) -> Option<&'a str> {
    let entry = |line: &'a str| {
        let (first, rest) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
        match first {
            "SHA256" | "SHA512" => rest.strip_prefix('(')?.rsplit_once(") = "),
            _ => Some((rest.strip_prefix([' ', '*']).unwrap_or(rest), first)),
        }
    };
    let has_name = |file: &str| file.strip_prefix("./").unwrap_or(file) == name;
    let entries: Vec<_> =
        list.lines().filter_map(entry).filter(|(_, sum)| is_checksum(sum)).collect();
    entries.iter().find(|(file, _)| has_name(file) || entries.len() == 1).map(|(_, sum)| *sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_checksum_of_a_list_needs_no_matching_name() {
        let sum = "a".repeat(128);
        for list in [format!("{sum}\n"), format!("{sum}  a-Build6.63.img\n")] {
            assert_eq!(find_checksum(&list, "a.img"), Some(sum.as_str()));
            assert_eq!(find_checksum(&list.repeat(2), "a.img"), None);
        }
    }

    #[test]
    fn the_lists_of_debian_ubuntu_and_fedora_are_read() {
        let long = "a".repeat(128);
        let short = "b".repeat(64);
        let other = "c".repeat(64);
        for (line, sum) in [
            (format!("{long}  a.img"), &long),
            (format!("{short} *a.img\r"), &short),
            (format!("# a.img: 5 bytes\nSHA256 (a.img) = {short}"), &short),
        ] {
            let list = format!("{other}  a.img.xz\n{other}  old/a.img\n{line}\n");
            assert_eq!(find_checksum(&list, "a.img"), Some(sum.as_str()), "{line}");
        }
        assert_eq!(find_checksum(&format!("{}  a.img", "d".repeat(32)), "a.img"), None, "MD5");
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;

    #[test]
    fn any_list_gives_a_checksum_or_nothing() {
        bolero::check!().with_type::<String>().for_each(|text| {
            let list = format!("SHA256 {text}\n{text}");
            assert!(find_checksum(&list, "a").is_none_or(is_checksum));
        });
    }
}
