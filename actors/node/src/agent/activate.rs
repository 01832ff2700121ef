//! On-demand activation of instance and disk actors.

use std::sync::Arc;
use std::time::Duration;

use gantry_model::config::DISKS_MAX;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::calls::{CallTarget, disk_path, instance_path, node_path};
use gantry_runtime::{Escalation, LocalRef, SpawnError, SpawnOptions, Supervision, System};
use gantry_wire::{ActorPath, NotDelivered};

use super::refs::ActorRefs;
use crate::disk::actor::DiskActor;
use crate::env::NodeEnv;
use crate::instance::actor::InstanceActor;

/// First segment of the paths of instances and disks.
pub(crate) const INSTANCE_KIND: &str = "instance";

/// How long an idle actor without a running guest stays alive. A shorter time would recreate it
/// between the calls of one job; a longer one costs about 2 KiB per stopped instance and disk.
const PASSIVATE_AFTER: Duration = Duration::from_secs(60);

/// Returns the activator for all paths under `/instance`.
pub(crate) fn activator(
    env: Arc<NodeEnv>,
    refs: Arc<ActorRefs>,
) -> impl Fn(&System, &ActorPath) -> Result<(), NotDelivered> + Send + Sync + 'static {
    move |system, path| match parse_target(path) {
        Some(CallTarget::Instance(instance)) => activate(system, &env, &refs, instance).map(drop),
        Some(CallTarget::Disk(instance, disk_idx)) => {
            spawn_disk(system, &env, &refs, instance, disk_idx)
        }
        Some(CallTarget::Node) | None => Err(NotDelivered::NoSuchActor(path.to_string())),
    }
}

/// Returns the actor of an instance, and spawns it if necessary.
pub(crate) fn activate(
    system: &System,
    env: &Arc<NodeEnv>,
    refs: &Arc<ActorRefs>,
    instance: InstanceUuid,
) -> Result<LocalRef<InstanceActor>, NotDelivered> {
    let make = InstanceActor::factory(Arc::clone(env), Arc::clone(refs), instance);
    let path = CallTarget::Instance(instance).path(env.node);
    match system.spawn(path, spawn_options(env), make) {
        Ok(actor) => {
            refs.add_instance(instance, actor.clone());
            Ok(actor)
        }
        Err(error @ SpawnError::AlreadyLive(_)) => {
            // Another thread is spawning the actor, or the actor is stopping.
            refs.instance(instance).ok_or_else(|| NotDelivered::Stopped(error.to_string()))
        }
        Err(error) => Err(NotDelivered::Stopped(error.to_string())),
    }
}

/// Returns the actor of a disk, and spawns it if necessary.
pub(crate) fn activate_disk(
    system: &System,
    env: &Arc<NodeEnv>,
    refs: &Arc<ActorRefs>,
    instance: InstanceUuid,
    disk_idx: u32,
) -> Result<LocalRef<DiskActor>, NotDelivered> {
    spawn_disk(system, env, refs, instance, disk_idx)?;
    // Another thread may still be spawning the actor, or the actor may be stopping.
    let missing = || NotDelivered::Stopped(disk_path(instance, disk_idx).to_string());
    refs.disk(instance, disk_idx).ok_or_else(missing)
}

/// Spawns the actor of a disk, unless it is alive.
fn spawn_disk(
    system: &System,
    env: &Arc<NodeEnv>,
    refs: &Arc<ActorRefs>,
    instance: InstanceUuid,
    disk_idx: u32,
) -> Result<(), NotDelivered> {
    let make = DiskActor::factory(Arc::clone(env), Arc::clone(refs), instance, disk_idx);
    match system.spawn(disk_path(instance, disk_idx), spawn_options(env), make) {
        Ok(actor) => {
            refs.add_disk(instance, disk_idx, actor);
            Ok(())
        }
        Err(SpawnError::AlreadyLive(_)) => Ok(()),
        Err(error) => Err(NotDelivered::Stopped(error.to_string())),
    }
}

/// The actors are children of the node actor, so that they stop with it. Their failures are only
/// reported, so that one failing actor does not take the others down.
fn spawn_options(env: &NodeEnv) -> SpawnOptions {
    SpawnOptions {
        parent: Some(node_path(env.node)),
        passivate_after: Some(PASSIVATE_AFTER),
        supervision: Supervision { escalation: Escalation::Report, ..Supervision::default() },
        ..SpawnOptions::default()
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
