//! Numbered crash points: a test runs once to count them, then once more to crash at each.

use std::sync::Arc;

use gantry_host::{CrashPoint, HookAction};
use parking_lot::{Mutex, MutexGuard};

use super::disk::DiskUse;
use super::machine::MachineNumber;
use super::power::PowerSwitch;

/// Whether a crash point is before or after a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlushPhase {
    Before,
    After,
}

/// Which machine crashes, and at which point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPlan {
    /// The machine whose power is cut. The crash points are the flushes of its disks and all
    /// effects in the fake hypervisor and storage.
    pub victim: MachineNumber,
    /// The index of the crash point, from 0. With `None`, points are only counted.
    pub at: Option<usize>,
    /// Whether the victim itself performs the effects, so that an effect hangs when it crashes.
    /// Otherwise another machine performs them and continues.
    pub victim_runs_effects: bool,
}

struct ArmedPlan {
    plan: CrashPlan,
    power: PowerSwitch,
    passed: Vec<String>,
    fired: bool,
}

/// The crash points of a cluster. They are counted only while the schedule is armed.
#[derive(Clone, Default)]
pub struct CrashSchedule(Arc<Mutex<Option<ArmedPlan>>>);

impl std::fmt::Debug for CrashSchedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CrashSchedule").field("armed", &self.lock_plan().is_some()).finish()
    }
}

impl CrashSchedule {
    pub fn arm(&self, plan: CrashPlan, power: PowerSwitch) {
        *self.lock_plan() = Some(ArmedPlan { plan, power, passed: Vec::new(), fired: false });
    }

    /// Stops counting. Returns the names of the points passed, in order, and whether it crashed.
    pub fn disarm(&self) -> (Vec<String>, bool) {
        self.lock_plan().take().map(|armed| (armed.passed, armed.fired)).unwrap_or_default()
    }

    pub(super) fn pass_flush_point(
        &self,
        machine: MachineNumber,
        used_for: DiskUse,
        phase: FlushPhase,
    ) {
        self.pass_point(|plan| {
            let is_victim = plan.victim == machine;
            is_victim.then(|| format!("{phase:?} a flush of the {used_for:?}"))
        });
    }

    /// The crash hook for effects in the fake hypervisor and storage.
    pub fn pass_effect_point(&self, effect: &dyn std::fmt::Debug, point: CrashPoint) -> HookAction {
        let fired_plan = self.pass_point(|_| Some(format!("{point:?} {effect:?}")));
        match fired_plan {
            Some(CrashPlan { victim_runs_effects: true, .. }) => HookAction::Hang,
            Some(_) | None => HookAction::Continue,
        }
    }

    /// Records a crash point if `name` returns a name. If it is the planned point, cuts the power
    /// and returns the plan.
    fn pass_point(&self, name: impl FnOnce(&CrashPlan) -> Option<String>) -> Option<CrashPlan> {
        let mut slot = self.lock_plan();
        let armed = slot.as_mut().filter(|armed| !armed.fired)?;
        let name = name(&armed.plan)?;
        let number = armed.passed.len();
        armed.passed.push(name);
        if armed.plan.at != Some(number) {
            return None;
        }
        armed.fired = true;
        let plan = armed.plan;
        let power = armed.power.clone();
        drop(slot);
        power.cut();
        Some(plan)
    }

    fn lock_plan(&self) -> MutexGuard<'_, Option<ArmedPlan>> {
        self.0.lock()
    }
}
