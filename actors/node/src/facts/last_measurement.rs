//! Derives the free memory of a node with many guests from a recent measurement.
//!
//! A measurement reads a file in /proc for each guest, and every start needs one. But all memory
//! that a guest may use counts as taken, so within a short time the free memory falls only by
//! what guests have been given. What they return counts as free only once it has been measured.

use std::time::Duration;

use gantry_model::rpc::report::{GuestState, NodeInfo};
use gantry_model::units::MiB;
use tokio::time::Instant;

use crate::reports::feed::KnownGuests;

/// A node with fewer guests is always measured, which takes about a millisecond. A higher value
/// slows down the starts on larger nodes.
pub(super) const REUSE_GUESTS_MIN: usize = 32;

/// How long a measurement is reused. A higher value takes longer to notice memory that other
/// programs have taken; a lower one reads the files of all guests more often.
pub(super) const AGE_MAX: Duration = Duration::from_secs(1);

/// A start accepts an answer that may be too low by the free memory divided by this number. With a
/// lower value, a start that just fits is refused more often; with a higher one, more starts that
/// follow a shutdown read the files of all guests.
const FREE_PER_UNMEASURED_MIN: u64 = 100;

/// Whether an answer must include the memory that guests have returned.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReturnedMemory {
    Measured,
    /// It may be left out while it is small compared to the free memory.
    MeasuredIfSignificant,
}

/// A measurement without storage, and the guests that it accounts for.
pub(crate) struct LastMeasurement {
    pub(super) began: Instant,
    pub(super) guests: KnownGuests,
    pub(super) info: NodeInfo,
    /// The most that guests have returned since `began`. It still counts as taken in `info`.
    pub(super) unmeasured: MiB,
}

impl LastMeasurement {
    /// The measurement for the current guests; `None` if the node must be measured again.
    pub(super) fn update(
        mut self,
        guests: &KnownGuests,
        huge_free: MiB,
        now: Instant,
    ) -> Option<Self> {
        let is_old = now.saturating_duration_since(self.began) >= AGE_MAX;
        // Zero does not say how far the node is overcommitted.
        let is_full = self.info.memory_free.0 == 0;
        // Guests with huge pages neither take nor return ordinary memory.
        let uses_huge_pages = huge_free != self.info.memory_huge_free;
        if is_old || is_full || uses_huge_pages {
            return None;
        }
        let mut taken_mib = 0;
        for instance in guests.changed_since(&self.guests) {
            let guest = guests.get(instance);
            // A guest that has shut down counts with what it still occupies.
            if guest.is_some_and(|guest| guest.state == GuestState::Shutdown) {
                return None;
            }
            let memory = guest.map(|guest| guest.memory);
            let current_mib = memory.unwrap_or_default().0;
            let counted_mib = self.info.memory_guests.get(instance).unwrap_or_default().0;
            taken_mib += current_mib.saturating_sub(counted_mib);
            // A guest that ends or shrinks may free less than its size, because its pages may be
            // shared or in swap.
            self.unmeasured.0 += counted_mib.saturating_sub(current_mib);
            self.info.memory_guests.set(instance, memory);
        }
        self.info.memory_free.0 = self.info.memory_free.0.saturating_sub(taken_mib);
        self.guests = guests.clone();
        Some(self)
    }

    /// The node's resources; `None` if too much returned memory is missing from them.
    pub(super) fn answer(&self, returned: ReturnedMemory) -> Option<NodeInfo> {
        let unmeasured_mib_max = match returned {
            ReturnedMemory::Measured => 0,
            ReturnedMemory::MeasuredIfSignificant => {
                self.info.memory_free.0 / FREE_PER_UNMEASURED_MIN
            }
        };
        (self.unmeasured.0 <= unmeasured_mib_max).then(|| self.info.clone())
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::{InstanceUuid, RunEpoch};
    use gantry_model::names::InstanceName;
    use gantry_model::params::HypervisorKind;
    use gantry_model::rpc::report::GuestReport;
    use uuid::Uuid;

    use super::*;

    fn guest(number: u128, memory_mib: u64) -> GuestReport {
        GuestReport {
            instance: InstanceUuid(Uuid::from_u128(number)),
            name: InstanceName::new(&format!("web{number}")).expect("valid"),
            hypervisor: HypervisorKind::Fake,
            state: GuestState::Running,
            epoch: RunEpoch(1),
            memory: MiB(memory_mib),
            vcpus: 1,
            pid: None,
            accelerator: String::new(),
            ends_on_reset: false,
            settings: None,
        }
    }

    /// A measurement of two guests with 100 MiB each.
    fn measured(free_mib: u64) -> LastMeasurement {
        let guests: KnownGuests = [guest(1, 100), guest(2, 100)].into_iter().collect();
        let memory_guests = guests.iter().map(|guest| (guest.instance, guest.memory)).collect();
        let info = NodeInfo { memory_free: MiB(free_mib), memory_guests, ..NodeInfo::default() };
        LastMeasurement { began: Instant::now(), guests, info, unmeasured: MiB(0) }
    }

    #[test]
    fn guests_that_start_or_grow_reduce_the_free_memory() {
        let last = measured(1_000);
        let now = last.began;
        let guests: KnownGuests =
            [guest(1, 100), guest(2, 160), guest(3, 300)].into_iter().collect();
        let info = last.update(&guests, MiB(0), now).expect("reused").info;
        assert_eq!(info.memory_free, MiB(640));
        assert_eq!(info.memory_guests.total(), MiB(560));
    }

    #[test]
    fn memory_that_a_guest_returns_is_not_free_until_it_is_measured() {
        for guests in [vec![guest(1, 100)], vec![guest(1, 100), guest(2, 60)]] {
            let last = measured(1_000);
            let now = last.began;
            let guests: KnownGuests = guests.into_iter().collect();
            let updated = last.update(&guests, MiB(0), now).expect("kept");
            assert!(updated.answer(ReturnedMemory::Measured).is_none());
            assert!(updated.answer(ReturnedMemory::MeasuredIfSignificant).is_none());
        }
    }

    #[test]
    fn a_start_does_without_returned_memory_while_much_more_is_free() {
        let last = measured(10_000);
        let now = last.began;
        let guests: KnownGuests = [guest(1, 100)].into_iter().collect();
        let updated = last.update(&guests, MiB(0), now).expect("kept");
        let info = updated.answer(ReturnedMemory::MeasuredIfSignificant).expect("reused");
        assert_eq!(info.memory_free, MiB(10_000));
        assert_eq!(info.memory_guests.total(), MiB(100));
        assert!(updated.answer(ReturnedMemory::Measured).is_none());
    }

    #[test]
    fn returned_memory_adds_up_until_it_is_measured() {
        let mut last = measured(10_000);
        let now = last.began;
        for guests in [vec![guest(1, 100)], Vec::new()] {
            let guests: KnownGuests = guests.into_iter().collect();
            last = last.update(&guests, MiB(0), now).expect("kept");
        }
        assert!(last.answer(ReturnedMemory::MeasuredIfSignificant).is_none());
    }

    #[test]
    fn the_node_is_measured_again_if_the_result_could_be_too_high() {
        let is_reused = |free_mib, state, huge_free_mib, age: Duration| {
            let last = measured(free_mib);
            let now = last.began + age;
            let guests: KnownGuests =
                [GuestReport { state, ..guest(1, 100) }, guest(2, 100)].into_iter().collect();
            last.update(&guests, MiB(huge_free_mib), now).is_some()
        };
        assert!(is_reused(1, GuestState::Running, 0, Duration::ZERO));
        assert!(!is_reused(0, GuestState::Running, 0, Duration::ZERO));
        assert!(!is_reused(1, GuestState::Shutdown, 0, Duration::ZERO));
        assert!(!is_reused(1, GuestState::Running, 100, Duration::ZERO));
        assert!(!is_reused(1, GuestState::Running, 0, AGE_MAX));
    }
}
