//! Simulated guest writes. They only matter while replicas cannot reach each other.

use gantry_hv::fake::FakeGuestStore;
use gantry_storage::fake::FakeStore;

/// Makes every running guest write to its disks. The fake storage records a violation if a guest
/// has lost earlier writes.
///
/// # Panics
/// When the records of the fake guests or disks cannot be accessed.
pub async fn simulate_guest_writes(guests: &FakeGuestStore, disks: &FakeStore) {
    let running = guests.list_guests().await.expect("a store in memory");
    for guest in running.iter().filter(|guest| guest.executes) {
        for disk in &guest.disks {
            disks.simulate_guest_write(&guest.node, *disk).await.expect("a store in memory");
        }
    }
}
