//! Images.

use gantry_api as api;
use gantry_model::config::images::is_download;
use gantry_model::names::ImageName;
use gantry_model::opcodes::ImageAdd;

use crate::{InputError, parse};

/// The opcode that downloads or reads an image.
pub fn create(new: api::NewImage) -> Result<ImageAdd, InputError> {
    let has_proof = new.checksum.is_some() || new.checksums.is_some();
    if is_download(&new.source) && !has_proof && !new.no_verify {
        let problem = "a download needs it, or checksums, or no_verify";
        return Err(InputError::new("/checksum", problem));
    }
    Ok(ImageAdd {
        checksums: new.checksums,
        no_verify: new.no_verify,
        ..addition(parse("/name", &new.name)?, new.source, new.checksum)
    })
}

/// The opcode that adds an image on the master.
#[must_use]
pub fn addition(image_name: ImageName, source: String, checksum: Option<String>) -> ImageAdd {
    ImageAdd {
        image_name,
        source,
        node_name: None,
        checksum,
        checksums: None,
        signature: None,
        keyring: None,
        no_verify: false,
    }
}
