//! Resource usage counters of the machine and of guests. All functions block.
//!
//! A counter that the kernel does not provide is 0.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::{Cgroup, NodeResources, process_memory_bytes};

/// The length of a clock tick in microseconds. `/proc` counts CPU time in hundredths of a second
/// on all architectures that we support.
const TICK_US: u64 = 10_000;

/// The kernel's statistics use sectors of this size, regardless of the device's sector size.
const SECTOR_BYTES: u64 = 512;

/// Usage totals since the machine or guest started. Only the memory is a current value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// CPU time on all processors, in microseconds.
    pub cpu_us: u64,
    /// Memory in use now.
    pub memory_bytes: u64,
    /// Disk traffic in bytes: `[read, written]`.
    pub disk_bytes: [u64; 2],
    /// Network traffic in bytes: `[received, sent]`.
    pub network_bytes: [u64; 2],
}

/// A source of usage counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Meter {
    /// The machine itself, with its physical disks and interfaces.
    Machine,
    /// An emulator, with the taps that it has open.
    Process(u32),
    /// An emulator whose guest has reported how much memory it uses.
    Guest {
        /// As in [`Self::Process`].
        pid: u32,
        /// See [`Counters::memory_bytes`].
        memory_bytes: u64,
    },
    /// A container.
    Cgroup(Cgroup),
    /// A Xen domain. The caller supplies its CPU time and memory, which only Xen knows.
    Domain {
        /// The domain id.
        id: u32,
        /// See [`Counters::cpu_us`].
        cpu_us: u64,
        /// See [`Counters::memory_bytes`].
        memory_bytes: u64,
    },
}

impl Meter {
    /// Reads the counters; `None` if the process or container no longer exists.
    #[must_use]
    pub fn read(&self) -> Option<Counters> {
        match self {
            Self::Machine => read_machine_counters(),
            Self::Process(pid) => read_process_counters(*pid),
            Self::Guest { pid, memory_bytes } => {
                Some(Counters { memory_bytes: *memory_bytes, ..read_process_counters(*pid)? })
            }
            Self::Cgroup(cgroup) => read_container_counters(cgroup),
            Self::Domain { id, cpu_us, memory_bytes } => Some(Counters {
                cpu_us: *cpu_us,
                memory_bytes: *memory_bytes,
                ..read_domain_counters(*id)
            }),
        }
    }
}

fn read_text(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn dir_entries(dir: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn entries_with_prefix(dir: &str, prefix: String) -> impl Iterator<Item = PathBuf> {
    let has_prefix = move |name: &std::ffi::OsStr| name.to_string_lossy().starts_with(&prefix);
    dir_entries(dir).filter(move |path| path.file_name().is_some_and(&has_prefix))
}

/// Parses the whitespace-separated fields at these indexes. Missing or invalid fields are 0.
fn parse_fields<const N: usize>(line: &str, indexes: [usize; N]) -> [u64; N] {
    let fields: Vec<&str> = line.split_whitespace().collect();
    indexes.map(|index| fields.get(index).and_then(|word| word.parse().ok()).unwrap_or_default())
}

/// The number that follows `key` on the first line that consists of `key` and a number.
fn value_after(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.trim().parse().ok())
}

fn sum(pairs: impl Iterator<Item = [u64; 2]>) -> [u64; 2] {
    pairs.fold([0; 2], |total, pair| {
        [total[0].saturating_add(pair[0]), total[1].saturating_add(pair[1])]
    })
}

fn read_statistics(device: &Path, names: [&str; 2]) -> [u64; 2] {
    names.map(|name| parse_fields(&read_text(device.join("statistics").join(name)), [0])[0])
}

/// The traffic of a guest's NIC. What the host side of the interface sends, the guest receives.
fn read_guest_traffic(interface: PathBuf) -> [u64; 2] {
    read_statistics(&interface, ["tx_bytes", "rx_bytes"])
}

fn read_machine_counters() -> Option<Counters> {
    let resources = NodeResources::measure().ok()?;
    // Stacked devices, such as bridges and logical volumes, would count the same bytes again.
    let physical = |dir| dir_entries(dir).filter(|device| device.join("device").exists());
    let sectors =
        physical("/sys/block").map(|disk| parse_fields(&read_text(disk.join("stat")), [2, 6]));
    let is_host_interface = |interface: &PathBuf| {
        !interface.file_name().unwrap_or_default().to_string_lossy().starts_with("vif")
    };
    let interfaces = physical("/sys/class/net").filter(is_host_interface);
    Some(Counters {
        cpu_us: parse_busy_ticks(&read_text("/proc/stat")) * TICK_US,
        memory_bytes: resources.memory_total_bytes.saturating_sub(resources.memory_available_bytes),
        disk_bytes: sum(sectors).map(|sectors| sectors.saturating_mul(SECTOR_BYTES)),
        network_bytes: sum(
            interfaces.map(|interface| read_statistics(&interface, ["rx_bytes", "tx_bytes"]))
        ),
    })
}

/// Ticks spent in user mode, kernel mode and interrupts. User time includes the time of guests.
fn parse_busy_ticks(stat: &str) -> u64 {
    parse_fields(stat.lines().next().unwrap_or_default(), [1, 2, 3, 6, 7]).iter().sum()
}

/// A process's user and system ticks. Its name may contain spaces and parentheses.
fn parse_process_ticks(stat: &str) -> Option<u64> {
    Some(parse_fields(stat.rsplit_once(')')?.1, [11, 12]).iter().sum())
}

fn read_process_counters(pid: u32) -> Option<Counters> {
    let dir = Path::new("/proc").join(pid.to_string());
    let io = read_text(dir.join("io"));
    let is_tap =
        |fd: &PathBuf| std::fs::read_link(fd).is_ok_and(|target| target.ends_with("net/tun"));
    let name = |fd: PathBuf| {
        let info = read_text(dir.join("fdinfo").join(fd.file_name()?));
        info.lines().find_map(|line| Some(line.strip_prefix("iff:")?.trim().to_owned()))
    };
    // A tap with several queues is open several times.
    let taps: BTreeSet<String> =
        dir_entries(dir.join("fd")).filter(is_tap).filter_map(name).collect();
    Some(Counters {
        cpu_us: parse_process_ticks(&read_text(dir.join("stat")))? * TICK_US,
        memory_bytes: process_memory_bytes(pid)?,
        disk_bytes: ["read_bytes:", "write_bytes:"]
            .map(|key| value_after(&io, key).unwrap_or_default()),
        network_bytes: sum(taps
            .iter()
            .map(|tap| read_guest_traffic(Path::new("/sys/class/net").join(tap)))),
    })
}

fn read_container_counters(cgroup: &Cgroup) -> Option<Counters> {
    let dir = cgroup.path();
    let devices = read_text(dir.join("io.stat"));
    let device = |line: &str| {
        let line = line.replace(' ', "\n");
        ["rbytes=", "wbytes="].map(|key| value_after(&line, key).unwrap_or_default())
    };
    // A logical volume and the disk below it count the same bytes, so take the maximum.
    let maximum = |max: [u64; 2], pair: [u64; 2]| [max[0].max(pair[0]), max[1].max(pair[1])];
    let interfaces = find_isolated_process(dir, 3)
        .map(|process| read_text(process.join("net/dev")))
        .unwrap_or_default();
    Some(Counters {
        cpu_us: value_after(&read_text(dir.join("cpu.stat")), "usage_usec")?,
        memory_bytes: cgroup.used_memory_bytes().ok()?,
        disk_bytes: devices.lines().map(device).fold([0; 2], maximum),
        network_bytes: parse_total_traffic(&interfaces),
    })
}

/// The `/proc` directory of a process with its own network namespace, at most `depth` cgroups down.
fn find_isolated_process(group: &Path, depth: u32) -> Option<PathBuf> {
    let network = |process: &Path| std::fs::read_link(process.join("ns/net")).ok();
    let first = read_text(group.join("cgroup.procs"))
        .lines()
        .next()
        .map(|pid| Path::new("/proc").join(pid));
    let own = network(Path::new("/proc/self"));
    let is_isolated =
        |process: &PathBuf| network(process).is_some_and(|namespace| Some(namespace) != own);
    first.filter(is_isolated).or_else(|| {
        let mut children = dir_entries(group).filter(|path| depth > 0 && path.is_dir());
        children.find_map(|group| find_isolated_process(&group, depth - 1))
    })
}

/// Sums the received and sent bytes in `/proc/net/dev`, without the loopback interface.
fn parse_total_traffic(interfaces: &str) -> [u64; 2] {
    let lines = interfaces.lines().filter_map(|line| line.split_once(':'));
    sum(lines
        .filter(|(name, _)| name.trim() != "lo")
        .map(|(_, numbers)| parse_fields(numbers, [0, 8])))
}

fn read_domain_counters(id: u32) -> Counters {
    let disks = entries_with_prefix("/sys/bus/xen-backend/devices", format!("vbd-{id}-"));
    let sectors = sum(disks.map(|disk| read_statistics(&disk, ["rd_sect", "wr_sect"])));
    Counters {
        disk_bytes: sectors.map(|sectors| sectors.saturating_mul(SECTOR_BYTES)),
        network_bytes: sum(
            entries_with_prefix("/sys/class/net", format!("vif{id}.")).map(read_guest_traffic)
        ),
        ..Counters::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_cannot_forge_its_time_with_its_name() {
        let stat = "7 (a) 1 2 (b) S 1 7 7 0 -1 0 0 0 0 0 30 12 0 0";
        assert_eq!(parse_process_ticks(stat), Some(42));
    }

    #[test]
    fn idle_time_and_loopback_do_not_count() {
        assert_eq!(parse_busy_ticks("cpu  1 2 4 1000 2000 8 16 4000 1 0\ncpu0 9 9"), 31);
        let interfaces = "Inter-|\n face |\n  lo: 9 0 0 0 0 0 0 0 9\neth0:5 0 0 0 0 0 0 0 7 0";
        assert_eq!(parse_total_traffic(interfaces), [5, 7]);
    }

    #[test]
    fn a_process_is_measured_while_it_exists() {
        let own = Meter::Process(std::process::id()).read().expect("this process");
        assert!(own.memory_bytes > 0);
        assert_eq!(Meter::Process(u32::MAX).read(), None);
    }
}
