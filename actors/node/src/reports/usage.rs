//! The resource usage of the machine and its guests over the last hour, day and month.

use std::collections::{BTreeMap, VecDeque};

use gantry_host::Counters;
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{NodeUsage, Period, QueryUsageHistory, Usage, UsagePoint};
use gantry_model::names::InstanceName;
use gantry_model::units::Timestamp;
use serde::{Deserialize, Serialize};

const SECOND_US: u64 = 1_000_000;

/// The window of the average load.
const AVERAGE_WINDOW_US: u64 = 600 * SECOND_US;

const PERIODS: [Period; 3] = [Period::Hour, Period::Day, Period::Month];

/// The maximum number of guests that are tracked. Beyond that, guests that have left are forgotten
/// early.
const GUESTS_MAX: usize = 2_000;

/// The maximum number of points of one period. Each restart of a guest adds a point to the 186 of
/// a month, so one that crashes all the time loses its oldest ones. A guest takes at most 24 KiB.
const POINTS_MAX: usize = 256;

/// The points of one period.
#[derive(Debug, Default)]
struct History {
    /// The measurement at which the next point starts.
    start: Option<(Timestamp, Counters)>,
    points: VecDeque<UsagePoint>,
}

/// The measurements of the machine or of one guest.
#[derive(Debug, Default)]
struct Series {
    last: Option<(Timestamp, Counters)>,
    hour: History,
    day: History,
    month: History,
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
        let is_continuous = self.last.zip(now).and_then(|(a, b)| average_between(a, b)).is_some();
        let end = if is_continuous { now } else { self.last };
        for (period, history) in PERIODS.into_iter().zip(self.histories_mut()) {
            // Every measurement is a point of the hour, also the faster ones after a start.
            let interval_s = if period == Period::Hour { 0 } else { period.interval().as_secs() };
            let is_due =
                |(then, _): (Timestamp, _)| at.0.saturating_sub(then.0) >= interval_s * SECOND_US;
            if !is_continuous || history.start.is_some_and(is_due) {
                history
                    .points
                    .extend(history.start.zip(end).and_then(|(a, b)| average_between(a, b)));
                history.start = now;
            }
            let age_max = period.length().as_secs() * SECOND_US;
            // A point from the future stays. The clock may be wrong only until it is synchronized.
            history.points.retain(|point| at.0.saturating_sub(point.at.0) < age_max);
            history.points.drain(..history.points.len().saturating_sub(POINTS_MAX));
        }
        self.last = now;
    }

    fn histories_mut(&mut self) -> [&mut History; 3] {
        [&mut self.hour, &mut self.day, &mut self.month]
    }

    fn usage(&self) -> Option<Usage> {
        let (at, Counters { cpu_us, memory_bytes, disk_bytes, network_bytes }) = self.last?;
        let hour = &self.hour.points;
        let cpus = hour.back().filter(|point| point.at == at).map(|point| point.cpus);
        let recent = || hour.iter().filter(|point| point.at.0.abs_diff(at.0) < AVERAGE_WINDOW_US);
        let cpus_average =
            cpus.map(|_| recent().map(|point| point.cpus).sum::<f32>() / recent().count() as f32);
        Some(Usage { cpu_us, memory_bytes, disk_bytes, network_bytes, cpus, cpus_average })
    }

    /// Includes the interval that has not ended yet.
    fn points(&self, period: Period) -> Vec<UsagePoint> {
        let history = match period {
            Period::Hour => &self.hour,
            Period::Day => &self.day,
            Period::Month => &self.month,
        };
        let partial = history.start.zip(self.last).and_then(|(a, b)| average_between(a, b));
        history.points.iter().copied().chain(partial).collect()
    }

    fn to_saved(&self) -> SavedSeries {
        let to_tuple = |UsagePoint { at, cpus, memory_bytes, disk, network }| {
            (at, cpus, memory_bytes, disk, network)
        };
        PERIODS.map(|period| self.points(period).into_iter().map(to_tuple).collect())
    }

    fn from_saved(saved: SavedSeries) -> Self {
        let to_point = |(at, cpus, memory_bytes, disk, network)| UsagePoint {
            at,
            cpus,
            memory_bytes,
            disk,
            network,
        };
        let [hour, day, month] = saved.map(|points| History {
            start: None,
            points: points.into_iter().map(to_point).collect(),
        });
        Self { last: None, hour, day, month }
    }
}

/// The points of each period, without the names of their fields, which would double the file.
type SavedSeries = [Vec<(Timestamp, f32, f32, [f32; 2], [f32; 2])>; 3];

/// What survives a restart of the daemon. A daemon that cannot read it begins without a history.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedUsage {
    machine: SavedSeries,
    guests: Vec<(InstanceUuid, InstanceName, SavedSeries)>,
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
            series.last.is_some() || !(is_full || series.month.points.is_empty())
        });
    }

    pub(crate) fn to_saved(&self) -> SavedUsage {
        let guests = self.guests.iter();
        let guests = guests.map(|(id, (name, series))| (*id, name.clone(), series.to_saved()));
        SavedUsage { machine: self.machine.to_saved(), guests: guests.collect() }
    }

    pub(crate) fn from_saved(saved: SavedUsage) -> Self {
        let guests = saved.guests.into_iter();
        let guests = guests.map(|(id, name, series)| (id, (name, Series::from_saved(series))));
        Self { machine: Series::from_saved(saved.machine), guests: guests.collect() }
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
    fn older_measurements_leave_each_period() {
        let mut recorder = UsageRecorder::default();
        for now in (0..=32 * 86_400).step_by(30) {
            measure(&mut recorder, now, Some(now));
        }
        assert_eq!(cpus(&recorder, Period::Hour), [1.0; 120]);
        assert_eq!(cpus(&recorder, Period::Day), [1.0; 144]);
        assert_eq!(cpus(&recorder, Period::Month), [1.0; 186]);
    }

    #[test]
    fn a_guest_that_restarts_all_the_time_has_a_bounded_history() {
        let mut recorder = UsageRecorder::default();
        for now in (0..86_400).step_by(30) {
            measure(&mut recorder, now, Some(now % 60));
        }
        assert!(cpus(&recorder, Period::Month).len() <= POINTS_MAX + 1);
    }

    #[test]
    fn a_saved_point_from_the_far_future_does_not_count_as_load() {
        let mut recorder = UsageRecorder::default();
        measure(&mut recorder, 0, Some(0));
        let mut saved = recorder.to_saved();
        let (_, _, [hour, ..]) = &mut saved.guests[0];
        hour.push((Timestamp(u64::MAX), 99.0, 0.0, [0.0; 2], [0.0; 2]));
        let mut recorder = UsageRecorder::from_saved(saved);
        for now in [0, 30] {
            measure(&mut recorder, now, Some(now));
        }
        let (_, series) = &recorder.guests[&WEB1];
        assert_eq!(series.usage().and_then(|usage| usage.cpus_average), Some(1.0));
    }

    #[test]
    fn a_saved_history_continues_with_its_unfinished_intervals() {
        let mut recorder = UsageRecorder::default();
        for now in [0, 30, 60] {
            measure(&mut recorder, now, Some(now));
        }
        let mut recorder = UsageRecorder::from_saved(recorder.to_saved());
        for now in [300, 330] {
            measure(&mut recorder, now, Some(now));
        }
        assert_eq!(PERIODS.map(|period| cpus(&recorder, period).len()), [3, 2, 2]);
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
    fn a_guest_that_has_left_is_remembered_for_a_month() {
        let mut recorder = UsageRecorder::default();
        for (now, age) in [(0, Some(0)), (30, Some(30)), (60, None)] {
            measure(&mut recorder, now, age);
        }
        assert_eq!((recorder.latest().guests.len(), cpus(&recorder, Period::Day).len()), (0, 1));
        measure(&mut recorder, 30 * 86_400, None);
        assert_eq!(cpus(&recorder, Period::Month), [1.0]);
        measure(&mut recorder, 32 * 86_400, None);
        assert!(recorder.guests.is_empty());
    }
}
