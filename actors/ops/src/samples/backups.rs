//! Sample opcodes for repositories and backups.

use gantry_model::config::DiskTemplate;
use gantry_model::config::backups::{BackupId, BackupInfo};
use gantry_model::config::description::{FoundBackup, StoredDescription};
use gantry_model::opcodes::OpCode;
use serde_json::{Value, json};

use super::Sample;
use super::disks::{with_drbd, with_stopped};
use super::exports::{import, with_kvm, with_running};
use super::model::op;
use crate::fixture::Fixture;
use crate::steps::description::describe_with_defaults;

fn add_repository(overrides: Value) -> OpCode {
    let mut fields =
        json!({ "name": "main", "place": "/srv/b", "secrets": { "key": "5e".repeat(32) } });
    for (key, value) in overrides.as_object().into_iter().flatten() {
        fields[key] = value.clone();
    }
    op("REPOSITORY_SET", fields)
}

pub(crate) fn with_repository(mut fixture: Fixture) -> Fixture {
    fixture.run(add_repository(json!({})));
    fixture
}

/// An unsigned backup of `web1`.
pub(crate) fn backup_of(fixture: &Fixture) -> Box<FoundBackup> {
    let description = describe_with_defaults(&fixture.state, fixture.instance()).expect("valid");
    Box::new(FoundBackup {
        id: BackupId(1),
        disk_sizes: Vec::new(),
        is_signed: false,
        harmless_private: crate::find_harmless_private(&description.osparams_private),
        description: StoredDescription::new(description).expect("encodes"),
    })
}

pub(crate) fn catalog() -> Vec<BackupInfo> {
    vec![BackupInfo::unreadable(BackupId(1), None, 1)]
}

pub(crate) fn drill() -> OpCode {
    op("BACKUP_DRILL", json!({ "instance_name": "web1", "pattern": "login:" }))
}

/// The instance of the stored backup is running.
pub(crate) fn with_original() -> Fixture {
    with_repository(with_running())
}

pub(super) fn all() -> Vec<Sample> {
    let named = |name, op, fixture| Sample { name, op, fixture: with_repository(fixture) };
    let web1 = || json!({ "instance_name": "web1" });
    let stopped = || with_stopped(DiskTemplate::Drbd);
    let first_disk = json!({ "instance_name": "web1", "disks": [0] });
    let live = json!({ "mode": "restore", "live": true, "hypervisor": "kvm" });
    let scheduled = json!({ "schedule": "30 2 * * MON-FRI", "time_zone": "Europe/Berlin" });
    let mut with_far = Fixture::new();
    with_far.run(add_repository(json!({ "name": "far", "place": "/srv/far" })));
    vec![
        Sample { name: "add repository", op: add_repository(scheduled), fixture: Fixture::new() },
        named(
            "remove repository",
            op("REPOSITORY_REMOVE", json!({ "name": "main" })),
            Fixture::new(),
        ),
        named("list repositories", op("REPOSITORY_QUERY", json!({})), Fixture::new()),
        named("back up running", op("BACKUP_CREATE", web1()), with_drbd()),
        named("back up stopped", op("BACKUP_CREATE", web1()), stopped()),
        named("catalog", op("BACKUP_CATALOG", web1()), Fixture::new()),
        named("verify backups", op("BACKUP_VERIFY", web1()), Fixture::new()),
        Sample { name: "drill", op: drill(), fixture: with_original() },
        named(
            "protect",
            op("BACKUP_PROTECT", json!({ "backup": BackupId(1).to_string(), "protected": true })),
            Fixture::new(),
        ),
        named(
            "copy backups",
            op("BACKUP_COPY", json!({ "repository": "far", "source": "main" })),
            with_far,
        ),
        named("prune", op("BACKUP_PRUNE", json!({})), Fixture::new()),
        named("restore", import(json!({ "mode": "restore" })), Fixture::new()),
        named("restore live", import(live), with_kvm()),
        named("restore a disk", op("BACKUP_RESTORE_DISKS", first_disk), stopped()),
    ]
}
