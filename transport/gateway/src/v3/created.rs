//! Names what a job has created, with the paths at which it can be read.

use gantry_api::{self as api, CreatedKind as Kind};
use gantry_model::jobs::OpRecord;
use gantry_model::objects::{Created, ObjectRef};
use gantry_model::opcodes::{JobStatus, OpCode};

pub(super) fn by_opcode(op: &OpRecord) -> Vec<api::Created> {
    match &op.input.op {
        OpCode::BackupCreate(_) => Vec::from_iter(backup(op)),
        OpCode::NetworkAddForward(forward) if op.status == JobStatus::Success => {
            let (network, port) = (&forward.network_name, forward.port);
            let path = format!("/3/networks/{network}/forwards/{}/{}", port.transport, port.number);
            vec![api::Created { kind: Kind::Forward, path, uuid: None }]
        }
        // It removes its temporary instance again.
        OpCode::BackupDrill(_) => Vec::new(),
        _ => op.created.iter().filter_map(describe).collect(),
    }
}

/// A backup is in its repository, and not in the configuration.
fn backup(op: &OpRecord) -> Option<api::Created> {
    let OpCode::BackupCreate(request) = &op.input.op else { return None };
    let id = op.result.as_ref()?.as_str()?;
    let path = format!("/3/repositories/{}/backups/{id}", request.repository.as_ref()?);
    Some(api::Created { kind: Kind::Backup, path, uuid: None })
}

fn describe(created: &Created) -> Option<api::Created> {
    let (kind, path, uuid) = match created {
        Created::Object { object, uuid } => {
            let (kind, collection) = collection_of(object)?;
            (kind, format!("{collection}/{}", object.name()), *uuid)
        }
        Created::Disk { instance, uuid } => {
            (Kind::Disk, format!("instances/{instance}/disks/{uuid}"), Some(*uuid))
        }
        Created::Interface { instance, uuid } => {
            (Kind::Interface, format!("instances/{instance}/interfaces/{uuid}"), Some(*uuid))
        }
        Created::Snapshot { instance, name } => {
            (Kind::Snapshot, format!("instances/{instance}/snapshots/{name}"), None)
        }
    };
    Some(api::Created { kind, path: format!("/3/{path}"), uuid })
}

fn collection_of(object: &ObjectRef) -> Option<(Kind, &'static str)> {
    Some(match object {
        ObjectRef::Instance(_) => (Kind::Instance, "instances"),
        ObjectRef::Node(_) => (Kind::Node, "nodes"),
        ObjectRef::Group(_) => (Kind::Group, "groups"),
        ObjectRef::Network(_) => (Kind::Network, "networks"),
        ObjectRef::RuleSet(_) => (Kind::RuleSet, "firewall"),
        ObjectRef::PciPool(_) => (Kind::PciPool, "pci-pools"),
        ObjectRef::Image(_) => (Kind::Image, "images"),
        ObjectRef::Repository(_) => (Kind::Repository, "repositories"),
        ObjectRef::Receiver(_) => (Kind::Receiver, "notifications/receivers"),
        ObjectRef::Cluster | ObjectRef::User(_) | ObjectRef::Project(_) => return None,
    })
}
