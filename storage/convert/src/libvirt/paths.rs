//! Finds the files that a domain names by their paths on its host.

use std::io::Read as _;
use std::path::Path;

use super::DomainError;
use crate::machine::Image;

/// UEFI's variables have half a MiB, and the state of a TPM some KiB.
const STATE_BYTES_MAX: u64 = 1 << 20;

pub(crate) struct DomainFiles<'a> {
    /// The directory of the XML file.
    pub(crate) dir: &'a Path,
    /// The root directory of the host. Without it, a domain can only name files in `dir`.
    pub(crate) host_root: Option<&'a Path>,
}

impl DomainFiles<'_> {
    pub(super) fn locate(&self, path: &str) -> Image {
        Image {
            file: path.rsplit('/').next().unwrap_or_default().to_owned(),
            host_path: self.host_root.map(|root| root.join(path.trim_start_matches('/'))),
            ..Image::default()
        }
    }

    /// Reads a file of the firmware. A domain that has never run has none.
    pub(super) fn read_state(&self, path: &str) -> Result<Option<Vec<u8>>, DomainError> {
        let image = self.locate(path);
        let failed = |reason: String| DomainError::File(format!("cannot read {path:?}: {reason}"));
        let location = image.host_path.clone().unwrap_or_else(|| self.dir.join(&image.file));
        if !location.try_exists().map_err(|error| failed(error.to_string()))? {
            return Ok(None);
        }
        let file = image.open(self.dir).map_err(|error| failed(error.to_string()))?;
        let mut bytes = Vec::new();
        let read = file.take(STATE_BYTES_MAX + 1).read_to_end(&mut bytes);
        if read.map_err(|error| failed(error.to_string()))? as u64 > STATE_BYTES_MAX {
            return Err(failed(format!("it has more than {STATE_BYTES_MAX} bytes")));
        }
        Ok(Some(bytes))
    }
}
