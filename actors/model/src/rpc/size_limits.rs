//! How much a node may say.
//!
//! What a node answers ends in the log, in the records of jobs and in the memory of the master. An
//! honest node stays far below these limits. Of any other the rest is cut off when its answer
//! arrives, so that no node can fill the log or make entries that the log refuses. What an answer
//! means stays: a script that has refused has still refused.

use crate::config::exports::CONFIG_BYTES_MAX;
use crate::errors::{Fault, FaultDetail};
use crate::hooks::HookFailure;
use crate::oob::OobAnswer;
use crate::rpc::calls::{CallAnswer, CallOutcome};
use crate::rpc::facts::Fact;
use crate::rpc::report::{GuestReport, NodeInfo, ReportEvent, UnreadableGuest};
use crate::storage_units::VolumeReport;
use crate::verify::{DiskDefect, Examination};

/// All texts of one answer. The log keeps them for weeks, and each stands there twice. Lower cuts
/// what many failing scripts say; higher lets one node fill the log and the memory of the master.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// One of them. The longest that is worth reading is the command line of a hypervisor with what it
/// said when it failed.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// What a text costs beside its bytes, so that an answer cannot have a million empty ones.
const TEXT_COST_BYTES: usize = 32;

/// A text that is kept of each guest or hypervisor, such as a version. Lower cuts the reason why a
/// guest cannot be read, higher multiplies by the number of guests.
pub(crate) const DETAIL_BYTES_MAX: usize = 2 * 1024;

/// Most guests of one node. The largest test has 20,000; lower hides guests of such a node from
/// lists, higher lets a node that invents guests take more of the master's memory.
pub const GUESTS_MAX: usize = 50_000;

/// Most kinds of hypervisors that a node describes. There are two.
const HYPERVISORS_MAX: usize = 16;

/// Most pools of storage that a node describes. The most that we know of are some ten volume
/// groups.
const POOLS_MAX: usize = 256;

/// Most volumes or devices in one list: two for each of the most guests.
const VOLUMES_MAX: usize = 2 * GUESTS_MAX;

/// Ends a text that was cut.
const CUT: &str = " [cut off]";

/// Truncates a text that is longer than `bytes_max`, and marks it as truncated.
pub(crate) fn cut(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push_str(CUT);
    }
}

/// What is left of the room for the texts of one answer.
struct Room {
    bytes: usize,
}

impl Room {
    fn new() -> Self {
        Self { bytes: ANSWER_BYTES_MAX }
    }

    fn text(&mut self, text: &mut String) {
        cut(text, self.bytes.min(TEXT_BYTES_MAX));
        self.bytes = self.bytes.saturating_sub(text.len() + TEXT_COST_BYTES);
    }

    /// Keeps as many as there is room for, and the first in any case: that there is one may matter.
    fn list<T>(&mut self, list: &mut Vec<T>, shorten: impl Fn(&mut Self, &mut T)) {
        let mut n_kept = 0;
        for item in list.iter_mut() {
            if n_kept > 0 && self.bytes == 0 {
                break;
            }
            shorten(self, item);
            n_kept += 1;
        }
        list.truncate(n_kept);
    }

    fn texts(&mut self, texts: &mut Vec<String>) {
        self.list(texts, Self::text);
    }

    fn failures(&mut self, failures: &mut Vec<HookFailure>) {
        self.list(failures, |room, HookFailure { node, script, output }| {
            for text in [node, script, output] {
                room.text(text);
            }
        });
    }
}

impl Fault {
    /// Cut to [`ANSWER_BYTES_MAX`].
    #[must_use]
    pub fn shortened(mut self) -> Self {
        let mut room = Room::new();
        room.text(&mut self.message);
        room.failures(&mut self.hooks);
        room.texts(&mut self.chain);
        if let Some(FaultDetail::UnknownFilterField(name)) = self.detail.as_deref_mut() {
            room.text(name);
        }
        self
    }
}

impl CallOutcome {
    /// Cut to [`ANSWER_BYTES_MAX`], and to as much again for an out-of-band helper.
    #[must_use]
    pub fn shortened(mut self) -> Self {
        let mut room = Room::new();
        if let Some(CallAnswer::Denials(denials)) = &mut self.answer {
            room.failures(denials);
        }
        if let Some(CallAnswer::Ran(ran)) = &mut self.answer {
            cut(&mut ran.output, ANSWER_BYTES_MAX);
        }
        if let Some(CallAnswer::Image(crate::rpc::calls::ImageAnswer::Stored(it))) =
            &mut self.answer
        {
            cut(&mut it.sha256, DETAIL_BYTES_MAX);
        }
        room.texts(&mut self.warnings);
        room.texts(&mut self.notes);
        if let Some(CallAnswer::Oob(OobAnswer::Health(items))) = &mut self.answer {
            Room::new().list(items, |room, (item, _)| room.text(item));
        }
        self
    }
}

impl NodeInfo {
    fn shorten(&mut self) {
        self.hypervisors.truncate(HYPERVISORS_MAX);
        for (_, about) in &mut self.hypervisors {
            cut(about, DETAIL_BYTES_MAX);
        }
        self.pools.truncate(POOLS_MAX);
        for pool in &mut self.pools {
            cut(&mut pool.name, DETAIL_BYTES_MAX);
        }
    }
}

fn shorten_guests(guests: &mut Vec<GuestReport>) {
    guests.truncate(GUESTS_MAX);
    for guest in guests {
        cut(&mut guest.accelerator, DETAIL_BYTES_MAX);
    }
}

/// Descriptions come last, because nothing depends on them.
fn shorten_definitions(all: &mut Vec<crate::config::os::OsDefinition>, room: &mut Room) {
    all.truncate(POOLS_MAX);
    for it in &mut *all {
        it.api_versions.truncate(POOLS_MAX);
        it.variants.truncate(POOLS_MAX);
        it.parameters.truncate(POOLS_MAX);
        let lists = it.variants.iter_mut().chain(it.parameters.iter_mut().map(|(name, _)| name));
        let own = [&mut it.name, &mut it.path].into_iter().chain(&mut it.problem);
        own.chain(lists).for_each(|text| room.text(text));
    }
    all.iter_mut().flat_map(|it| &mut it.parameters).for_each(|(_, text)| room.text(text));
}

impl Examination {
    fn shorten(&mut self, room: &mut Room) {
        self.drbd_version.iter_mut().chain([&mut self.version]).for_each(|it| room.text(it));
        room.list(&mut self.problems, |room, problem| {
            room.text(&mut problem.text);
            room.text(&mut problem.fix);
        });
        shorten_definitions(&mut self.definitions, &mut Room::new());
        Room::new().texts(&mut self.unknown_volumes);
        self.unknown_replicas.truncate(POOLS_MAX);
        self.disks.truncate(VOLUMES_MAX);
        for (_, defect) in &mut self.disks {
            if let DiskDefect::Unknown(why) = defect {
                room.text(why);
            }
        }
    }
}

impl Fact {
    /// Cut to [`ANSWER_BYTES_MAX`] and [`GUESTS_MAX`]. The answer of a program that chooses nodes
    /// stays as it is: only the master runs it, and it is not kept.
    #[must_use]
    pub fn shortened(mut self) -> Self {
        let mut room = Room::new();
        match &mut self {
            Self::Node(info) => info.shorten(),
            Self::Guest(Some(guest)) => cut(&mut guest.accelerator, DETAIL_BYTES_MAX),
            Self::Movable(Some(guest)) => {
                cut(&mut guest.report.accelerator, DETAIL_BYTES_MAX);
                room.text(&mut guest.version);
                guest.machine.iter_mut().for_each(|machine| room.text(machine));
            }
            Self::Guests(guests) => shorten_guests(guests),
            Self::CanRun { warnings: lines } | Self::Remarks { lines, .. } => room.texts(lines),
            Self::StorageUnits(units) => {
                units.truncate(VOLUMES_MAX);
                units.iter_mut().for_each(|unit| cut(&mut unit.name, DETAIL_BYTES_MAX));
            }
            Self::Volumes(volumes) => {
                volumes.truncate(VOLUMES_MAX);
                for VolumeReport { device, group, name, .. } in volumes {
                    for text in [device, group, name] {
                        cut(text, DETAIL_BYTES_MAX);
                    }
                }
            }
            Self::Providers(providers) => {
                providers.truncate(POOLS_MAX);
                for it in providers {
                    it.parameters.truncate(POOLS_MAX);
                    let parameters = it.parameters.iter_mut().flat_map(|(key, text)| [key, text]);
                    let own = [&mut it.name, &mut it.path].into_iter().chain(&mut it.problem);
                    own.chain(parameters).for_each(|text| room.text(text));
                }
            }
            Self::Examination(found) => found.shorten(&mut room),
            Self::OsDefinitions(all) => shorten_definitions(all, &mut room),
            Self::Exports(names) => {
                names.truncate(GUESTS_MAX);
                names.iter_mut().for_each(|name| cut(name, DETAIL_BYTES_MAX));
            }
            Self::Backups(ids) => ids.truncate(10 * crate::config::backups::CATALOG_ROWS_MAX),
            Self::Catalog(rows) => rows.truncate(crate::config::backups::CATALOG_ROWS_MAX),
            // A part of it would describe another instance.
            Self::Export(Some(found)) => {
                let names: usize = found.dump_bytes.keys().map(|it| it.len() + 8).sum();
                if found.path.len() + names + found.config.to_text().len() > 2 * CONFIG_BYTES_MAX {
                    return Self::No { reason: "the export's config.ini is too large".into() };
                }
            }
            Self::DelaySocket { path } => room.text(path),
            Self::Hooks(scripts) => {
                room.texts(&mut scripts.pre);
                room.texts(&mut scripts.post);
            }
            Self::No { reason } | Self::Unreachable { reason } => room.text(reason),
            Self::Guest(None)
            | Self::Export(None)
            | Self::BootId(_)
            | Self::Host(_)
            | Self::Movable(None)
            | Self::Mirror(_)
            | Self::DiskRoom(_)
            | Self::StorageRoom { .. }
            | Self::Image { .. }
            | Self::NewAuthority(_)
            | Self::HasAllocator
            | Self::Allocator { .. } => {}
        }
        self
    }
}

impl ReportEvent {
    /// Cut to [`GUESTS_MAX`], with short texts.
    #[must_use]
    pub fn shortened(mut self) -> Self {
        match &mut self {
            Self::Full { info, guests, unreadable } => {
                info.shorten();
                shorten_guests(guests);
                unreadable.truncate(GUESTS_MAX);
                for UnreadableGuest { reason, .. } in unreadable {
                    cut(reason, DETAIL_BYTES_MAX);
                }
            }
            Self::Info(info) => info.shorten(),
            Self::Guest(guest) => cut(&mut guest.accelerator, DETAIL_BYTES_MAX),
            Self::Gone { .. } => {}
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::errors::FaultCode;

    fn size(value: &impl serde::Serialize) -> usize {
        gantry_wire::encode(value).expect("encodes").len()
    }

    /// Of a text that was cut its end is said, and of a list that its first was cut.
    const SLACK_BYTES: usize = 4 * 1024;

    #[test]
    fn whatever_a_node_says_is_small_when_it_has_arrived() {
        let long = || "é".repeat(1 << 20);
        let many = || vec![String::new(); 1 << 18];
        let failure = || HookFailure { node: long(), script: long(), output: long() };
        let denials = CallAnswer::Denials;
        let outcomes = [
            CallOutcome::with_notes(vec![long(), long()]),
            CallOutcome::with_notes(many()),
            CallOutcome { warnings: many(), ..CallOutcome::default() },
            CallOutcome {
                notes: many(),
                answer: Some(denials(vec![failure(); 3])),
                ..CallOutcome::default()
            },
        ];
        for outcome in outcomes {
            assert!(size(&outcome.shortened()) <= ANSWER_BYTES_MAX + SLACK_BYTES);
        }
        let fault = Fault::new(FaultCode::EnvironmentError, long());
        let fault = Fault { chain: many(), hooks: vec![failure()], ..fault };
        assert!(size(&fault.shortened()) <= ANSWER_BYTES_MAX + SLACK_BYTES);
        let fact = Fact::No { reason: long() };
        assert!(size(&fact.shortened()) <= ANSWER_BYTES_MAX + SLACK_BYTES);
    }

    #[test]
    fn who_has_refused_has_refused_however_much_was_said() {
        let denial = HookFailure { node: "n".into(), script: "s".into(), output: "no".into() };
        let notes = vec!["x".repeat(ANSWER_BYTES_MAX); 9];
        let answer = CallAnswer::Denials(vec![denial]);
        let outcome = CallOutcome { notes, answer: Some(answer.clone()), ..CallOutcome::default() };
        assert_eq!(outcome.shortened().answer, Some(answer));
    }

    #[test]
    fn what_an_honest_node_says_stays_as_it_is() {
        let outcome = CallOutcome::with_notes(vec!["emulated: no /dev/kvm".into(); 100]);
        assert_eq!(outcome.clone().shortened(), outcome);
        let fault = Fault::new(FaultCode::EnvironmentError, "x".repeat(8 * 1024)).within("start");
        assert_eq!(fault.clone().shortened(), fault);
    }
}
