//! The `.mf` file of a package: one checksum per file.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use data_encoding::HEXLOWER;
use ring::digest::{self, Algorithm};

use crate::error::ConvertError;
use crate::files::{self, CHUNK_BYTES};
use crate::{Event, EventCallback};

/// The maximum size of a manifest. It is enough for hundreds of files and limits memory use.
const MANIFEST_BYTES_MAX: usize = 64 * 1024;

/// A manifest line that cannot be parsed. Lines are counted from 1.
#[derive(Debug, thiserror::Error)]
#[error("line {number} must be SHA1, SHA256 or SHA512(FILE)= CHECKSUM")]
struct MalformedLine {
    number: usize,
}

/// Builds the manifest for these files in `dir`.
pub(crate) fn generate(dir: &Path, names: &[String]) -> Result<String, ConvertError> {
    let line = |name: &String| {
        compute_checksum(dir, name, &digest::SHA256).map(|sum| format!("SHA256({name})= {sum}\n"))
    };
    names.iter().map(line).collect()
}

/// Checks all files that the manifest lists, and warns about files in `used` that it omits.
pub(crate) fn verify(
    dir: &Path,
    manifest: &str,
    used: &[&str],
    report: EventCallback<'_>,
) -> Result<(), ConvertError> {
    let file = files::open_in(dir, manifest)?;
    let text = files::read_text(file, Path::new(manifest), MANIFEST_BYTES_MAX)?;
    let mut listed = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let Some((algorithm, name, sum)) = parse_line(line) else {
            return Err(ConvertError::invalid(manifest, MalformedLine { number }));
        };
        listed.insert(name, (algorithm, sum));
    }
    for (name, (algorithm, sum)) in &listed {
        report(Event::Progress(format!("Verifying the checksum of {name:?}")));
        if !compute_checksum(dir, name, algorithm)?.eq_ignore_ascii_case(sum) {
            return Err(ConvertError::Checksum { file: (*name).to_owned() });
        }
    }
    for name in used.iter().filter(|name| !listed.contains_key(**name)) {
        report(Event::Warning(format!("The manifest has no checksum for {name:?}")));
    }
    Ok(())
}

fn parse_line(line: &str) -> Option<(&'static Algorithm, &str, &str)> {
    let (algorithm, rest) = line.split_once('(')?;
    let (name, sum) = rest.rsplit_once(')')?;
    let algorithm = match algorithm.trim() {
        "SHA1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        // OpenSSL 3 prints the longer names.
        "SHA256" | "SHA2-256" => &digest::SHA256,
        "SHA512" | "SHA2-512" => &digest::SHA512,
        _ => return None,
    };
    Some((algorithm, name, sum.trim().strip_prefix('=')?.trim()))
}

fn compute_checksum(
    dir: &Path,
    name: &str,
    algorithm: &'static Algorithm,
) -> Result<String, ConvertError> {
    let mut file = files::open_in(dir, name)?;
    let mut sum = digest::Context::new(algorithm);
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        gantry_host::stall::report_progress();
        match file.read(&mut chunk).map_err(ConvertError::io("read", Path::new(name)))? {
            0 => return Ok(HEXLOWER.encode(sum.finish().as_ref())),
            n_bytes => sum.update(&chunk[..n_bytes]),
        }
    }
}
