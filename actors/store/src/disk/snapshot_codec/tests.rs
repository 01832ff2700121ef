//! Tests for decoding snapshots of supported and unsupported state levels.

use gantry_engine::state::{STATE_LEVEL, STATE_LEVELS};
use gantry_model::config::{Cluster, DiskTemplate};
use gantry_model::ids::ClusterUuid;
use gantry_model::names::ClusterName;
use gantry_model::units::Timestamp;
use uuid::Uuid;

use super::*;
use crate::formats::{LogIdRepr, MembershipAt};

/// Encodes a snapshot of an empty cluster with the given state level and disk templates.
fn snapshot(level: u32, templates: &[DiskTemplate]) -> Bytes {
    let name = ClusterName::new("cluster.t").expect("valid");
    let cluster = Cluster {
        enabled_disk_templates: templates.to_vec(),
        ..Cluster::new(ClusterUuid(Uuid::nil()), name, Timestamp(1))
    };
    let state = ClusterState { level, cluster: Some(Arc::new(cluster)), ..Default::default() };
    encode(SnapshotHeader {
        last: LogIdRepr { term: 1, index: 1 },
        membership: MembershipAt::default(),
        at: Timestamp(1),
        state_hash: String::new(),
        n_items: 0,
        state,
    })
    .expect("encodes")
}

fn templates(bytes: &[u8], levels: Levels) -> Vec<DiskTemplate> {
    let head = decode(bytes, levels).expect("known");
    head.state.cluster.as_ref().expect("there is one").enabled_disk_templates.clone()
}

#[test]
fn unknown_variant_from_a_newer_level_is_reported_as_a_level_error() {
    let known = snapshot(STATE_LEVEL, &[DiskTemplate::SharedFile]);
    assert_eq!(templates(&known, STATE_LEVELS), [DiskTemplate::SharedFile]);
    // The same snapshot from a newer release, with a higher level and an unknown template.
    let mut newer = snapshot(STATE_LEVEL + 1, &[DiskTemplate::SharedFile]).to_vec();
    let template = b"sharedfile";
    while let Some(offset) = newer.windows(template.len()).position(|part| part == template) {
        newer[offset..offset + template.len()].copy_from_slice(b"holography");
    }
    let end = newer.len() - CHECKSUM_BYTES;
    let sum = file_checksum(&newer[..end]);
    newer[end..].copy_from_slice(&sum);
    let error = decode_header(&newer, STATE_LEVELS).expect_err("not known");
    let DiskError::Level { source, .. } = &error else { panic!("{error}") };
    assert_eq!(*source, LevelError::TooNew { found: STATE_LEVEL + 1, known: STATE_LEVEL });
}
