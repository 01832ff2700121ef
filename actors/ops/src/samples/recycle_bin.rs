//! Sample opcodes for the bin.

use gantry_model::config::bin::BinEntry;
use gantry_model::opcodes::{InstanceRemove, OpCode};
use serde_json::json;

use super::async_replicas::on_web1;
use super::{Sample, remove};
use crate::fixture::Fixture;

pub(super) fn all() -> Vec<Sample> {
    let sample = |name, op, fixture| Sample { name, op, fixture };
    let delete = OpCode::from(InstanceRemove { use_bin: Some(true), ..remove() });
    let (with_instance, instance) = after(Fixture::with_running(), &delete);
    let delete_disk =
        on_web1("INSTANCE_SET_PARAMS", json!({ "disks": [["remove", 0, {}]], "use_bin": true }));
    let (with_disk, disk) = after(Fixture::with_instance(), &delete_disk);
    let restore = instance.restoration(None).expect("it is an instance").op;
    let restore_disk = disk.restoration(None).expect("its instance exists").op;
    vec![
        sample("put into the bin", delete, Fixture::with_running()),
        sample("restore from the bin", restore, with_instance.clone()),
        sample("purge", instance.purge(false).op, with_instance),
        sample("put a disk into the bin", delete_disk, Fixture::with_instance()),
        sample("restore a disk from the bin", restore_disk, with_disk.clone()),
        sample("purge a disk", disk.purge(false).op, with_disk),
    ]
}

fn after(mut fixture: Fixture, deletion: &OpCode) -> (Fixture, BinEntry) {
    fixture.run(deletion.clone());
    let entry = fixture.state.bin().remove(0);
    (fixture, entry)
}
