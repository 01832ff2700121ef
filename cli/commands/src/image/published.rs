//! Debian's cloud images, which `gantry instance add` fetches when it first needs one.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::images::{image_name_of, is_download};
use gantry_model::names::ImageName;
use gantry_model::opcodes::ImageAdd;

const DEFAULT_MIRROR: &str = "https://cloud.debian.org/images/cloud";

/// Image names with their Debian code names.
const RELEASES: [(&str, &str); 2] = [("debian-12", "bookworm"), ("debian-13", "trixie")];

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PublishedArgs {
    /// Where image:debian-12 or image:debian-13 is fetched if the cluster lacks it
    ///
    /// The default is `https://cloud.debian.org/images/cloud`. The checksum comes from there too.
    #[arg(long, value_name = "URL", value_parser = parse_url)]
    image_mirror: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("it must be an http or https URL")]
struct NotAnHttpUrl;

fn parse_url(text: &str) -> Result<String, NotAnHttpUrl> {
    is_download(text).then(|| text.to_owned()).ok_or(NotAnHttpUrl)
}

impl PublishedArgs {
    fn download_opcode(&self, os: &str) -> Option<ImageAdd> {
        let (name, release) =
            RELEASES.into_iter().find(|(name, _)| Some(*name) == image_name_of(os))?;
        let site = self.image_mirror.as_deref().unwrap_or(DEFAULT_MIRROR).trim_end_matches('/');
        Some(ImageAdd {
            image_name: ImageName::new(name).ok()?,
            source: format!("{site}/{release}/latest/{name}-generic-amd64.qcow2"),
            checksums: Some(format!("{site}/{release}/latest/SHA512SUMS")),
            node_name: None,
            checksum: None,
            signature: None,
            keyring: None,
            no_verify: false,
        })
    }

    /// Returns the opcode that downloads the image for `os`, if that is a published image which
    /// the cluster does not have yet.
    pub(crate) async fn download_if_missing(
        &self,
        ctx: &mut Context<'_>,
        os: &str,
    ) -> Result<Option<ImageAdd>, CommandError> {
        let Some(add) = self.download_opcode(os) else { return Ok(None) };
        let images = ctx.client().await?.query_cluster().await?.cluster.images;
        Ok(images.iter().all(|image| image.name != add.image_name).then_some(add))
    }
}
