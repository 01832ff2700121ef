//! Decides what a new instance inherits from its original.
//!
//! The original's description completes the opcode, whose own values take precedence. The result is
//! checked and placed like any other creation.

mod disks;
mod machine;
pub(super) mod missing;
pub(super) mod nics;
mod parameters;
pub(crate) mod untrusted;

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::description::InstanceDescription;
use gantry_model::config::images::image_name_of;
use gantry_model::errors::Fault;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceCreate;
use gantry_model::rpc::facts::Facts;

pub(super) use self::machine::InheritedMachine;
use crate::steps::exports::ini::ExportDetails;
use crate::steps::{firmware, guest};

/// How a new instance is related to its original.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Import,
    /// The original is in another cluster, and is removed afterwards.
    Move,
    Restore,
}

impl Relation {
    /// Where the description comes from, for errors.
    fn document(self) -> &'static str {
        if self == Self::Restore { "the backup" } else { "config.ini of the export" }
    }
}

/// The instance that a new one is made from.
pub(super) struct Original {
    pub(super) relation: Relation,
    pub(super) description: InstanceDescription,
    /// Whether the description may have values that reach the node.
    pub(super) is_trusted: bool,
    /// The private parameters whose values cannot reach the node.
    pub(super) harmless_private: Vec<String>,
    /// The default unless the description comes from a `config.ini`.
    pub(super) export: ExportDetails,
    /// The length of each dump of an export. `None` if the content is known to be complete.
    pub(super) dump_bytes: Option<BTreeMap<String, u64>>,
}

/// A creation that was completed from its original.
pub(super) struct Inherited {
    /// `os_type` is only set if the OS is an image or its scripts restore the disks.
    pub(super) op: InstanceCreate,
    pub(super) os: String,
    pub(super) old_name: InstanceName,
    /// For each disk of `op`: the name of its content, if it gets any.
    pub(super) dumps: Vec<Option<String>>,
    pub(super) machine: InheritedMachine,
    /// Lines for the job log.
    pub(super) warnings: Vec<String>,
}

impl Inherited {
    fn remove_nic(&mut self, index: usize) {
        self.op.nics.remove(index);
        self.machine.nics.remove(index);
    }
}

/// Completes an import, a move or a restore, and adapts it to what the cluster has by now.
pub(super) fn for_import(
    requested: &InstanceCreate,
    mut original: Original,
    state: &ClusterState,
    facts: &Facts,
) -> Result<Inherited, Fault> {
    if !original.is_trusted {
        untrusted::confine(&mut original, requested, guest::cluster(state)?)?;
    }
    let mut new = inherit(requested, &original, state)?;
    missing::eject_media(state, facts, requested, &mut new)?;
    nics::replace_used_addresses(requested, original.relation, state, &mut new)?;
    // An import is planned, and its user can stop the original or create a network first.
    if original.relation == Relation::Restore {
        let has_original = state.instance_names.contains_key(&new.old_name);
        if has_original && requested.start && !requested.live && !new.op.nics.is_empty() {
            new.op.start = false;
            new.warnings.push(format!(
                " - WARNING: The copy stays stopped, because its guest may use the addresses of \
                 {}; `gnt-instance startup {}` starts it",
                new.old_name, requested.instance_name
            ));
        }
        missing::remove_interfaces(state, requested, &mut new);
    }
    machine::inherit_identity(&original, state, &mut new)?;
    Ok(new)
}

fn inherit(
    requested: &InstanceCreate,
    original: &Original,
    state: &ClusterState,
) -> Result<Inherited, Fault> {
    let cluster = guest::cluster(state)?;
    let description = &original.description;
    let os = &description.os;
    let mut new = Inherited {
        op: requested.clone(),
        os: os.clone(),
        old_name: description.name.clone(),
        dumps: Vec::new(),
        machine: InheritedMachine::new(original)?,
        warnings: original.export.warnings.clone(),
    };
    if original.relation == Relation::Restore && !original.is_trusted {
        new.warnings.push(
            " - WARNING: The backup is not signed with the present key. Unless it is older \
             than that key, a node may have forged it"
                .to_owned(),
        );
    }
    if let Some(other) = requested.os_type.as_ref().filter(|other| *other != os) {
        new.warnings
            .push(format!(" - WARNING: The instance keeps the OS of its export, not {other}"));
    }
    let needs_os = original.export.needs_scripts || image_name_of(os).is_some();
    new.op.os_type = needs_os.then(|| os.clone());
    // The variant was accepted when the instance was installed.
    new.op.force_variant = true;
    if new.op.tags.is_empty() {
        new.op.tags.clone_from(&description.tags);
    }
    parameters::inherit(original, cluster, &mut new)?;
    nics::inherit(requested, original, state, &mut new)?;
    disks::inherit(original, &mut new)?;
    firmware::add_missing_disks(&mut new.op, cluster);
    new.dumps.resize(new.op.disks.len(), None);
    Ok(new)
}
