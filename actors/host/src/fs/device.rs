//! Describes how a hypervisor accesses an attached disk.

use std::path::PathBuf;

/// How an attached disk is reached on its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Device {
    /// A file or a block device.
    Path(PathBuf),
    /// The hypervisor connects to Ceph directly.
    Rbd(RbdImage),
    /// No data: an entry in the list of a fake storage.
    Record,
}

/// An image in a Ceph cluster. Empty fields stand for Ceph's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RbdImage {
    /// The RADOS pool.
    pub pool: String,
    /// The namespace within the pool.
    pub namespace: String,
    /// The image name.
    pub name: String,
    /// The client's id.
    pub user: String,
    /// The path of the Ceph configuration file.
    pub conf: String,
}

impl RbdImage {
    /// Parses QEMU's syntax `rbd:POOL/[NAMESPACE/]IMAGE[:id=USER][:conf=PATH]`.
    #[must_use]
    pub fn from_uri(uri: &str) -> Option<Self> {
        let mut parts = uri.strip_prefix("rbd:")?.split(':');
        let path: Vec<&str> = parts.next()?.split('/').collect();
        let (pool, namespace, name) = match path[..] {
            _ if path.iter().any(|segment| segment.is_empty() || segment.contains(['@', '\\'])) => {
                return None;
            }
            [pool, name] => (pool.into(), String::new(), name.into()),
            [pool, namespace, name] => (pool.into(), namespace.into(), name.into()),
            _ => return None,
        };
        let mut image = Self { pool, namespace, name, ..Self::default() };
        for option in parts {
            match option.split_once('=')? {
                ("id", user) => image.user = user.into(),
                ("conf", path) => image.conf = path.into(),
                _ => return None,
            }
        }
        Some(image)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_is_read_completely_or_not_at_all() {
        let image = RbdImage::from_uri("rbd:p/n/i:id=u:conf=/c").expect("valid");
        let RbdImage { pool, namespace, name, user, conf } = image;
        assert_eq!([pool, namespace, name, user, conf], ["p", "n", "i", "u", "/c"]);
        for uri in ["nbd://h/i", "rbd:i", "rbd:p/", "rbd:p/i@snap", "rbd:p/i:mon_host=a"] {
            assert_eq!(RbdImage::from_uri(uri), None, "{uri}");
        }
    }
}
