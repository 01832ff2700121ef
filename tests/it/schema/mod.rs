//! Schema lock: prevents accidental changes to stored formats and to messages.
//!
//! `formats.json` has the schema of every format, and each named type once. After a change the test
//! fails until `GANTRY_BLESS=1` has written the file again. A release copies it to
//! `released.json`, and a format must stay compatible with that file or get a higher version.

mod api;
mod compare;
mod lock;
mod messages;
mod tests;

use std::path::{Path, PathBuf};

use gantry_backup::{BackupHeader, FORMAT_VERSION};
use gantry_engine::state::{ClusterState, Entry, HistoryRecord, STATE_LEVEL};
use gantry_master::job::hosting::{
    AcquireHosted, CommitHosted, HostJob, HostedJobChanged, HostedJobUpdate,
};
use gantry_model::config::MasterIp;
use gantry_model::config::description::{DESCRIPTION_VERSION, InstanceDescription};
use gantry_model::formats::Format;
use gantry_model::jobs::steps::StepResult;
use gantry_model::messages::{CallNode, LocalAction};
use gantry_node::journal::LastStart;
use gantry_store::formats::{
    HISTORY_VERSION, LOG_VERSION, LogRecord, RaftReply, RaftRequest, SNAPSHOT_VERSION,
    SegmentHeader, SegmentSeal, SnapshotHeader, SnapshotItem, VoteRepr, WIRE_VERSION,
};
use serde_json::Value;

use self::lock::{BLESS_VARIABLE, Formats, verify};

/// Returns every format that outlives an upgrade. The formats of log entries, of plans and of the
/// state use the state level as their version.
fn formats() -> Value {
    let journal = u32::try_from(gantry_node::journal::FORMAT).expect("a small number");
    Formats::default()
        .with::<Entry>("entry", STATE_LEVEL)
        .with::<ClusterState>("cluster-state", STATE_LEVEL)
        .with::<SnapshotItem>("snapshot-item", STATE_LEVEL)
        .with::<HistoryRecord>("history-record", STATE_LEVEL)
        .with::<LogRecord>("log-record", LOG_VERSION)
        .with::<VoteRepr>("log-vote", LOG_VERSION)
        .with::<SnapshotHeader>("snapshot-head", SNAPSHOT_VERSION)
        .with::<SegmentHeader>("history-head", HISTORY_VERSION)
        .with::<SegmentSeal>("history-seal", HISTORY_VERSION)
        .with::<RaftRequest>("raft-request", WIRE_VERSION)
        .with::<RaftReply>("raft-reply", WIRE_VERSION)
        .with::<BackupHeader>("backup-header", FORMAT_VERSION)
        .with::<InstanceDescription>("instance-description", DESCRIPTION_VERSION)
        .with::<CallNode>("journal/intent", journal)
        .with::<StepResult>("journal/result", journal)
        .with::<LastStart>("journal/last-start", journal)
        .with::<LocalAction>("journal/local-action", journal)
        .with::<MasterIp>("journal/address", journal)
        .with_all(gantry_hv::record_formats())
        .with_all(gantry_ops::plan_formats())
        .with_all(message_formats())
        .into_document()
}

fn message_formats() -> Vec<Format> {
    let mut formats = gantry_model::messages::formats();
    formats.extend([
        Format::of_message::<HostJob>(),
        Format::of_message::<HostedJobChanged>(),
        Format::of_message::<AcquireHosted>(),
        Format::of_message::<HostedJobUpdate>(),
        Format::of_message::<CommitHosted>(),
    ]);
    formats
}

/// The folders with what each release has written.
fn list_releases() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(samples_dir()).expect("the samples");
    let releases: Vec<_> =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty());
    releases
}

fn samples_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("samples")
}

#[test]
fn formats_match_the_lock_file() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("it/schema");
    let bless = std::env::var(BLESS_VARIABLE).is_ok_and(|value| value == "1");
    verify(&dir, &formats(), bless).expect("the formats are locked");
}

// A reader rejects an unknown state by its level, so only the level's format must never change.
#[test]
fn the_snapshot_header_format_includes_only_the_state_level() {
    let types = &formats()["$defs"];
    let state = &types["SnapshotHeader"]["properties"]["state"];
    assert_eq!(state["$ref"], "#/$defs/StatePrefix");
    let state = types["StatePrefix"]["properties"].as_object().expect("fields");
    assert_eq!(state.keys().collect::<Vec<_>>(), ["level"]);
}
