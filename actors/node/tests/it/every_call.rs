//! One example of each node call.

use gantry_model::config::adoption::GuestOwner;
use gantry_model::config::drills::BootSign;
use gantry_model::config::{BulkAddress, StreamCount};
use gantry_model::config::{MemoryId, MirrorRole, Volume};
use gantry_model::hooks::HookPhase;
use gantry_model::ids::{RunEpoch, SuspensionUuid};
use gantry_model::oob::OobAction;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::*;
use gantry_model::rpc::calls::{
    InstanceMoveChanges, InstanceReplica, MoveChangesStage, ReplicaStage,
};
use gantry_model::units::{MiB, Millis, Timestamp};
use gantry_storage::conformance::new_disk;
use uuid::Uuid;

use crate::fixture::*;
use crate::oob::oob;

/// Another disk of the same size, to copy from.
pub(crate) fn source_disk(fixture: &Fixture) -> Volume {
    let uuid = gantry_model::ids::DiskUuid(uuid::Uuid::from_u128(0x0419));
    Volume { uuid, location: rename(fixture).from, ..disk(fixture) }
}

fn clone_disk(fixture: &Fixture) -> DiskClone {
    let from = source_disk(fixture);
    let action =
        CloneAction::Copy { offset: MiB(0), size: from.size, target: TargetContent::Zeros };
    DiskClone { disk: disk(fixture), from, version: DiskVersion::Current, action }
}

/// A fetch from a node that this node has no link to.
fn fetch(fixture: &Fixture) -> DiskFetch {
    let disk = disk(fixture);
    let from = source_disk(fixture).uuid;
    let source_address = BulkAddress { daemon: "127.0.0.1:1".into(), secondary_ip: None };
    let offset = MiB(0);
    let size = MiB(1);
    DiskFetch {
        disk,
        offset,
        size,
        target: TargetContent::Zeros,
        from,
        version: DiskVersion::Current,
        source: NODE,
        source_address,
        streams: StreamCount::DEFAULT,
        compression: 0,
    }
}

pub(crate) fn snapshot(fixture: &Fixture, action: SnapshotAction) -> InstanceSnapshot {
    let snapshot = gantry_model::ids::SnapshotUuid(Uuid::max());
    let hypervisor = HypervisorKind::Fake;
    InstanceSnapshot {
        instance: WEB1,
        hypervisor,
        snapshot,
        disks: vec![disk(fixture)],
        action,
        memory: None,
    }
}

pub(crate) fn save() -> InstanceSavedMemory {
    InstanceSavedMemory {
        instance: WEB1,
        hypervisor: HypervisorKind::Fake,
        memory: MemoryId::Suspension(SuspensionUuid(Uuid::max())),
        action: MemoryAction::Save(RunEpoch(1)),
    }
}

/// One example of every call. A new call in the model's table must be added here.
pub(crate) fn every_call(fixture: &Fixture) -> Vec<NodeCall> {
    let image = fixture.image().display().to_string();
    let hypervisor = HypervisorKind::Fake;
    let calls: Vec<NodeCall> = vec![
        new_disk(&disk(fixture)).into(),
        DiskRemove { disk: disk(fixture), undoes_creation: false }.into(),
        DiskWriteImage { disk: disk(fixture), image: image.clone() }.into(),
        DiskWipe { disk: disk(fixture), offset: MiB(0), size: MiB(1) }.into(),
        DiskGrow { disk: grown_disk(fixture) }.into(),
        rename(fixture).into(),
        DiskSetRole { disk: replica(), role: MirrorRole::Primary, force: false }.into(),
        DiskAwaitSync { disk: replica(), report_after: None }.into(),
        DiskChangeReplica { disk: replica(), change: ReplicaChange::Connect }.into(),
        DiskActivate { disk: replica(), active: true }.into(),
        DiskFence { disk: disk(fixture) }.into(),
        DiskCopy { disk: disk(fixture), from: source_disk(fixture) }.into(),
        clone_disk(fixture).into(),
        DiskOffer { disk: disk(fixture), version: DiskVersion::Current, to: Some(NODE) }.into(),
        fetch(fixture).into(),
        start(1).into(),
        stop(1_000).into(),
        reboot().into(),
        InstanceAccept {
            spec: spec(2),
            from: NODE,
            with_disks: false,
            direct_switchover: true,
            channels: 0,
        }
        .into(),
        InstanceChangeOwner { spec: spec(1), owner: Some(GuestOwner::Gantry) }.into(),
        InstanceDiscard { instance: WEB1, hypervisor, epoch: RunEpoch(2), disks: Vec::new() }
            .into(),
        migrate().into(),
        InstanceResizeDisk { hypervisor, disk: grown_disk(fixture) }.into(),
        InstanceHotplug {
            instance: WEB1,
            hypervisor,
            change: Hotplug::AddDisk(disk(fixture), None),
        }
        .into(),
        InstanceResume {
            instance: WEB1,
            hypervisor,
            epoch: RunEpoch(1),
            rest_from: None,
            paused: false,
        }
        .into(),
        save().into(),
        InstanceLoad { spec: spec(2), memory: save().memory }.into(),
        snapshot(fixture, SnapshotAction::Take).into(),
        InstanceCopyDisks {
            instance: WEB1,
            hypervisor,
            disks: Vec::new(),
            stage: CopyStage::Abandon,
        }
        .into(),
        missing_script().into(),
        InstanceRunHelper {
            spec: spec(1),
            image: image.clone(),
            timeout: Millis(1_000),
            script: None,
        }
        .into(),
        InstanceAwaitBoot {
            instance: WEB1,
            hypervisor,
            sign: BootSign::Console("GUEST UP".into()),
            timeout: Millis(1_000),
        }
        .into(),
        InstanceMoveChanges {
            instance: WEB1,
            disks: Vec::new(),
            migrated: None,
            stage: MoveChangesStage::Offer { to: NODE },
        }
        .into(),
        InstanceReplica { instance: WEB1, disks: Vec::new(), stage: ReplicaStage::Recover(None) }
            .into(),
        capture().into(),
        dump(fixture).into(),
        begin_export().into(),
        store_image(fixture).into(),
        prepare_repository(fixture).into(),
        NodeFirewall::default().into(),
        NodeDelay::new(Millis(500)).into(),
        NodeLeave {}.into(),
        NodeTrust { bundle: "two CAs".into() }.into(),
        NodeRenewCertificate { authority: AUTHORITY.into(), issued_from: Timestamp(1) }.into(),
        oob(OobAction::PowerOff).into(),
        hooks(HookPhase::Post).into(),
        NodeRunRestricted { command: "df".into(), timeout: Millis(1_000) }.into(),
        NodePowerCycle { boot: Uuid::max() }.into(),
        NodeReportReplicas {}.into(),
        StorageModify { name: "/dev/sdb".into(), allocatable: false }.into(),
        StorageRepair { group: "vg0".into(), remove_volumes: false }.into(),
    ];
    let names: Vec<_> = calls.iter().map(NodeCall::wire_name).collect();
    assert_eq!(names, NodeCall::ALL, "every call of the table is tested");
    calls
}

/// A capture without disks, because snapshots need LVM, which only the lab tests have.
fn capture() -> gantry_model::rpc::calls::InstanceCapture {
    let hypervisor = HypervisorKind::Fake;
    let disks = Vec::new();
    gantry_model::rpc::calls::InstanceCapture { instance: WEB1, hypervisor, disks, take: true }
}

fn dump(fixture: &Fixture) -> gantry_model::rpc::calls::InstanceDump {
    gantry_model::rpc::calls::InstanceDump {
        disk: disk(fixture),
        direction: gantry_model::rpc::calls::DumpDirection::Export,
        script: None,
        export_node: NODE,
        export_node_address: BulkAddress::default(),
        foreign: None,
        file: "dump".into(),
        compression: 0,
        size: MiB(64),
    }
}

fn begin_export() -> gantry_model::rpc::calls::NodeExport {
    gantry_model::rpc::calls::NodeExport::Begin { name: spec(1).name, instance: WEB1, from: NODE }
}

fn store_image(fixture: &Fixture) -> gantry_model::rpc::calls::NodeImage {
    let source = gantry_model::config::images::ImageSource {
        image: fixture.image().display().to_string(),
        checksum: None,
        checksums: None,
        signature: None,
        keyring: None,
    };
    let action = gantry_model::rpc::calls::ImageAction::Store { source };
    gantry_model::rpc::calls::NodeImage { image: gantry_model::ids::ImageUuid(WEB1.0), action }
}

pub(crate) fn prepare_repository(fixture: &Fixture) -> gantry_model::rpc::calls::NodeBackup {
    let location = fixture.dir.path().join("backups").display().to_string();
    let secrets = [("key".into(), "5e".repeat(32))].into_iter().collect();
    let name = "main".parse().expect("a name");
    gantry_model::rpc::calls::NodeBackup {
        task_id: WEB1.0,
        repository: Box::new(gantry_model::config::backups::Repository::new(
            name, location, secrets,
        )),
        action: gantry_model::rpc::calls::BackupAction::Prepare,
        report_after: Some(Millis(5_000)),
    }
}

fn missing_script() -> gantry_model::rpc::calls::InstanceRunOsScript {
    gantry_model::rpc::calls::InstanceRunOsScript {
        instance: WEB1,
        os: "missing".into(),
        script: gantry_model::config::os::OsScript::Create,
        disks: Vec::new(),
        env: Default::default(),
        private: Default::default(),
        secret: Default::default(),
    }
}
