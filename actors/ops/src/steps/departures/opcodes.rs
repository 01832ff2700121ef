//! The opcode that carries out a planned move, and the time that it takes.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::opcodes::{
    Compression, InstanceFailover, InstanceMigrate, InstanceMove, OpCode, SHUTDOWN_TIMEOUT,
};
use gantry_model::params::ParamRef;
use gantry_model::units::Millis;
use gantry_model::workflows::{Departure, GuestMove, MoveMethod};

use super::method::is_on_dead_node;
use crate::steps::allocator::capacity::local_disk_mib;

/// The assumed speed of a copy without a bandwidth limit, in MiB/s: about a gigabit link.
const ASSUMED_BANDWIDTH: u64 = 100;

pub(crate) fn move_opcode(
    state: &ClusterState,
    instance: &Instance,
    planned: &GuestMove,
) -> OpCode {
    let instance_name = instance.name.clone();
    let target = planned.target.clone();
    let is_live = planned.method == MoveMethod::Live;
    if planned.copies_disks && !is_on_dead_node(state, instance) {
        return OpCode::from(InstanceMove {
            instance_name,
            target_node: target,
            live: is_live,
            compress: Compression::None,
            shutdown_timeout: SHUTDOWN_TIMEOUT,
            ignore_ipolicy: false,
        });
    }
    // The watcher may start the guest before the job runs, and then it should not restart again.
    let may_be_live = planned.method == MoveMethod::Start && !is_on_dead_node(state, instance);
    if is_live || may_be_live {
        return OpCode::from(InstanceMigrate {
            target_node: Some(target),
            allow_failover: may_be_live,
            ..InstanceMigrate::new(instance_name)
        });
    }
    OpCode::from(InstanceFailover {
        instance_name,
        shutdown_timeout: SHUTDOWN_TIMEOUT,
        ignore_consistency: false,
        unattended: false,
        target_node: Some(target),
        iallocator: None,
        ignore_ipolicy: false,
    })
}

/// The time to copy all of the guest's memory, local disks and their snapshots once.
pub(crate) fn estimate_duration(
    state: &ClusterState,
    instance: &Instance,
    departure: &Departure,
) -> Millis {
    let (Departure::Moves(planned), Some(cluster)) = (departure, &state.cluster) else {
        return Millis(0);
    };
    let n_copies = u64::from(!planned.uses_replica) + instance.snapshots.len() as u64;
    let mut seconds = 1 + (n_copies * local_disk_mib(instance)).div_ceil(ASSUMED_BANDWIDTH);
    if planned.method == MoveMethod::Live {
        let bandwidth = match cluster.hvparams_of(instance).get("migration_bandwidth") {
            Some(ParamRef::Number(limit @ 1..)) => u64::from(limit),
            _ => ASSUMED_BANDWIDTH,
        };
        let memory_mib = instance.beparams.apply_to(&cluster.beparams).maxmem;
        seconds += u64::from(memory_mib).div_ceil(bandwidth);
    }
    Millis(seconds * 1_000)
}
