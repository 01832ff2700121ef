//! What the machine or a guest has used since it started. All functions block.
//!
//! A counter that the kernel does not provide is 0.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::{Cgroup, NodeResources, occupied_memory_bytes};

/// `/proc` counts CPU time in hundredths of a second on all architectures that we support.
const TICK_US: u64 = 10_000;

/// The kernel's statistics count sectors of this size, whatever the device has.
const SECTOR_BYTES: u64 = 512;

/// Totals since the start, except for the memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// CPU time on all processors, in microseconds.
    pub cpu_us: u64,
    /// Memory in use now.
    pub memory_bytes: u64,
    /// Bytes read from disks, and written.
    pub disk_bytes: [u64; 2],
    /// Bytes received from the network, and sent.
    pub network_bytes: [u64; 2],
}

/// Where the kernel counts something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Meter {
    /// The machine itself, with its physical disks and interfaces.
    Machine,
    /// An emulator, with the taps that it has open.
    Process(u32),
    /// A container.
    Cgroup(Cgroup),
    /// A domain of Xen, whose CPU time and memory only Xen knows.
    Domain {
        /// Its number.
        id: u32,
        /// See [`Counters::cpu_us`].
        cpu_us: u64,
        /// See [`Counters::memory_bytes`].
        memory_bytes: u64,
    },
}

impl Meter {
    /// Reads it; `None` if what it counts is gone.
    #[must_use]
    pub fn read(&self) -> Option<Counters> {
        match self {
            Self::Machine => machine(),
            Self::Process(pid) => process(*pid),
            Self::Cgroup(cgroup) => container(cgroup),
            Self::Domain { id, cpu_us, memory_bytes } => {
                Some(Counters { cpu_us: *cpu_us, memory_bytes: *memory_bytes, ..domain(*id) })
            }
        }
    }
}

fn text(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn entries(dir: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn named(dir: &str, prefix: String) -> impl Iterator<Item = PathBuf> {
    let has_it = move |name: &std::ffi::OsStr| name.to_string_lossy().starts_with(&prefix);
    entries(dir).filter(move |path| path.file_name().is_some_and(&has_it))
}

/// The numbers at these places of a line.
fn words<const N: usize>(line: &str, places: [usize; N]) -> [u64; N] {
    let words: Vec<&str> = line.split_whitespace().collect();
    places.map(|place| words.get(place).and_then(|word| word.parse().ok()).unwrap_or_default())
}

/// The number after the first line's beginning that is `key`.
fn after(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.trim().parse().ok())
}

fn sum(pairs: impl Iterator<Item = [u64; 2]>) -> [u64; 2] {
    pairs.fold([0; 2], |all, one| [all[0].saturating_add(one[0]), all[1].saturating_add(one[1])])
}

fn statistics(device: &Path, names: [&str; 2]) -> [u64; 2] {
    names.map(|name| words(&text(device.join("statistics").join(name)), [0])[0])
}

/// What the node's end of an interface sends, the guest receives.
fn of_guest(interface: PathBuf) -> [u64; 2] {
    statistics(&interface, ["tx_bytes", "rx_bytes"])
}

fn machine() -> Option<Counters> {
    let resources = NodeResources::measure().ok()?;
    // Stacked devices, such as bridges and logical volumes, would count the same bytes again.
    let physical = |dir| entries(dir).filter(|device| device.join("device").exists());
    let sectors = physical("/sys/block").map(|disk| words(&text(disk.join("stat")), [2, 6]));
    let own =
        |it: &PathBuf| !it.file_name().unwrap_or_default().to_string_lossy().starts_with("vif");
    let interfaces = physical("/sys/class/net").filter(own);
    Some(Counters {
        cpu_us: busy_ticks(&text("/proc/stat")) * TICK_US,
        memory_bytes: resources.memory_total_bytes.saturating_sub(resources.memory_available_bytes),
        disk_bytes: sum(sectors).map(|sectors| sectors.saturating_mul(SECTOR_BYTES)),
        network_bytes: sum(interfaces.map(|it| statistics(&it, ["rx_bytes", "tx_bytes"]))),
    })
}

/// Time in user and kernel mode and in interrupts. That of guests is part of the first.
fn busy_ticks(stat: &str) -> u64 {
    words(stat.lines().next().unwrap_or_default(), [1, 2, 3, 6, 7]).iter().sum()
}

/// The name of a program may contain blanks and parentheses.
fn process_ticks(stat: &str) -> Option<u64> {
    Some(words(stat.rsplit_once(')')?.1, [11, 12]).iter().sum())
}

fn process(pid: u32) -> Option<Counters> {
    let dir = Path::new("/proc").join(pid.to_string());
    let io = text(dir.join("io"));
    let is_tap = |fd: &PathBuf| std::fs::read_link(fd).is_ok_and(|it| it.ends_with("net/tun"));
    let name = |fd: PathBuf| {
        let info = text(dir.join("fdinfo").join(fd.file_name()?));
        info.lines().find_map(|line| Some(line.strip_prefix("iff:")?.trim().to_owned()))
    };
    // A tap with several queues is open several times.
    let taps: BTreeSet<String> = entries(dir.join("fd")).filter(is_tap).filter_map(name).collect();
    Some(Counters {
        cpu_us: process_ticks(&text(dir.join("stat")))? * TICK_US,
        memory_bytes: occupied_memory_bytes(pid)?,
        disk_bytes: ["read_bytes:", "write_bytes:"].map(|key| after(&io, key).unwrap_or_default()),
        network_bytes: sum(taps.iter().map(|tap| of_guest(Path::new("/sys/class/net").join(tap)))),
    })
}

fn container(cgroup: &Cgroup) -> Option<Counters> {
    let dir = cgroup.path();
    let devices = text(dir.join("io.stat"));
    let device = |line: &str| {
        let line = line.replace(' ', "\n");
        ["rbytes=", "wbytes="].map(|key| after(&line, key).unwrap_or_default())
    };
    // A logical volume and the disk below it both count, so the largest is the guest's.
    let most = |all: [u64; 2], one: [u64; 2]| [all[0].max(one[0]), all[1].max(one[1])];
    let interfaces = process_inside(dir, 3).map(|it| text(it.join("net/dev"))).unwrap_or_default();
    Some(Counters {
        cpu_us: after(&text(dir.join("cpu.stat")), "usage_usec")?,
        memory_bytes: cgroup.occupied_bytes().ok()?,
        disk_bytes: devices.lines().map(device).fold([0; 2], most),
        network_bytes: traffic(&interfaces),
    })
}

/// The directory in `/proc` of a process with a network of its own, at most `depth` groups down.
fn process_inside(group: &Path, depth: u32) -> Option<PathBuf> {
    let network = |process: &Path| std::fs::read_link(process.join("ns/net")).ok();
    let first =
        text(group.join("cgroup.procs")).lines().next().map(|it| Path::new("/proc").join(it));
    let own = network(Path::new("/proc/self"));
    first.filter(|it| network(it).is_some_and(|it| Some(it) != own)).or_else(|| {
        let mut below = entries(group).filter(|path| depth > 0 && path.is_dir());
        below.find_map(|group| process_inside(&group, depth - 1))
    })
}

/// The sum of `/proc/net/dev`, without loopback.
fn traffic(interfaces: &str) -> [u64; 2] {
    let lines = interfaces.lines().filter_map(|line| line.split_once(':'));
    sum(lines.filter(|(name, _)| name.trim() != "lo").map(|(_, numbers)| words(numbers, [0, 8])))
}

fn domain(id: u32) -> Counters {
    let disks = named("/sys/bus/xen-backend/devices", format!("vbd-{id}-"));
    let sectors = sum(disks.map(|disk| statistics(&disk, ["rd_sect", "wr_sect"])));
    Counters {
        disk_bytes: sectors.map(|sectors| sectors.saturating_mul(SECTOR_BYTES)),
        network_bytes: sum(named("/sys/class/net", format!("vif{id}.")).map(of_guest)),
        ..Counters::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_cannot_forge_its_time_with_its_name() {
        let stat = "7 (a) 1 2 (b) S 1 7 7 0 -1 0 0 0 0 0 30 12 0 0";
        assert_eq!(process_ticks(stat), Some(42));
    }

    #[test]
    fn idle_time_and_loopback_do_not_count() {
        assert_eq!(busy_ticks("cpu  1 2 4 1000 2000 8 16 4000 1 0\ncpu0 9 9"), 31);
        let interfaces = "Inter-|\n face |\n  lo: 9 0 0 0 0 0 0 0 9\neth0:5 0 0 0 0 0 0 0 7 0";
        assert_eq!(traffic(interfaces), [5, 7]);
    }

    #[test]
    fn a_process_is_measured_while_it_exists() {
        let own = Meter::Process(std::process::id()).read().expect("this process");
        assert!(own.memory_bytes > 0);
        assert_eq!(Meter::Process(u32::MAX).read(), None);
    }
}
