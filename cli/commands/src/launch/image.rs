//! Brings the image of a new guest into the cluster, from a name, a file or a URL.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::images::{IMAGE_OS, Image, is_download, upload_location};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{FILE_CHUNK_BYTES, UploadImage, UploadStep};
use gantry_model::names::ImageName;
use gantry_model::opcodes::ImageAdd;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::home::find_place_for_cluster;
use super::record::{Creation, Launches};
use crate::image::{PublishedArgs, default_name, published_names};
use crate::installation::disk::file_error;

/// How much of a file's name is kept in the name of its image.
const STEM_CHARS_MAX: usize = 40;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct ImageArgs {
    /// Cloud image: the name of a known or stored one, a file, or a URL
    ///
    /// These are downloaded when they are first used: debian-12, debian-13, ubuntu-24.04,
    /// ubuntu-26.04, almalinux-9, almalinux-10 and alpine-3.24. In any other image, the account
    /// is called `gantry`.
    #[arg(value_name = "IMAGE")]
    image: String,
    /// SHA-256 or SHA-512 of a file or URL; required for plain HTTP
    #[arg(long, value_name = "HEX")]
    checksum: Option<String>,
    #[command(flatten)]
    published: PublishedArgs,
}

enum Source<'a> {
    Name(&'a str),
    File(&'a Path),
    Url(&'a str),
}

impl ImageArgs {
    fn source(&self) -> Source<'_> {
        let text = self.image.as_str();
        let is_known = published_names().any(|name| name == text);
        if is_download(text) {
            Source::Url(text)
        } else if text.contains('/') || (!is_known && Path::new(text).is_file()) {
            Source::File(Path::new(text))
        } else {
            Source::Name(text.strip_prefix(IMAGE_OS).unwrap_or(text))
        }
    }

    /// The name of the image in the cluster. That of a file changes with the file, so that a
    /// rebuilt image is not mistaken for the stored one.
    fn name(&self) -> Result<ImageName, CommandError> {
        let identity = match self.source() {
            Source::Name(name) => {
                return ImageName::new(name).map_err(|_| unknown_image(name, &[]));
            }
            Source::Url(url) => url.to_owned(),
            Source::File(path) => {
                let file = path.metadata().map_err(file_error("read", path))?;
                if !file.is_file() || file.len() == 0 {
                    return Err(CommandError::argument(format!(
                        "{} is not an image",
                        path.display()
                    )));
                }
                format!("{} {} {} {}", file.ino(), file.len(), file.mtime(), file.mtime_nsec())
            }
        };
        let stem = default_name(&self.image).map_or("image".to_owned(), |name| name.to_string());
        let stem: String = stem.chars().take(STEM_CHARS_MAX).collect();
        let digest = Sha256::digest(format!("{identity} {:?}", self.checksum));
        ImageName::new(&format!("{stem}-{}", gantry_wire::hex(&digest[..4])))
            .map_err(CommandError::failure)
    }

    pub(super) fn os_name(&self) -> Result<String, CommandError> {
        Ok(format!("{IMAGE_OS}{}", self.name()?))
    }

    /// Checks all that can be checked without a cluster, so that none is created for a typo.
    pub(super) fn check(&self, ctx: &Context<'_>) -> Result<(), CommandError> {
        self.name()?;
        match self.source() {
            Source::Name(_) if self.checksum.is_some() => {
                Err(CommandError::argument("--checksum is only for a file or a URL"))
            }
            Source::Name(name) if self.published.download_opcode(name).is_none() => {
                find_place_for_cluster(ctx).map_or(Ok(()), |_| Err(unknown_image(name, &[])))
            }
            Source::Url(url) if self.checksum.is_none() && !url.starts_with("https://") => {
                Err(CommandError::argument("a download without HTTPS needs --checksum"))
            }
            Source::File(path) => File::open(path).map(drop).map_err(file_error("read", path)),
            _ => Ok(()),
        }
    }

    /// Returns the image, which is added to the cluster first if that lacks it.
    pub(super) async fn ensure(
        &self,
        ctx: &mut Context<'_>,
        launches: &mut Launches,
    ) -> Result<Image, CommandError> {
        let name = self.name()?;
        let client = ctx.client().await?;
        let mut info = client.query_cluster().await?;
        if info.cluster.images.iter().all(|image| image.name != name) {
            let addition = |source: String| ImageAdd {
                image_name: name.clone(),
                source,
                node_name: Some(info.master.name.clone()),
                checksum: self.checksum.clone(),
                checksums: None,
                signature: None,
                keyring: None,
                no_verify: false,
            };
            let op = match self.source() {
                Source::Name(name) => {
                    let op = self.published.download_opcode(name);
                    op.ok_or_else(|| unknown_image(name, &info.cluster.images))?
                }
                Source::Url(url) => {
                    ImageAdd { no_verify: self.checksum.is_none(), ..addition(url.into()) }
                }
                Source::File(path) => addition(upload(ctx, path, info.master.uuid).await?),
            };
            let is_download = is_download(&op.source);
            if is_download {
                ctx.warn(&format!("Downloading {}", op.source))?;
            }
            let added = launches.run_job(ctx, op, Creation::Image(name.clone())).await;
            added.map_err(|error| {
                if is_download {
                    error.hint("you can also download the image yourself, and give its file")
                } else {
                    error
                }
            })?;
            info = client.query_cluster().await?;
        }
        match info.cluster.images.into_iter().find(|image| image.name == name) {
            Some(image) if image.os_name().is_some() => Ok(image),
            Some(_) => Err(CommandError::argument(format!("{name} is an ISO, not a cloud image"))
                .hint("to install from it, use `gantry instance add --cdrom`")),
            None => Err(CommandError::failure(format!("image {name} was removed meanwhile"))),
        }
    }
}

fn unknown_image(name: &str, stored: &[Image]) -> CommandError {
    let mut names: Vec<String> = published_names().map(str::to_owned).collect();
    names.extend(stored.iter().map(|image| image.name.to_string()));
    names.sort_unstable();
    names.dedup();
    CommandError::argument(format!("there is no image or file {name}"))
        .hint(format!("choose one of {}, or give a file or a URL", names.join(", ")))
}

/// Sends a file to a node, which may be another machine. Returns its location for `ImageAdd`.
async fn upload(
    ctx: &mut Context<'_>,
    path: &Path,
    node: NodeUuid,
) -> Result<String, CommandError> {
    ctx.warn(&format!("Copying {} into the cluster", path.display()))?;
    let client = ctx.client().await?;
    let id = Uuid::new_v4();
    let send = async |step| client.upload_image(node, &UploadImage { upload: id, step }).await;
    let sending = async {
        let file = File::open(path).map_err(file_error("read", path))?;
        let n_bytes = file.metadata().map_err(file_error("read", path))?.len();
        let mut offset = 0;
        loop {
            let mut bytes = Vec::new();
            (&file)
                .take(FILE_CHUNK_BYTES as u64)
                .read_to_end(&mut bytes)
                .map_err(file_error("read", path))?;
            if bytes.is_empty() {
                return Ok(send(UploadStep::Finish).await?);
            }
            let next = offset + bytes.len() as u64;
            send(UploadStep::Append { offset, bytes }).await?;
            offset = next;
            if ctx.io.stderr_is_terminal {
                ctx.show_status(&format!("{} of {} MiB", offset >> 20, n_bytes >> 20))?;
            }
        }
    };
    let sent: Result<(), CommandError> = sending.await;
    if sent.is_err() {
        let _best_effort = send(UploadStep::Discard).await;
    }
    sent.map(|()| upload_location(id))
}
