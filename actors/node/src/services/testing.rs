//! What the unit tests of the node's actors share.

use gantry_runtime::{Platform, System, SystemConfig, SystemEvent};
use gantry_wire::{ActorPath, BootId, NodeId};
use uuid::Uuid;

pub(crate) fn new_system(platform: Platform) -> System {
    let id = Uuid::from_u128(1);
    System::new(platform, SystemConfig { node: NodeId(id), boot: BootId(id) })
}

pub(crate) fn path(text: &str) -> ActorPath {
    ActorPath::new(text).expect("a path")
}

/// Kills an actor, and waits until it has been restarted.
pub(crate) async fn kill(system: &System, actor: &str) {
    let mut events = system.events();
    assert!(system.kill(path(actor)), "there is no {actor}");
    while !matches!(events.recv().await.expect("an event"), SystemEvent::Restarted { .. }) {}
}
