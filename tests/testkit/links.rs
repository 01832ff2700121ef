//! Guests that write, which only makes a difference while replicas do not reach each other.

use gantry_hv::fake::FakeWorld;
use gantry_storage::fake::FakeStore;

/// Every guest that executes writes to its disks. The world of the disks notices if that shows
/// a loss of earlier writes.
///
/// # Panics
/// When a world cannot be changed.
pub async fn guests_write(guests: &FakeWorld, disks: &FakeStore) {
    let running = guests.running().await.expect("a world in memory");
    for guest in running.iter().filter(|guest| guest.executes) {
        for disk in &guest.disks {
            disks.guest_writes(&guest.node, *disk).await.expect("a world in memory");
        }
    }
}
