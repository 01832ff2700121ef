//! On-disk format of a history segment.

use gantry_model::ids::JobId;
use gantry_model::units::Timestamp;
use serde::{Deserialize, Serialize};

/// The header of a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SegmentHeader {
    /// Position of its first record.
    pub first: u64,
    /// The hash chain before that record.
    pub chain: String,
}

/// The footer of a sealed segment. It lets readers skip the segment without reading the records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SegmentSeal {
    /// Number of records.
    pub count: u64,
    /// The hash chain after the last record.
    pub chain: String,
    /// Timestamp of the newest record.
    pub newest: Timestamp,
    /// The lowest and the highest job ID, if the segment contains jobs.
    pub jobs: Option<(JobId, JobId)>,
    /// Number of records that are configuration changes.
    pub changes: u64,
}
