//! Checks for exclusive storage, where each LVM disk has whole physical volumes to itself.
//!
//! The node selects the physical volumes, and fails if too few are empty.

use gantry_engine::state::ClusterState;
use gantry_model::config::Disk;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;

use crate::wrong_input;

/// Checks that the disks can be created on each of the nodes.
pub(crate) fn check<'a>(
    state: &ClusterState,
    nodes: impl IntoIterator<Item = NodeUuid>,
    disks: impl IntoIterator<Item = &'a Disk>,
) -> Result<(), Fault> {
    let disks: Vec<_> = disks.into_iter().filter(|disk| disk.template().is_on_lvm()).collect();
    for node in nodes.into_iter().filter_map(|node| state.nodes.get(&node)) {
        let name = &node.name;
        let is_exclusive = state.has_exclusive_storage(node);
        for disk in &disks {
            let problem =
                match (is_exclusive, disk.template().features().spindles, disk.location.spindles())
                {
                    (true, true, Some(_)) | (false, _, None) => continue,
                    (true, true, None) => "has exclusive storage, so the disk needs spindles=N",
                    (true, ..) => "has exclusive storage, which on LVM only allows template plain",
                    (false, ..) => "has no exclusive storage, so the disk cannot have spindles",
                };
            return Err(wrong_input(format!("disk {}: node {name} {problem}", disk.index)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use gantry_model::config::DiskTemplate::{Drbd, File, Plain};
    use gantry_model::opcodes::{DiskRequest, InstanceCreate};

    use crate::samples::disks::with_lvm;
    use crate::samples::{create, create_mirrored};

    // covers: D101
    #[test]
    fn plain_disks_have_spindles_exactly_where_the_storage_is_exclusive() {
        let cases = [
            (true, Plain, Some(2), None),
            (true, File, None, None),
            (true, Plain, None, Some("needs spindles")),
            (true, Drbd, None, Some("only allows template plain")),
            (false, Plain, Some(1), Some("cannot have spindles")),
            (true, Plain, Some(0), Some("at least 1")),
        ];
        for (is_exclusive, disk_template, spindles, expected) in cases {
            let mut fixture = with_lvm();
            fixture.change_cluster(|cluster| {
                cluster.settings.ndparams.exclusive_storage = Some(is_exclusive);
            });
            let op = if disk_template == Drbd { create_mirrored() } else { create() };
            let disks = vec![DiskRequest { spindles, ..op.disks[0].clone() }];
            let op = InstanceCreate { disk_template, disks, ..op }.into();
            let error = crate::check_arguments(&op).and_then(|()| fixture.check(&op)).err();
            assert_eq!(error.is_some(), expected.is_some(), "{error:?}");
            assert!(error.zip(expected).is_none_or(|(error, part)| error.message.contains(part)));
        }
    }
}
