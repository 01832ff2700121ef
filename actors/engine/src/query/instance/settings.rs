//! Query fields for the settings of an instance: protection, notes, start order and the others.

use gantry_model::config::Instance;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

use super::super::column::{Column, column, text};

pub(super) const COLUMNS: &[Column<Instance>] = &[
    column!(
        "settings",
        "Settings",
        Other,
        "Settings that differ from their defaults, as text",
        |_, _, instance| Cell::Value(json!(instance.settings.rows()))
    ),
    column!(
        "protected",
        "Protected",
        Bool,
        "Whether the instance is protected against removal",
        |_, _, instance| Cell::Value(json!(instance.settings.protected))
    ),
    column!("project", "Project", Text, "Project", |_, _, instance| {
        instance.settings.project.as_ref().map_or(Cell::Unavailable, |name| text(name.as_str()))
    }),
    column!("pci_devices", "PciDevices", Other, "Pool of each PCI device", |_, _, instance| {
        Cell::Value(json!(instance.settings.pci_devices))
    }),
    column!(
        "pci_demand",
        "PciDemand",
        Other,
        "Number of devices that it needs from each pool, including virtual functions",
        |state, _, instance| Cell::Value(json!(state.pci_demand(instance)))
    ),
    column!(
        "keep_apart",
        "KeepApart",
        Other,
        "Rules that keep it apart from other instances",
        |_, _, instance| Cell::Value(json!(instance.settings.affinity.apart))
    ),
    column!(
        "keep_together",
        "KeepTogether",
        Text,
        "Rule that keeps it with other instances",
        |_, _, instance| match &instance.settings.affinity.together {
            Some(name) => text(name.as_str()),
            None => Cell::Unavailable,
        }
    ),
    column!("notes", "Notes", Text, "Notes, with spaces for line feeds", |_, _, instance| text(
        instance.settings.notes.replace('\n', " ")
    )),
    column!(
        "start_order",
        "StartOrder",
        Number,
        "Position in the start order",
        |_, _, instance| match instance.settings.start.order {
            Some(order) => Cell::Value(json!(order)),
            None => Cell::Unavailable,
        }
    ),
    column!(
        "start_delay",
        "StartDelay",
        Number,
        "Seconds that later instances wait",
        |_, _, instance| Cell::Value(json!(instance.settings.start.delay_s))
    ),
    column!(
        "snapshot_schedule",
        "SnapshotSchedule",
        Text,
        "When snapshots are taken",
        |_, _, instance| match &instance.settings.snapshots.schedule {
            Some(schedule) => text(schedule.to_string()),
            None => Cell::Unavailable,
        }
    ),
];
