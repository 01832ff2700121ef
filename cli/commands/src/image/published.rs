//! The cloud images of distributions, which are fetched when an instance first needs one.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::images::{image_name_of, is_download};
use gantry_model::names::ImageName;
use gantry_model::opcodes::ImageAdd;

/// A distribution's site, and the account that its images have.
struct Distribution {
    site: &'static str,
    user: &'static str,
}

const DEBIAN: Distribution =
    Distribution { site: "https://cloud.debian.org/images/cloud", user: "debian" };
const UBUNTU: Distribution =
    Distribution { site: "https://cloud-images.ubuntu.com/releases", user: "ubuntu" };
const ALMALINUX: Distribution =
    Distribution { site: "https://repo.almalinux.org/almalinux", user: "almalinux" };
const ALPINE: Distribution =
    Distribution { site: "https://dl-cdn.alpinelinux.org/alpine", user: "alpine" };

/// An image for amd64. `file` and `checksums` are in `directory` of the distribution's site.
struct Published {
    name: &'static str,
    distribution: Distribution,
    directory: &'static str,
    file: &'static str,
    checksums: &'static str,
}

const PUBLISHED: [Published; 7] = [
    Published {
        name: "debian-12",
        distribution: DEBIAN,
        directory: "bookworm/latest",
        file: "debian-12-generic-amd64.qcow2",
        checksums: "SHA512SUMS",
    },
    Published {
        name: "debian-13",
        distribution: DEBIAN,
        directory: "trixie/latest",
        file: "debian-13-generic-amd64.qcow2",
        checksums: "SHA512SUMS",
    },
    Published {
        name: "ubuntu-24.04",
        distribution: UBUNTU,
        directory: "24.04/release",
        file: "ubuntu-24.04-server-cloudimg-amd64.img",
        checksums: "SHA256SUMS",
    },
    Published {
        name: "ubuntu-26.04",
        distribution: UBUNTU,
        directory: "26.04/release",
        file: "ubuntu-26.04-server-cloudimg-amd64.img",
        checksums: "SHA256SUMS",
    },
    Published {
        name: "almalinux-9",
        distribution: ALMALINUX,
        directory: "9/cloud/x86_64/images",
        file: "AlmaLinux-9-GenericCloud-latest.x86_64.qcow2",
        checksums: "CHECKSUM",
    },
    Published {
        name: "almalinux-10",
        distribution: ALMALINUX,
        directory: "10/cloud/x86_64/images",
        file: "AlmaLinux-10-GenericCloud-latest.x86_64.qcow2",
        checksums: "CHECKSUM",
    },
    // Alpine has no name for its latest image.
    Published {
        name: "alpine-3.24",
        distribution: ALPINE,
        directory: "v3.24/releases/cloud",
        file: "generic_alpine-3.24.1-x86_64-bios-cloudinit-r0.qcow2",
        checksums: "generic_alpine-3.24.1-x86_64-bios-cloudinit-r0.qcow2.sha512",
    },
];

fn find(name: &str) -> Option<&'static Published> {
    PUBLISHED.iter().find(|image| image.name == name)
}

/// The names of the images that Gantry can download.
pub(crate) fn published_names() -> impl Iterator<Item = &'static str> {
    PUBLISHED.iter().map(|image| image.name)
}

/// The account that gets the ssh keys in a published image.
pub(crate) fn default_user(image: &str) -> Option<&'static str> {
    find(image).map(|image| image.distribution.user)
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PublishedArgs {
    /// Where a known image such as debian-13 is fetched if the cluster lacks it
    ///
    /// The site must have the layout of the distribution's own, such as
    /// `https://cloud.debian.org/images/cloud`. The checksum comes from there too.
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
    /// Returns the opcode that downloads the image with this name, if it is a published one.
    pub(crate) fn download_opcode(&self, name: &str) -> Option<ImageAdd> {
        let Published { distribution, directory, file, checksums, .. } = find(name)?;
        let site = self.image_mirror.as_deref().unwrap_or(distribution.site).trim_end_matches('/');
        Some(ImageAdd {
            image_name: ImageName::new(name).ok()?,
            source: format!("{site}/{directory}/{file}"),
            checksums: Some(format!("{site}/{directory}/{checksums}")),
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
        let add = image_name_of(os).and_then(|name| self.download_opcode(name));
        let Some(add) = add else { return Ok(None) };
        let images = ctx.client().await?.query_cluster().await?.cluster.images;
        Ok(images.iter().all(|image| image.name != add.image_name).then_some(add))
    }
}
