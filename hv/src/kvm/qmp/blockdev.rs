//! The description of a block node: `BlockdevOptions` in qemu-qmp-ref(7).

use std::path::Path;

use serde::Serialize;

/// The options of a block node. An option that is `None` is inherited from the parent node, or has
/// QEMU's default.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Blockdev {
    #[serde(flatten)]
    pub(crate) driver: BlockDriver,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) read_only: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cache: Option<CacheOptions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) discard: Option<Discard>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) detect_zeroes: Option<Discard>,
}

impl Blockdev {
    pub(crate) fn new(driver: BlockDriver) -> Self {
        Self {
            driver,
            node_name: None,
            read_only: None,
            cache: None,
            discard: None,
            detect_zeroes: None,
        }
    }

    pub(crate) fn file(path: &Path) -> Self {
        Self::new(BlockDriver::File { filename: path.to_string_lossy().into_owned(), aio: None })
    }

    pub(crate) fn with_name(self, name: &str) -> Self {
        Self { node_name: Some(name.to_owned()), ..self }
    }

    /// The node that accesses the storage: the one below a raw format node, or else this one.
    pub(crate) fn protocol_node(&mut self) -> &mut Self {
        match self.driver {
            BlockDriver::Raw { ref mut file, .. } => file,
            _ => self,
        }
    }
}

/// The driver of a block node, with its options. `file`, `target` and `backing` are the names of
/// other nodes.
#[derive(Serialize)]
#[serde(tag = "driver", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub(crate) enum BlockDriver {
    CopyBeforeWrite {
        file: String,
        target: String,
        on_cbw_error: OnCbwError,
        /// In seconds.
        cbw_timeout: u32,
    },
    File {
        filename: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        aio: Option<&'static str>,
    },
    #[serde(rename = "host_device")]
    HostDevice {
        filename: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        aio: Option<&'static str>,
    },
    Nbd {
        server: SocketAddress,
        #[serde(skip_serializing_if = "Option::is_none")]
        export: Option<String>,
        /// How many seconds requests wait for a lost server.
        reconnect_delay: u32,
    },
    /// A disk of `size` bytes that stores nothing.
    NullCo {
        size: u64,
    },
    Qcow2 {
        file: String,
        backing: String,
    },
    Raw {
        file: Box<Blockdev>,
        /// Hides everything beyond this number of bytes.
        #[serde(skip_serializing_if = "Option::is_none")]
        size: Option<u64>,
    },
    Rbd {
        pool: String,
        image: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        namespace: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        user: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        conf: String,
    },
    SnapshotAccess {
        file: String,
    },
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct CacheOptions {
    pub(crate) direct: bool,
    pub(crate) no_flush: bool,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Discard {
    Unmap,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OnCbwError {
    /// The guest's write succeeds, and the snapshot becomes unreadable.
    BreakSnapshot,
}

#[derive(Clone, Serialize)]
pub(crate) struct DirtyBitmap {
    pub(crate) node: String,
    pub(crate) name: String,
}

impl DirtyBitmap {
    pub(crate) fn new(node: &str, name: &str) -> Self {
        Self { node: node.to_owned(), name: name.to_owned() }
    }
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub(crate) enum SocketAddress {
    Fd { str: String },
    Unix { path: String },
}
