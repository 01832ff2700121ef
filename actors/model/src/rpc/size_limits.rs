//! Size limits for the answers and reports of nodes.
//!
//! A node's answers end up in the Raft log, in job records and in the master's memory. A healthy
//! node stays far below these limits. Larger answers are truncated on arrival, so that no node can
//! fill the log or cause entries that the log rejects. Truncation preserves the meaning of an
//! answer: a hook script's veto remains a veto.

use crate::config::cloud_init::CLOUD_INIT_BYTES_MAX;
use crate::config::exports::CONFIG_BYTES_MAX;
use crate::config::pci::HostFunction;
use crate::errors::{Fault, FaultDetail};
use crate::hooks::HookFailure;
use crate::oob::OobAnswer;
use crate::rpc::calls::{CallAnswer, CallOutcome};
use crate::rpc::facts::{CompatibleVersions, Fact, MovableGuest};
use crate::rpc::report::{GuestReport, NodeInfo, ReportEvent, UnreadableGuest};
use crate::storage_units::VolumeReport;
use crate::verify::{DiskDefect, HealthReport};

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
/// truncate the reason why a guest is unreadable; a higher one would cost memory for every guest.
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

/// Maximum number of devices, and of DIMMs, of one guest. A guest has at most 24 and 16. A
/// limit below that would prevent its migration; both lists are stored with the job's plan.
const DEVICES_MAX: usize = 256;

/// Limit for the settings in a guest's report, which normally take a few hundred bytes. A lower
/// limit would hide the pending changes of large guests; a higher one would cost master memory.
const SETTINGS_BYTES_MAX: usize = 16 * 1024;

/// Limit for the spec of a guest that migrates, which is stored with the job's plan. A lower limit
/// would prevent the migration of a guest whose cloud-init parameters are as large as allowed.
const SPEC_BYTES_MAX: usize = 4 * CLOUD_INIT_BYTES_MAX;

/// Maximum number of PCI functions of a node. A large server with several SR-IOV cards has 1500.
const PCI_FUNCTIONS_MAX: usize = 4096;

/// Limit for the name of a driver or a network interface. The kernel's own limits are lower.
const KERNEL_NAME_BYTES_MAX: usize = 64;

/// The suffix of a truncated text.
const TRUNCATION_MARKER: &str = " [cut off]";

/// Truncates a text that is longer than `bytes_max`, and marks it as truncated.
pub(crate) fn truncate_text(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push_str(TRUNCATION_MARKER);
    }
}

/// The remaining byte budget for the texts of one answer.
struct TextBudget {
    bytes: usize,
}

impl TextBudget {
    fn new() -> Self {
        Self { bytes: ANSWER_BYTES_MAX }
    }

    fn fit_text(&mut self, text: &mut String) {
        truncate_text(text, self.bytes.min(TEXT_BYTES_MAX));
        self.bytes = self.bytes.saturating_sub(text.len() + TEXT_COST_BYTES);
    }

    /// Keeps as many items as fit. It always keeps the first, because an empty list may mean
    /// something else.
    fn fit_list<T>(&mut self, list: &mut Vec<T>, shorten: impl Fn(&mut Self, &mut T)) {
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

    fn fit_texts(&mut self, texts: &mut Vec<String>) {
        self.fit_list(texts, Self::fit_text);
    }

    fn fit_failures(&mut self, failures: &mut Vec<HookFailure>) {
        self.fit_list(failures, |budget, HookFailure { node, script, output }| {
            for text in [node, script, output] {
                budget.fit_text(text);
            }
        });
    }
}

impl Fault {
    /// Truncates the texts to [`ANSWER_BYTES_MAX`] in total.
    #[must_use]
    pub fn into_truncated(mut self) -> Self {
        let mut budget = TextBudget::new();
        budget.fit_text(&mut self.message);
        budget.fit_failures(&mut self.hooks);
        budget.fit_texts(&mut self.chain);
        if let Some(FaultDetail::DamagedBackups(backups)) = self.detail.as_deref_mut() {
            backups.truncate(crate::tasks::DAMAGED_BACKUPS_MAX);
        }
        if let Some(FaultDetail::UnknownFilterField(name)) = self.detail.as_deref_mut() {
            budget.fit_text(name);
        }
        self
    }
}

impl CallOutcome {
    /// Truncates the texts to [`ANSWER_BYTES_MAX`] in total. The output of a program or of the
    /// out-of-band helper has a separate budget of the same size.
    #[must_use]
    pub fn into_truncated(mut self) -> Self {
        let mut budget = TextBudget::new();
        if let Some(CallAnswer::Denials(denials)) = &mut self.answer {
            budget.fit_failures(denials);
        }
        if let Some(CallAnswer::Ran(program)) = &mut self.answer {
            truncate_text(&mut program.output, ANSWER_BYTES_MAX);
        }
        if let Some(CallAnswer::Device(path)) = &mut self.answer {
            truncate_text(path, TEXT_BYTES_MAX);
        }
        if let Some(CallAnswer::Image(
            crate::rpc::calls::ImageAnswer::Stored(content)
            | crate::rpc::calls::ImageAnswer::StoredIso(content),
        )) = &mut self.answer
        {
            truncate_text(&mut content.sha256, DETAIL_BYTES_MAX);
        }
        budget.fit_texts(&mut self.warnings);
        budget.fit_texts(&mut self.notes);
        if let Some(CallAnswer::Oob(OobAnswer::Health(items))) = &mut self.answer {
            TextBudget::new().fit_list(items, |budget, (item, _)| budget.fit_text(item));
        }
        self
    }
}

impl NodeInfo {
    fn shorten(&mut self) {
        self.hypervisors.truncate(HYPERVISORS_MAX);
        if let Some(obstacle) = &mut self.firewall_obstacle {
            truncate_text(obstacle, DETAIL_BYTES_MAX);
        }
        for (_, description) in &mut self.hypervisors {
            truncate_text(description, DETAIL_BYTES_MAX);
        }
        self.pools.truncate(POOLS_MAX);
        for pool in &mut self.pools {
            truncate_text(&mut pool.name, DETAIL_BYTES_MAX);
        }
        TextBudget::new().fit_list(&mut self.storage_problems, |budget, problem| {
            budget.fit_text(&mut problem.text);
            budget.fit_text(&mut problem.fix);
        });
    }
}

impl GuestReport {
    fn shorten(&mut self) {
        truncate_text(&mut self.accelerator, DETAIL_BYTES_MAX);
        // Truncated settings would show changes that are not pending.
        if self.settings.as_ref().is_some_and(|settings| settings.n_bytes() > SETTINGS_BYTES_MAX) {
            self.settings = None;
        }
    }
}

impl MovableGuest {
    fn shorten(&mut self, budget: &mut TextBudget) {
        self.report.shorten();
        budget.fit_text(&mut self.version);
        for text in self.machine.iter_mut().chain(&mut self.non_live_reason) {
            budget.fit_text(text);
        }
        match &mut self.compatible_versions {
            CompatibleVersions::Among(versions) => budget.fit_texts(versions),
            CompatibleVersions::Below { reason, .. } => budget.fit_text(reason),
            CompatibleVersions::Same | CompatibleVersions::All => {}
        }
    }
}

fn shorten_guests(guests: &mut Vec<GuestReport>) {
    guests.truncate(GUESTS_MAX);
    for guest in guests {
        guest.shorten();
    }
}

/// Parameter descriptions are charged to the budget last, because nothing depends on them.
fn shorten_definitions(
    definitions: &mut Vec<crate::config::os::OsDefinition>,
    budget: &mut TextBudget,
) {
    definitions.truncate(POOLS_MAX);
    for os in &mut *definitions {
        os.api_versions.truncate(POOLS_MAX);
        os.variants.truncate(POOLS_MAX);
        os.parameters.truncate(POOLS_MAX);
        let lists = os.variants.iter_mut().chain(os.parameters.iter_mut().map(|(name, _)| name));
        let fields = [&mut os.name, &mut os.path].into_iter().chain(&mut os.problem);
        for text in fields.chain(lists) {
            budget.fit_text(text);
        }
    }
    for (_, description) in definitions.iter_mut().flat_map(|os| &mut os.parameters) {
        budget.fit_text(description);
    }
}

/// Maximum number of routes, and of open ports, in the survey of a node. The master compares each
/// route with each subnet that it considers.
const ROUTES_MAX: usize = 65_536;

/// The limit of Linux.
const INTERFACE_NAME_BYTES_MAX: usize = 15;

impl HealthReport {
    fn shorten(&mut self, budget: &mut TextBudget) {
        if let Some(drbd_version) = &mut self.drbd_version {
            budget.fit_text(drbd_version);
        }
        budget.fit_text(&mut self.version);
        budget.fit_list(&mut self.problems, |budget, problem| {
            budget.fit_text(&mut problem.text);
            budget.fit_text(&mut problem.fix);
        });
        shorten_definitions(&mut self.definitions, &mut TextBudget::new());
        TextBudget::new().fit_texts(&mut self.unknown_volumes);
        TextBudget::new().fit_list(&mut self.leftovers, |budget, problem| {
            budget.fit_text(&mut problem.text);
            budget.fit_text(&mut problem.fix);
        });
        TextBudget::new().fit_list(&mut self.san_devices, |budget, device| {
            budget.fit_text(&mut device.group);
            budget.fit_text(&mut device.uuid);
        });
        TextBudget::new().fit_texts(&mut self.missing_files);
        budget.fit_list(&mut self.bulk_fallbacks, |budget, (_, reason)| budget.fit_text(reason));
        self.unknown_replicas.truncate(POOLS_MAX);
        self.addresses.truncate(POOLS_MAX);
        self.addresses.retain(|(interface, _)| interface.len() <= INTERFACE_NAME_BYTES_MAX);
        self.disks.truncate(VOLUMES_MAX);
        self.guests_lacking_certificates.truncate(GUESTS_MAX);
        for (_, defect) in &mut self.disks {
            if let DiskDefect::Unknown(reason) = defect {
                budget.fit_text(reason);
            }
        }
    }
}

impl Fact {
    /// Truncates texts to [`ANSWER_BYTES_MAX`] and guest lists to [`GUESTS_MAX`]. An iallocator's
    /// output is left unchanged, because only the master runs it and the output is not stored.
    #[must_use]
    pub fn into_truncated(mut self) -> Self {
        let mut budget = TextBudget::new();
        match &mut self {
            Self::Node(info) => info.shorten(),
            Self::Guest(Some(guest)) => guest.shorten(),
            Self::Movable(Some(guest)) => {
                // Truncated lists would describe a different machine, so reject them instead.
                let spec = &guest.spec;
                let n_devices = spec.machine.devices.disks.len() + spec.machine.devices.nics.len();
                if n_devices > DEVICES_MAX || spec.dimms.len() > DEVICES_MAX {
                    return Self::No { reason: "the guest has too many devices".into() };
                }
                if !gantry_wire::encode(spec).is_ok_and(|bytes| bytes.len() <= SPEC_BYTES_MAX) {
                    return Self::No { reason: "the spec of the guest is too large".into() };
                }
                guest.shorten(&mut budget);
            }
            Self::Guests(guests) => shorten_guests(guests),
            Self::CanRun { warnings: lines } | Self::CallOutput { lines, .. } => {
                budget.fit_texts(lines);
            }
            Self::StorageUnits(units) => {
                units.truncate(VOLUMES_MAX);
                units.iter_mut().for_each(|unit| truncate_text(&mut unit.name, DETAIL_BYTES_MAX));
            }
            Self::Volumes(volumes) => {
                volumes.truncate(VOLUMES_MAX);
                for VolumeReport { device, group, name, .. } in volumes {
                    for text in [device, group, name] {
                        truncate_text(text, DETAIL_BYTES_MAX);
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
                    fields.chain(parameters).for_each(|text| budget.fit_text(text));
                }
            }
            Self::HealthReport(report) => report.shorten(&mut budget),
            Self::NetworkSurvey(survey) => {
                // With a part of the routes, a new subnet could collide with the others.
                if survey.routes.len() > ROUTES_MAX || survey.ports.len() > ROUTES_MAX {
                    return Self::No { reason: "it has too many routes or open ports".into() };
                }
                budget.fit_list(&mut survey.problems, |budget, problem| {
                    budget.fit_text(&mut problem.text);
                    budget.fit_text(&mut problem.fix);
                });
            }
            Self::PciFunctions(functions) => {
                // With a part of the functions, an IOMMU group could seem to have no other members.
                if functions.len() > PCI_FUNCTIONS_MAX {
                    return Self::No { reason: "it has too many PCI functions".into() };
                }
                for HostFunction { driver, interface, .. } in functions {
                    for name in driver.iter_mut().chain(interface) {
                        truncate_text(name, KERNEL_NAME_BYTES_MAX);
                    }
                }
            }
            Self::OsDefinitions(definitions) => shorten_definitions(definitions, &mut budget),
            Self::Exports(names) => {
                names.truncate(GUESTS_MAX);
                names.iter_mut().for_each(|name| truncate_text(name, DETAIL_BYTES_MAX));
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
            Self::Backup(backup) => {
                if !gantry_wire::encode(backup)
                    .is_ok_and(|bytes| bytes.len() <= 2 * CONFIG_BYTES_MAX)
                {
                    return Self::No { reason: "the backup's description is too large".into() };
                }
            }
            Self::Host { canonical_name, .. } => budget.fit_text(canonical_name),
            Self::DelaySocket { path } => budget.fit_text(path),
            Self::Hooks(scripts) => {
                budget.fit_texts(&mut scripts.pre);
                budget.fit_texts(&mut scripts.post);
            }
            Self::No { reason } | Self::Unreachable { reason } => budget.fit_text(reason),
            Self::Guest(None)
            | Self::Export(None)
            | Self::BootId(_)
            | Self::Movable(None)
            | Self::Mirror(_)
            | Self::DiskCapacity(_)
            | Self::FreeSpace { .. }
            | Self::Image { .. }
            | Self::NewAuthority(_)
            | Self::HasAllocator
            | Self::Watchdog
            | Self::MasterTasks(_)
            | Self::Power(_)
            | Self::Allocator { .. } => {}
        }
        self
    }
}

impl ReportEvent {
    /// Truncates guest lists to [`GUESTS_MAX`], and long texts.
    #[must_use]
    pub fn into_truncated(mut self) -> Self {
        match &mut self {
            Self::Full { info, guests, unreadable } => {
                info.shorten();
                shorten_guests(guests);
                unreadable.truncate(GUESTS_MAX);
                for UnreadableGuest { reason, .. } in unreadable {
                    truncate_text(reason, DETAIL_BYTES_MAX);
                }
            }
            Self::Info(info) => info.shorten(),
            Self::Guest(guest) => guest.shorten(),
            Self::Gone { .. } => {}
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::errors::FaultCode;
    use crate::ids::{InstanceUuid, RunEpoch};
    use crate::names::InstanceName;
    use crate::params::HypervisorKind;
    use crate::rpc::report::GuestState;
    use crate::units::MiB;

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
            CallOutcome { answer: Some(CallAnswer::Device(long())), ..CallOutcome::default() },
            CallOutcome { warnings: many(), ..CallOutcome::default() },
            CallOutcome {
                notes: many(),
                answer: Some(denials(vec![failure(); 3])),
                ..CallOutcome::default()
            },
        ];
        for outcome in outcomes {
            assert!(size(&outcome.into_truncated()) <= ANSWER_BYTES_MAX + SLACK_BYTES);
        }
        let fault = Fault::new(FaultCode::EnvironmentError, long());
        let fault = Fault { chain: many(), hooks: vec![failure()], ..fault };
        assert!(size(&fault.into_truncated()) <= ANSWER_BYTES_MAX + SLACK_BYTES);
        let fact = Fact::No { reason: long() };
        assert!(size(&fact.into_truncated()) <= ANSWER_BYTES_MAX + SLACK_BYTES);
    }

    fn movable(change: impl FnOnce(&mut MovableGuest)) -> Fact {
        let report = GuestReport {
            instance: InstanceUuid(uuid::Uuid::nil()),
            name: InstanceName::new("web1").expect("a name"),
            hypervisor: HypervisorKind::Kvm,
            state: GuestState::Running,
            epoch: RunEpoch(1),
            memory: MiB(1024),
            vcpus: 1,
            pid: None,
            accelerator: "kvm".into(),
            ends_on_reset: false,
            settings: None,
        };
        let mut guest = MovableGuest {
            report,
            machine: Some("pc-q35-7.2".into()),
            version: "7.2.0".into(),
            compatible_versions: CompatibleVersions::All,
            non_live_reason: None,
            supports_channels: false,
            spec: crate::config::running::tests::spec(),
        };
        change(&mut guest);
        Fact::Movable(Some(Box::new(guest)))
    }

    #[test]
    fn every_part_of_a_movable_guest_is_limited() {
        assert_eq!(movable(|_| {}).into_truncated(), movable(|_| {}));
        let long = || "x".repeat(1 << 20);
        let among = CompatibleVersions::Among(vec![String::new(); 1 << 18]);
        let below = CompatibleVersions::Below { major: 9, reason: long() };
        for fact in [
            movable(|guest| guest.non_live_reason = Some(long())),
            movable(|guest| guest.compatible_versions = among),
            movable(|guest| guest.compatible_versions = below),
        ] {
            assert!(size(&fact.into_truncated()) <= ANSWER_BYTES_MAX + SLACK_BYTES);
        }
        let nics = (0..=DEVICES_MAX as u128)
            .map(|id| (crate::ids::NicUuid(uuid::Uuid::from_u128(id)), Default::default()));
        for fact in [
            movable(|guest| guest.spec.machine.devices.nics = nics.collect()),
            movable(|guest| guest.spec.dimms = vec![MiB(128); DEVICES_MAX + 1]),
            movable(|guest| guest.spec.tags = vec![long()]),
        ] {
            assert!(matches!(fact.into_truncated(), Fact::No { .. }));
        }
    }

    #[test]
    fn hook_denials_survive_truncation() {
        let denial = HookFailure { node: "n".into(), script: "s".into(), output: "no".into() };
        let notes = vec!["x".repeat(ANSWER_BYTES_MAX); 9];
        let answer = CallAnswer::Denials(vec![denial]);
        let outcome = CallOutcome { notes, answer: Some(answer.clone()), ..CallOutcome::default() };
        assert_eq!(outcome.into_truncated().answer, Some(answer));
    }

    #[test]
    fn normal_answers_are_unchanged() {
        let outcome = CallOutcome::with_notes(vec!["emulated: no /dev/kvm".into(); 100]);
        assert_eq!(outcome.clone().into_truncated(), outcome);
        let fault = Fault::new(FaultCode::EnvironmentError, "x".repeat(8 * 1024)).context("start");
        assert_eq!(fault.clone().into_truncated(), fault);
    }
}
