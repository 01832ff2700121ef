//! The call that writes an image file or a download to a disk.

use std::path::{Path, PathBuf};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::config::images::{is_download, strip_query};
use gantry_model::errors::Fault;
use gantry_model::ids::ImageUuid;
use gantry_model::rpc::calls::{CallOutcome, DiskWriteImage, Recovery};
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_storage::ImageFormat;

use super::Images;
use crate::calls::CallHandler;
use crate::disk::{
    disk_label, recover_by_repeating, storage_of, track_disk_writes, write_raw_image,
};
use crate::faults::disk_fault;

impl CallHandler for DiskWriteImage {
    type Env = Images;

    fn execute<'a>(&'a self, images: &'a Images) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &images.env;
        async move {
            let shown =
                if is_download(&self.image) { strip_query(&self.image) } else { &self.image };
            let attempted = format!("write image {shown} to {}", disk_label(&self.disk));
            let storage = storage_of(env, &self.disk, &attempted)?;
            if is_download(&self.image) {
                let disk = &self.disk;
                let image = ImageUuid(self.disk.uuid.0);
                let write =
                    async |raw: PathBuf| Ok(write_raw_image(env, &*storage, disk, raw).await?);
                let written =
                    crate::image::with_raw_image(images, image, &self.image, disk.instance, write)
                        .await;
                written.map_err(|error| crate::disk::io::transfer_fault(&error, &attempted))?;
                return Ok(CallOutcome::default());
            }
            // The size of a compressed image is known only once it has been unpacked.
            let start = Progress::start(Activity::Dump { disk: self.disk.index }, None);
            let write = env.content.write_image(&*storage, &self.disk, Path::new(&self.image));
            let written = track_disk_writes(env, &self.disk, start, write).await;
            let format = written.map_err(|error| disk_fault(&error, &attempted))?;
            Ok(CallOutcome::with_notes(conversion_notes(&self.image, format)))
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _images: &'a Images) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

/// The notes for the job's log if an image was unpacked or converted.
fn conversion_notes(image: &str, format: ImageFormat) -> Vec<String> {
    match format {
        ImageFormat::Raw => Vec::new(),
        format if format.is_compressed() => vec![format!("Unpacked {image} ({format})")],
        format => vec![format!("Converted {image} from {format} to raw")],
    }
}
