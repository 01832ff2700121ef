//! Clusters whose adoption is on trial.

use gantry_model::config::DiskTemplate;
use gantry_model::config::adoption::{AdoptionChange, GuestOwner};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::JobId;
use gantry_model::opcodes::InstanceHandOver;
use gantry_model::params::HypervisorKind;

use super::create_mirrored;
use super::disks::{one_disk, with_lvm};
use crate::fixture::{Fixture, web1};

pub(crate) fn change(fixture: &mut Fixture, change: AdoptionChange) -> Result<(), Fault> {
    fixture.apply_config(&[ConfigDelta::Adoption(change)])
}

pub(crate) fn importing() -> Fixture {
    let mut fixture = with_lvm();
    let parameters = [(HypervisorKind::Fake, ["migration_mode".to_owned()].into())].into();
    change(&mut fixture, AdoptionChange::Begin { parameters, last_job: JobId(0) }).expect("new");
    fixture
}

/// `web1` runs on node 2, with one DRBD disk and its replica on node 3.
pub(crate) fn on_trial(owner: GuestOwner) -> Fixture {
    let mut fixture = importing();
    change(&mut fixture, AdoptionChange::Open { filters: Vec::new() }).expect("it is importing");
    fixture.run(one_disk(DiskTemplate::Drbd, create_mirrored()));
    let instance = fixture.instance().uuid;
    change(&mut fixture, AdoptionChange::Owner { instance, owner }).expect("it is on trial");
    Fixture { seed: 8, ..fixture }
}

pub(crate) fn hand_over(owner: GuestOwner) -> InstanceHandOver {
    InstanceHandOver { instance_name: web1(), to_ganeti: owner == GuestOwner::Ganeti }
}
