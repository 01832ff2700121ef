//! Samples of the opcodes that save, load and discard the memory of a guest.

use gantry_model::opcodes::{InstanceShutdown, InstanceSuspend, OpCode};

use super::{Sample, remove, shutdown, startup};
use crate::fixture::{Fixture, web1};

pub(crate) fn suspend() -> InstanceSuspend {
    InstanceSuspend { instance_name: web1() }
}

pub(crate) fn suspended(mut fixture: Fixture) -> Fixture {
    fixture.run(suspend());
    fixture
}

pub(super) fn all() -> Vec<Sample> {
    let sample = |name, op: OpCode, fixture| Sample { name, op, fixture };
    let discard = InstanceShutdown { discard_memory: true, ..shutdown() };
    vec![
        sample("suspend", suspend().into(), Fixture::with_running()),
        sample("resume", startup().into(), suspended(Fixture::with_running())),
        sample("discard memory", discard.into(), suspended(Fixture::with_running())),
        sample("remove what is suspended", remove().into(), suspended(Fixture::with_running())),
    ]
}
