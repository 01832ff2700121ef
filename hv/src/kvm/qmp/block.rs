//! QMP commands for block nodes, block jobs, dirty bitmaps and NBD exports.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::blockdev::{Blockdev, DirtyBitmap};
use super::command::commands;

commands! {
    "block-dirty-bitmap-add": BlockDirtyBitmapAdd<'_>;
    "block-dirty-bitmap-merge": BlockDirtyBitmapMerge<'_>;
    "block-dirty-bitmap-remove": BlockDirtyBitmapRemove<'_>;
    "block-export-add": BlockExportAdd<'_>;
    "block-job-cancel": BlockJobCancel<'_>;
    "block_resize": BlockResize<'_>;
    "block_set_io_throttle": BlockSetIoThrottle<'_>;
    "blockdev-add": BlockdevAdd;
    "blockdev-create": BlockdevCreate<'_>;
    "blockdev-del": BlockdevDel<'_>;
    "blockdev-mirror": BlockdevMirror<'_>;
    "blockdev-set-active": BlockdevSetActive;
    "job-cancel": JobCancel<'_>;
    "job-complete": JobComplete<'_>;
    "job-dismiss": JobDismiss<'_>;
    "job-pause": JobPause<'_>;
    "job-resume": JobResume<'_>;
    "nbd-server-start": NbdServerStart<'_>;
    "nbd-server-stop": NbdServerStop;
    "query-block": QueryBlock => Vec<BlockInfo>;
    "query-block-exports": QueryBlockExports => Vec<IgnoredAny>;
    "query-jobs": QueryJobs => Vec<JobInfo>;
    "query-named-block-nodes": QueryNamedBlockNodes => Vec<BlockDeviceInfo>;
}

#[derive(Serialize)]
pub(crate) struct BlockDirtyBitmapAdd<'a> {
    pub(crate) node: &'a str,
    pub(crate) name: &'a str,
    /// Bytes per bit.
    pub(crate) granularity: u32,
    pub(crate) disabled: bool,
}

#[derive(Serialize)]
pub(crate) struct BlockDirtyBitmapMerge<'a> {
    pub(crate) node: &'a str,
    pub(crate) target: &'a str,
    pub(crate) bitmaps: Vec<DirtyBitmap>,
}

#[derive(Serialize)]
pub(crate) struct BlockDirtyBitmapRemove<'a> {
    pub(crate) node: &'a str,
    pub(crate) name: &'a str,
}

#[derive(Serialize)]
#[serde(tag = "type", rename = "nbd", rename_all = "kebab-case")]
pub(crate) struct BlockExportAdd<'a> {
    pub(crate) id: &'a str,
    pub(crate) node_name: &'a str,
    pub(crate) name: String,
    pub(crate) writable: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) bitmaps: Vec<DirtyBitmap>,
}

#[derive(Serialize)]
pub(crate) struct BlockJobCancel<'a> {
    pub(crate) device: &'a str,
    /// If false, canceling a mirror job that is ready leaves a complete copy.
    pub(crate) force: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct BlockResize<'a> {
    pub(crate) node_name: &'a str,
    /// In bytes.
    pub(crate) size: u64,
}

/// Limits are per second, and 0 means none.
#[derive(Serialize)]
pub(crate) struct BlockSetIoThrottle<'a> {
    /// The id or QOM path of the device.
    pub(crate) id: &'a str,
    /// The devices of one group share their limits.
    pub(crate) group: &'a str,
    pub(crate) bps: u64,
    pub(crate) bps_rd: u64,
    pub(crate) bps_wr: u64,
    pub(crate) iops: u64,
    pub(crate) iops_rd: u64,
    pub(crate) iops_wr: u64,
}

/// Applies to all nodes. QEMU has it since 10.0.
#[derive(Serialize)]
pub(crate) struct BlockdevSetActive {
    pub(crate) active: bool,
}

#[derive(Serialize)]
pub(crate) struct BlockdevAdd(pub(crate) Blockdev);

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct BlockdevCreate<'a> {
    pub(crate) job_id: &'a str,
    pub(crate) options: CreateOptions<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct BlockdevDel<'a> {
    pub(crate) node_name: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct BlockdevMirror<'a> {
    pub(crate) job_id: &'a str,
    pub(crate) device: &'a str,
    pub(crate) target: &'a str,
    pub(crate) sync: MirrorSyncMode,
    pub(crate) auto_dismiss: bool,
}

#[derive(Serialize)]
pub(crate) struct JobCancel<'a> {
    pub(crate) id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct JobComplete<'a> {
    pub(crate) id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct JobDismiss<'a> {
    pub(crate) id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct JobPause<'a> {
    pub(crate) id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct JobResume<'a> {
    pub(crate) id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct NbdServerStart<'a> {
    pub(crate) addr: SocketAddressLegacy<'a>,
}

#[derive(Serialize)]
pub(crate) struct NbdServerStop;

#[derive(Serialize)]
pub(crate) struct QueryBlock;

#[derive(Serialize)]
pub(crate) struct QueryBlockExports;

#[derive(Serialize)]
pub(crate) struct QueryJobs;

#[derive(Serialize)]
pub(crate) struct QueryNamedBlockNodes {
    /// Leaves out the backing chain of each node.
    pub(crate) flat: bool,
}

#[derive(Serialize)]
#[serde(tag = "driver", rename_all = "kebab-case")]
pub(crate) enum CreateOptions<'a> {
    Qcow2 { file: &'a str, size: u64 },
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum MirrorSyncMode {
    Full,
    /// Copies only the data in the topmost image, not its backing files.
    Top,
    /// Copies only what the guest writes from now on.
    None,
}

#[derive(Serialize)]
#[serde(tag = "type", content = "data", rename_all = "kebab-case")]
pub(crate) enum SocketAddressLegacy<'a> {
    Fd { str: &'a str },
}

/// A drive of the guest.
#[derive(Deserialize)]
pub(crate) struct BlockInfo {
    /// The id or QOM path of the device.
    pub(crate) qdev: Option<String>,
    pub(crate) inserted: Option<BlockDeviceInfo>,
}

impl BlockInfo {
    pub(crate) fn uses(&self, node: &str) -> bool {
        self.inserted.as_ref().is_some_and(|inserted| inserted.is_named(node))
    }
}

/// A node of the block graph.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct BlockDeviceInfo {
    pub(crate) node_name: Option<String>,
    pub(crate) image: ImageInfo,
    #[serde(default)]
    pub(crate) dirty_bitmaps: Vec<BlockDirtyInfo>,
}

impl BlockDeviceInfo {
    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.node_name.as_deref() == Some(name)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ImageInfo {
    /// In bytes.
    pub(crate) virtual_size: u64,
}

#[derive(Deserialize)]
pub(crate) struct BlockDirtyInfo {
    /// `None` for the bitmap of a job.
    pub(crate) name: Option<String>,
    /// The number of dirty bytes.
    pub(crate) count: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct JobInfo {
    pub(crate) id: String,
    pub(crate) status: JobStatus,
    pub(crate) current_progress: u64,
    pub(crate) total_progress: u64,
    pub(crate) error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum JobStatus {
    /// A mirror has copied everything once, and waits to be completed.
    Ready,
    /// QEMU calls a paused job that was ready "standby".
    #[serde(alias = "standby")]
    Paused,
    Concluded,
    #[serde(other)]
    Other,
}
