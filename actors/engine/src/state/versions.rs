//! The versions of objects, with which a client makes sure that it changes what it has read.
//!
//! A version covers what users configure. It does not cover what the cluster records for its own
//! use, such as the copies of an image or the last run of a schedule.

use gantry_model::config::backups::Repository;
use gantry_model::config::drills::DrillPolicy;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::objects::{Expectation, ObjectRef, Version};
use gantry_model::units::Timestamp;
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::ClusterState;

impl ClusterState {
    /// The current version of an object; `None` if it does not exist.
    #[must_use]
    pub fn version_of(&self, object: &ObjectRef) -> Option<Version> {
        let cluster = self.cluster.as_ref()?;
        Some(match object {
            ObjectRef::Cluster => hash(&(cluster.uuid, cluster.serial)),
            ObjectRef::Node(name) => {
                let node = self.node_by_name(name)?;
                hash(&(node.uuid, node.serial))
            }
            ObjectRef::Group(name) => {
                let group = self.groups.values().find(|group| group.name == *name)?;
                hash(&(group.uuid, group.serial))
            }
            ObjectRef::Network(name) => {
                let network = self.networks.values().find(|network| network.name == *name)?;
                let groups = self.groups.values();
                let links = groups
                    .filter_map(|group| Some((group.uuid, group.networks.get(&network.uuid)?)));
                hash(&(network.uuid, network.serial, Vec::from_iter(links)))
            }
            ObjectRef::RuleSet(name) => hash(cluster.rule_sets.get(name)?),
            ObjectRef::PciPool(name) => hash(cluster.pci_pools.get(name)?),
            ObjectRef::Image(name) => {
                hash(&cluster.images.iter().find(|image| image.name == *name)?.uuid)
            }
            ObjectRef::Repository(name) => hash(&without_progress(self.repositories.get(name)?)),
            ObjectRef::Receiver(name) => hash(self.notifications.receivers.get(name)?),
            ObjectRef::User(name) => hash(self.accounts.users.get(name)?),
            ObjectRef::Project(name) => hash(self.accounts.projects.get(name)?),
            ObjectRef::Instance(name) => {
                let instance = self.instance_by_name(name)?;
                Version::of_instance(instance.uuid, instance.serial)
            }
        })
    }

    /// Checks that an object is as a client has read it.
    ///
    /// # Errors
    /// `ChangedMeanwhile` if it has been changed, created or removed since.
    pub fn check_expectation(&self, expected: &Expectation) -> Result<(), Fault> {
        let event = match (&expected.version, &self.version_of(&expected.object)) {
            (expected, actual) if expected == actual => return Ok(()),
            (None, _) => "was created",
            (_, None) => "was removed",
            _ => "has changed",
        };
        let text = format!("{} {event} since it was read", expected.object);
        Err(Fault::new(FaultCode::ChangedMeanwhile, text))
    }

    /// Whether both states have the same repositories and receivers, which
    /// [`Self::differences`] leaves out.
    #[must_use]
    pub fn has_same_services(&self, other: &Self) -> bool {
        let repositories = |state: &Self| {
            Vec::from_iter(state.repositories.values().map(|stored| without_progress(stored)))
        };
        self.notifications.receivers == other.notifications.receivers
            && repositories(self) == repositories(other)
    }
}

fn without_progress(repository: &Repository) -> Repository {
    let done_until = Timestamp::default();
    let drills = DrillPolicy { done_until, ..repository.drills.clone() };
    Repository { done_until, drills, ..repository.clone() }
}

fn hash(value: &impl Serialize) -> Version {
    let mut encoded = Vec::new();
    gantry_wire::encode_to(value, &mut encoded).expect("it was encoded before, in the log");
    Version(gantry_wire::hex(&Sha256::digest(encoded)[..12]))
}
