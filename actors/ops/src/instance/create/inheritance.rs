//! Decides what a new instance inherits from its original.
//!
//! The original's description completes the opcode, whose own values take precedence. The result is
//! checked and placed like any other creation. Parameters, tags, disks, NICs and the addresses of
//! devices are inherited, with these exceptions:
//!
//! | | import, move, restore | drill | clone |
//! | --- | --- | --- | --- |
//! | MAC and IP addresses | unless they are in use | no NICs | new ones |
//! | identity, serial numbers | if it replaces its original | new ones | new ones |
//! | tags | yes | no | yes |
//! | project | no | no | yes |
//! | protection, snapshot schedule | yes | no | no |
//! | values that reach the node | if they are signed | the same, without devices | yes |

mod clones;
mod disks;
mod machine;
pub(super) mod missing;
mod nics;
mod parameters;
pub(crate) mod untrusted;

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::description::InstanceDescription;
use gantry_model::config::drills::DRILL_TAG;
use gantry_model::config::exports::FoundExport;
use gantry_model::config::images::image_name_of;
use gantry_model::config::{Cluster, Instance};
use gantry_model::errors::Fault;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceCreate;
use gantry_model::params::{HypervisorKind, ParamValue, RawHvParams};
use gantry_model::rpc::facts::Facts;

pub(super) use self::clones::{for_clone, holds_data};
use self::machine::InheritedMachine;
use crate::steps::exports::ini::{self, ExportDetails};
use crate::steps::{firmware, guest};
use crate::wrong_state;

/// How a new instance is related to its original.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Import,
    /// The original is in another cluster, and is removed afterwards.
    Move,
    /// Also the copy of a drill.
    Restore,
    Clone,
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

impl Original {
    pub(super) fn trusted(relation: Relation, description: InstanceDescription) -> Self {
        let export = ExportDetails::default();
        Self {
            relation,
            description,
            is_trusted: true,
            harmless_private: Vec::new(),
            export,
            dump_bytes: None,
        }
    }

    /// Anyone may have written an export.
    pub(super) fn from_export(
        relation: Relation,
        found: &FoundExport,
        requested: &InstanceCreate,
    ) -> Result<Self, Fault> {
        let (description, export) = ini::read(&found.config, requested)?;
        let harmless_private = found.harmless_private.clone();
        let dump_bytes = Some(found.dump_bytes.clone());
        Ok(Self { relation, description, is_trusted: false, harmless_private, export, dump_bytes })
    }
}

/// A creation that was completed from its original.
pub(super) struct Inherited {
    /// Except in a clone, `os_type` is only set if the OS is an image or its scripts fill the
    /// disks.
    pub(super) op: InstanceCreate,
    os: String,
    old_name: InstanceName,
    /// For each disk of `op`: the name of its content, if it gets any.
    pub(super) dumps: Vec<Option<String>>,
    machine: InheritedMachine,
    /// Lines for the job log.
    pub(super) warnings: Vec<String>,
}

impl Inherited {
    /// Gives the new instance what an opcode cannot express: its machine, and an OS as a label.
    pub(super) fn apply(&self, instance: &mut Instance, cluster: &Cluster) {
        instance.os.clone_from(&self.os);
        self.machine.apply(instance, &cluster.hvparams_of(instance));
    }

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

/// Adds the values to a restore that isolate the copy of a drill from the cluster and its original.
pub(super) fn for_drill(op: InstanceCreate, kind: HypervisorKind) -> Result<InstanceCreate, Fault> {
    let settings = [("protected", "no"), ("snapshot_schedule", "none"), ("project", "none")];
    Ok(InstanceCreate {
        hypervisor: Some(kind),
        hvparams: isolating_hvparams(kind)?,
        no_nics: true,
        // The original's tags would give its users rights on the copy, and select it for schedules.
        tags: vec![DRILL_TAG.to_owned()],
        settings: Some(settings.into_iter().collect()),
        keep_identity: Some(false),
        ..op
    })
}

/// Clears the parameters that could give the copy a network, or a device or file of the original.
fn isolating_hvparams(kind: HypervisorKind) -> Result<RawHvParams, Fault> {
    let names: &[&str] = match kind {
        HypervisorKind::Kvm => &["kvm_extra", "usb_devices", "floppy_image_path"],
        HypervisorKind::XenPvm | HypervisorKind::XenHvm => &["pci_pass"],
        HypervisorKind::Fake => &[],
        _ => {
            return Err(wrong_state(format!(
                "a drill cannot isolate a guest of hypervisor {kind}"
            )));
        }
    };
    let mut params = RawHvParams::default();
    for name in names {
        params.insert((*name).to_owned(), ParamValue::Text("".into()));
    }
    Ok(params)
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
    let is_clone = original.relation == Relation::Clone;
    let needs_os = original.export.needs_scripts || image_name_of(os).is_some() || is_clone;
    new.op.os_type = Some(os.clone()).filter(|os| needs_os && !os.is_empty());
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
