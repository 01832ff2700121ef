//! Size limits for the answers and reports of nodes.
//!
//! A node's answers end up in the Raft log, in job records and in the master's memory. A healthy
//! node stays far below these limits. Larger answers are truncated on arrival, so that no node can
//! fill the log or cause entries that the log rejects. Truncation preserves the meaning of an
//! answer: a hook script's veto remains a veto.

use crate::config::exports::CONFIG_BYTES_MAX;
use crate::errors::{Fault, FaultDetail};
use crate::hooks::HookFailure;
use crate::oob::OobAnswer;
use crate::rpc::calls::{CallAnswer, CallOutcome};
use crate::rpc::facts::Fact;
use crate::rpc::report::{GuestReport, NodeInfo, ReportEvent, UnreadableGuest};
use crate::storage_units::VolumeReport;
use crate::verify::{DiskDefect, Examination};

/// Limit for all texts of one answer together. The Raft log keeps two copies of each for weeks. A
/// lower limit would truncate the output of many failing scripts; a higher one would let one node
/// fill the log and the master's memory.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// Limit for a single text. The longest useful one is a hypervisor's command line together with its
/// error output.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// The overhead that is charged per text, so that an answer cannot have a million empty ones.
const TEXT_COST_BYTES: usize = 32;

/// Limit for a text that is stored per guest or hypervisor, such as a version. A lower limit would
/// truncate the reason why a guest is unreadable; a higher one is multiplied by the guest count.
pub(crate) const DETAIL_BYTES_MAX: usize = 2 * 1024;

/// Maximum number of guests on one node. The largest test has 20,000. A lower limit would hide
/// guests from lists; a higher one would let a node that invents guests use more master memory.
pub const GUESTS_MAX: usize = 50_000;

/// Maximum number of hypervisors that a node reports. Gantry supports far fewer.
const HYPERVISORS_MAX: usize = 16;

/// Maximum number of storage pools that a node reports. The largest known setups have about ten
/// volume groups.
const POOLS_MAX: usize = 256;

/// Maximum number of volumes or devices in one list: two per guest.
const VOLUMES_MAX: usize = 2 * GUESTS_MAX;

/// The suffix of a truncated text.
const CUT: &str = " [cut off]";

/// Truncates a text that is longer than `bytes_max`, and marks it as truncated.
pub(crate) fn cut(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push_str(CUT);
    }
}

/// The remaining byte budget for the texts of one answer.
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

    /// Keeps as many items as fit. It always keeps the first, because an empty list may mean
    /// something else.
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
        self.list(failures, |budget, HookFailure { node, script, output }| {
            for text in [node, script, output] {
                budget.text(text);
            }
        });
    }
}

impl Fault {
    /// Truncates the texts to [`ANSWER_BYTES_MAX`] in total.
    #[must_use]
    pub fn shortened(mut self) -> Self {
        let mut budget = Room::new();
        budget.text(&mut self.message);
        budget.failures(&mut self.hooks);
        budget.texts(&mut self.chain);
        if let Some(FaultDetail::UnknownFilterField(name)) = self.detail.as_deref_mut() {
            budget.text(name);
        }
        self
    }
}

impl CallOutcome {
    /// Truncates the texts to [`ANSWER_BYTES_MAX`] in total. The output of a program or of the
    /// out-of-band helper has a separate budget of the same size.
    #[must_use]
    pub fn shortened(mut self) -> Self {
        let mut budget = Room::new();
        if let Some(CallAnswer::Denials(denials)) = &mut self.answer {
            budget.failures(denials);
        }
        if let Some(CallAnswer::Ran(program)) = &mut self.answer {
            cut(&mut program.output, ANSWER_BYTES_MAX);
        }
        if let Some(CallAnswer::Image(crate::rpc::calls::ImageAnswer::Stored(content))) =
            &mut self.answer
        {
            cut(&mut content.sha256, DETAIL_BYTES_MAX);
        }
        budget.texts(&mut self.warnings);
        budget.texts(&mut self.notes);
        if let Some(CallAnswer::Oob(OobAnswer::Health(items))) = &mut self.answer {
            Room::new().list(items, |budget, (item, _)| budget.text(item));
        }
        self
    }
}

impl NodeInfo {
    fn shorten(&mut self) {
        self.hypervisors.truncate(HYPERVISORS_MAX);
        for (_, description) in &mut self.hypervisors {
            cut(description, DETAIL_BYTES_MAX);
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

/// Parameter descriptions are charged to the budget last, because nothing depends on them.
fn shorten_definitions(definitions: &mut Vec<crate::config::os::OsDefinition>, budget: &mut Room) {
    definitions.truncate(POOLS_MAX);
    for os in &mut *definitions {
        os.api_versions.truncate(POOLS_MAX);
        os.variants.truncate(POOLS_MAX);
        os.parameters.truncate(POOLS_MAX);
        let lists = os.variants.iter_mut().chain(os.parameters.iter_mut().map(|(name, _)| name));
        let fields = [&mut os.name, &mut os.path].into_iter().chain(&mut os.problem);
        for text in fields.chain(lists) {
            budget.text(text);
        }
    }
    for (_, description) in definitions.iter_mut().flat_map(|os| &mut os.parameters) {
        budget.text(description);
    }
}

impl Examination {
    fn shorten(&mut self, budget: &mut Room) {
        if let Some(drbd_version) = &mut self.drbd_version {
            budget.text(drbd_version);
        }
        budget.text(&mut self.version);
        budget.list(&mut self.problems, |budget, problem| {
            budget.text(&mut problem.text);
            budget.text(&mut problem.fix);
        });
        shorten_definitions(&mut self.definitions, &mut Room::new());
        Room::new().texts(&mut self.unknown_volumes);
        self.unknown_replicas.truncate(POOLS_MAX);
        self.disks.truncate(VOLUMES_MAX);
        for (_, defect) in &mut self.disks {
            if let DiskDefect::Unknown(reason) = defect {
                budget.text(reason);
            }
        }
    }
}

impl Fact {
    /// Truncates texts to [`ANSWER_BYTES_MAX`] and guest lists to [`GUESTS_MAX`]. An iallocator's
    /// output is left unchanged, because only the master runs it and the output is not stored.
    #[must_use]
    pub fn shortened(mut self) -> Self {
        let mut budget = Room::new();
        match &mut self {
            Self::Node(info) => info.shorten(),
            Self::Guest(Some(guest)) => cut(&mut guest.accelerator, DETAIL_BYTES_MAX),
            Self::Movable(Some(guest)) => {
                cut(&mut guest.report.accelerator, DETAIL_BYTES_MAX);
                budget.text(&mut guest.version);
                if let Some(machine) = &mut guest.machine {
                    budget.text(machine);
                }
            }
            Self::Guests(guests) => shorten_guests(guests),
            Self::CanRun { warnings: lines } | Self::Remarks { lines, .. } => budget.texts(lines),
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
                for provider in providers {
                    provider.parameters.truncate(POOLS_MAX);
                    let parameters =
                        provider.parameters.iter_mut().flat_map(|(key, text)| [key, text]);
                    let fields = [&mut provider.name, &mut provider.path]
                        .into_iter()
                        .chain(&mut provider.problem);
                    fields.chain(parameters).for_each(|text| budget.text(text));
                }
            }
            Self::Examination(report) => report.shorten(&mut budget),
            Self::OsDefinitions(definitions) => shorten_definitions(definitions, &mut budget),
            Self::Exports(names) => {
                names.truncate(GUESTS_MAX);
                names.iter_mut().for_each(|name| cut(name, DETAIL_BYTES_MAX));
            }
            Self::Backups(ids) => ids.truncate(10 * crate::config::backups::CATALOG_ROWS_MAX),
            Self::Catalog(rows) => rows.truncate(crate::config::backups::CATALOG_ROWS_MAX),
            // A truncated export would describe a different instance, so reject it instead.
            Self::Export(Some(export)) => {
                let names_bytes: usize = export.dump_bytes.keys().map(|name| name.len() + 8).sum();
                if export.path.len() + names_bytes + export.config.to_text().len()
                    > 2 * CONFIG_BYTES_MAX
                {
                    return Self::No { reason: "the export's config.ini is too large".into() };
                }
            }
            Self::DelaySocket { path } => budget.text(path),
            Self::Hooks(scripts) => {
                budget.texts(&mut scripts.pre);
                budget.texts(&mut scripts.post);
            }
            Self::No { reason } | Self::Unreachable { reason } => budget.text(reason),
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
    /// Truncates guest lists to [`GUESTS_MAX`], and long texts.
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

    /// Allows for the truncation markers, and for the first item of each list, which is always
    /// kept.
    const SLACK_BYTES: usize = 4 * 1024;

    #[test]
    fn oversized_answers_are_truncated() {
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
    fn hook_denials_survive_truncation() {
        let denial = HookFailure { node: "n".into(), script: "s".into(), output: "no".into() };
        let notes = vec!["x".repeat(ANSWER_BYTES_MAX); 9];
        let answer = CallAnswer::Denials(vec![denial]);
        let outcome = CallOutcome { notes, answer: Some(answer.clone()), ..CallOutcome::default() };
        assert_eq!(outcome.shortened().answer, Some(answer));
    }

    #[test]
    fn normal_answers_are_unchanged() {
        let outcome = CallOutcome::with_notes(vec!["emulated: no /dev/kvm".into(); 100]);
        assert_eq!(outcome.clone().shortened(), outcome);
        let fault = Fault::new(FaultCode::EnvironmentError, "x".repeat(8 * 1024)).within("start");
        assert_eq!(fault.clone().shortened(), fault);
    }
}
