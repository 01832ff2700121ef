//! The resource usage of the machine and its guests over the last day, kept only in memory.

use std::collections::{BTreeMap, VecDeque};

use gantry_host::Counters;
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{NodeUsage, Period, QueryUsageHistory, Usage, UsagePoint};
use gantry_model::names::InstanceName;
use gantry_model::units::Timestamp;

const SECOND_US: u64 = 1_000_000;
const HOUR_US: u64 = 3_600 * SECOND_US;
const DAY_US: u64 = 24 * HOUR_US;

/// The interval between the points of the one-day history, and the window of the average load. The
/// history takes 8 KiB per guest, and a shorter interval would take more.
const COARSE_INTERVAL_US: u64 = 600 * SECOND_US;

/// The maximum number of guests that are tracked. Beyond that, guests that have left are forgotten
/// early.
const GUESTS_MAX: usize = 2_000;

/// The measurements of the machine or of one guest.
#[derive(Debug, Default)]
struct Series {
    last: Option<(Timestamp, Counters)>,
    /// The measurement at which the next point of the one-day history starts.
    coarse_start: Option<(Timestamp, Counters)>,
    hour: VecDeque<UsagePoint>,
    day: VecDeque<UsagePoint>,
}

/// The averages between two measurements; `None` after a restart, or if the clock was set back.
fn average_between(start: (Timestamp, Counters), end: (Timestamp, Counters)) -> Option<UsagePoint> {
    let (then, old) = start;
    let (at, new) = end;
    let micros = at.0.checked_sub(then.0).filter(|micros| *micros > 0)? as f64;
    // A counter also decreases when a device is removed.
    let rates = |old: [u64; 2], new: [u64; 2]| {
        [0, 1].map(|direction| {
            (new[direction].saturating_sub(old[direction]) as f64 * 1e6 / micros) as f32
        })
    };
    Some(UsagePoint {
        at,
        cpus: (new.cpu_us.checked_sub(old.cpu_us)? as f64 / micros) as f32,
        memory_bytes: new.memory_bytes as f32,
        disk: rates(old.disk_bytes, new.disk_bytes),
        network: rates(old.network_bytes, new.network_bytes),
    })
}

impl Series {
    fn add(&mut self, at: Timestamp, counters: Option<Counters>) {
        let now = counters.map(|counters| (at, counters));
        let point = self.last.zip(now).and_then(|(last, now)| average_between(last, now));
        self.hour.extend(point);
        let is_due = self
            .coarse_start
            .is_some_and(|(then, _)| at.0.saturating_sub(then.0) >= COARSE_INTERVAL_US);
        if point.is_none() || is_due {
            let end = if point.is_some() { now } else { self.last };
            self.day.extend(
                self.coarse_start.zip(end).and_then(|(begin, end)| average_between(begin, end)),
            );
            self.coarse_start = now;
        }
        self.last = now;
        for (points, age_max) in [(&mut self.hour, HOUR_US), (&mut self.day, DAY_US)] {
            points.retain(|point| at.0.checked_sub(point.at.0).is_some_and(|age| age < age_max));
        }
    }

    fn usage(&self) -> Option<Usage> {
        let (at, Counters { cpu_us, memory_bytes, disk_bytes, network_bytes }) = self.last?;
        let cpus = self.hour.back().filter(|point| point.at == at).map(|point| point.cpus);
        let recent = || self.hour.iter().filter(|point| point.at.0 + COARSE_INTERVAL_US > at.0);
        let cpus_average =
            cpus.map(|_| recent().map(|point| point.cpus).sum::<f32>() / recent().count() as f32);
        Some(Usage { cpu_us, memory_bytes, disk_bytes, network_bytes, cpus, cpus_average })
    }

    fn points(&self, period: Period) -> Vec<UsagePoint> {
        let partial =
            self.coarse_start.zip(self.last).and_then(|(begin, end)| average_between(begin, end));
        match period {
            Period::Hour => self.hour.iter().copied().collect(),
            Period::Day => self.day.iter().copied().chain(partial).collect(),
        }
    }
}

/// All measurements of a node.
#[derive(Debug, Default)]
pub(crate) struct UsageRecorder {
    machine: Series,
    guests: BTreeMap<InstanceUuid, (InstanceName, Series)>,
}

impl UsageRecorder {
    /// Adds one round of measurements. Guests that are missing from it have stopped.
    pub(crate) fn add(
        &mut self,
        at: Timestamp,
        machine: Option<Counters>,
        mut guests: BTreeMap<InstanceUuid, (InstanceName, Counters)>,
    ) {
        self.machine.add(at, machine);
        for (instance, (name, _)) in &guests {
            let new = || (name.clone(), Series::default());
            self.guests.entry(*instance).or_insert_with(new).0.clone_from(name);
        }
        let is_full = self.guests.len() > GUESTS_MAX;
        self.guests.retain(|instance, (_, series)| {
            series.add(at, guests.remove(instance).map(|(_, counters)| counters));
            series.last.is_some() || !(is_full || series.day.is_empty())
        });
    }

    pub(crate) fn latest(&self) -> NodeUsage {
        let guests = self.guests.iter();
        let guests =
            guests.filter_map(|(id, (name, series))| Some((*id, name.clone(), series.usage()?)));
        NodeUsage { machine: self.machine.usage(), guests: guests.collect() }
    }

    pub(crate) fn history(&self, query: &QueryUsageHistory) -> Vec<UsagePoint> {
        let series = match query.instance {
            None => Some(&self.machine),
            Some(instance) => self.guests.get(&instance).map(|(_, series)| series),
        };
        series.map(|series| series.points(query.period)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB1: InstanceUuid = InstanceUuid(uuid::Uuid::from_u128(1));

    /// Measures a guest that has kept one CPU busy for `age_s` seconds.
    fn measure(recorder: &mut UsageRecorder, now_s: u64, age_s: Option<u64>) {
        let counters = |age_s| Counters { cpu_us: age_s * SECOND_US, ..Counters::default() };
        let guest = age_s.map(|age_s| (WEB1, ("web1".parse().expect("valid"), counters(age_s))));
        recorder.add(Timestamp(now_s * SECOND_US), None, guest.into_iter().collect());
    }

    fn cpus(recorder: &UsageRecorder, period: Period) -> Vec<f32> {
        let points = recorder.history(&QueryUsageHistory { instance: Some(WEB1), period });
        points.iter().map(|point| point.cpus).collect()
    }

    #[test]
    fn two_days_of_measurements_leave_one_hour_and_one_day() {
        let mut recorder = UsageRecorder::default();
        for now in (0..=2 * 86_400).step_by(30) {
            measure(&mut recorder, now, Some(now));
        }
        assert_eq!(cpus(&recorder, Period::Hour), [1.0; 120]);
        assert_eq!(cpus(&recorder, Period::Day), [1.0; 144]);
    }

    #[test]
    fn a_restart_is_a_gap_and_not_a_spike() {
        let mut recorder = UsageRecorder::default();
        for (now, age) in [(0, 500), (30, 530), (60, 10), (90, 40)] {
            measure(&mut recorder, now, Some(age));
        }
        assert_eq!(cpus(&recorder, Period::Hour), [1.0; 2]);
        assert_eq!(cpus(&recorder, Period::Day), [1.0; 2]);
    }

    #[test]
    fn a_guest_that_has_left_is_remembered_for_a_day() {
        let mut recorder = UsageRecorder::default();
        for (now, age) in [(0, Some(0)), (30, Some(30)), (60, None)] {
            measure(&mut recorder, now, age);
        }
        assert_eq!((recorder.latest().guests.len(), cpus(&recorder, Period::Day).len()), (0, 1));
        measure(&mut recorder, 90_000, None);
        assert!(recorder.guests.is_empty());
    }
}
