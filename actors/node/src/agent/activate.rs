//! Spawns the instance or disk actor that a message is addressed to.

use std::sync::Arc;

use gantry_model::config::DISKS_MAX;
use gantry_model::rpc::calls::{CallTarget, disk_path, instance_path};
use gantry_runtime::System;
use gantry_wire::{ActorPath, NotDelivered};

use crate::disk::actor::DiskActors;
use crate::instance::actor::InstanceActors;

/// First segment of the paths of instances and disks.
pub(crate) const INSTANCE_KIND: &str = "instance";

/// Returns the activator for all paths under `/instance`.
pub(crate) fn activator(
    instances: Arc<InstanceActors>,
    disks: Arc<DiskActors>,
) -> impl Fn(&System, &ActorPath) -> Result<(), NotDelivered> + Send + Sync + 'static {
    move |system, path| match parse_target(path) {
        Some(CallTarget::Instance(instance)) => instances.activate(system, instance).map(drop),
        Some(CallTarget::Disk(instance, disk_idx)) => disks.spawn(system, instance, disk_idx),
        Some(CallTarget::Node) | None => Err(NotDelivered::NoSuchActor(path.to_string())),
    }
}

/// Parses an actor path. Only canonical paths and disk indices below the limit are accepted.
/// Otherwise even a peer that may not send these actors anything could spawn any number of them.
fn parse_target(path: &ActorPath) -> Option<CallTarget> {
    let segments: Vec<_> = path.segments().collect();
    let (target, canonical) = match segments[..] {
        [INSTANCE_KIND, instance] => {
            let instance = instance.parse().ok()?;
            (CallTarget::Instance(instance), instance_path(instance))
        }
        [INSTANCE_KIND, instance, "disk", disk_idx] => {
            let instance = instance.parse().ok()?;
            let disk_idx = disk_idx.parse().ok().filter(|disk_idx| *disk_idx < DISKS_MAX)?;
            (CallTarget::Disk(instance, disk_idx), disk_path(instance, disk_idx))
        }
        _ => return None,
    };
    (canonical == *path).then_some(target)
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::InstanceUuid;

    use super::*;

    #[test]
    fn canonical_paths_resolve_to_their_target() {
        let instance = InstanceUuid(uuid::Uuid::from_u128(7));
        let node = gantry_model::ids::NodeUuid(uuid::Uuid::from_u128(1));
        for target in [CallTarget::Instance(instance), CallTarget::Disk(instance, 3)] {
            assert_eq!(parse_target(&target.path(node)), Some(target));
        }
    }

    #[test]
    fn other_paths_have_no_target() {
        let uuid = uuid::Uuid::from_u128(7);
        for path in [
            "/instance".to_owned(),
            "/instance/web1".to_owned(),
            format!("/instance/{uuid}/nic/0"),
            format!("/instance/{uuid}/disk"),
            format!("/instance/{uuid}/disk/first"),
            format!("/instance/{uuid}/disk/{DISKS_MAX}"),
            format!("/instance/{uuid}/disk/03"),
            format!("/instance/{}/disk/3", uuid.simple()),
            format!("/instance/{uuid}/disk/0/x"),
        ] {
            let path = ActorPath::new(&path).expect("valid");
            assert_eq!(parse_target(&path), None, "{path}");
        }
    }
}
