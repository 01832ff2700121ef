//! Measures the machine's resources: memory, processors, boot time and disk space.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// Why a resource could not be measured.
#[derive(Debug, thiserror::Error)]
pub enum ResourceError {
    /// A file of /proc cannot be read.
    #[error("could not read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A file in /proc lacks a field.
    #[error("{path} has no {field}")]
    Missing {
        /// The file.
        path: PathBuf,
        /// The missing field.
        field: &'static str,
    },
    /// A file system could not be queried.
    #[error("could not measure the file system of {path}")]
    FileSystem {
        /// A path on the file system.
        path: PathBuf,
        /// The error of statvfs(3).
        #[source]
        source: nix::errno::Errno,
    },
}

/// Resources of this machine, measured now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeResources {
    /// The total memory.
    pub memory_total_bytes: u64,
    /// Memory that is free or can be freed.
    pub memory_available_bytes: u64,
    /// Huge pages of the default size that are neither in use nor reserved.
    pub memory_huge_free_bytes: u64,
    /// Processors that are online.
    pub cpus: u32,
    /// The boot time, in seconds since the Unix epoch.
    pub boot_time_seconds: u64,
    /// The kernel's UUID for this boot, as a number; 0 if unknown.
    pub boot_id: u128,
    /// Processor sockets; 0 if the kernel does not report them, as on many virtual machines.
    pub cpu_sockets: u32,
    /// NUMA nodes; 0 if the kernel reports none.
    pub numa_nodes: u32,
}

/// Caches the boot id and the CPU topology until the number of processors changes.
static TOPOLOGY: Mutex<Option<NodeResources>> = Mutex::new(None);

impl NodeResources {
    /// Measures the resources of this machine.
    ///
    /// # Errors
    /// [`ResourceError::Read`] or [`ResourceError::Missing`] if /proc is unreadable or incomplete.
    pub fn measure() -> Result<Self, ResourceError> {
        let meminfo = read("/proc/meminfo")?;
        let stat = read("/proc/stat")?;
        let measured = Self::parse(&meminfo, &stat)?;
        // Not every kernel and container has these.
        let text = |path| std::fs::read_to_string(path).unwrap_or_default();
        // Cache the topology: reading /proc/cpuinfo queries every processor, and every job
        // measures its node.
        let mut cache = TOPOLOGY.lock();
        let topology = cache.take().filter(|cached| cached.cpus == measured.cpus);
        let topology = cache.insert(topology.unwrap_or_else(|| Self {
            boot_id: parse_boot_id(&text("/proc/sys/kernel/random/boot_id")),
            cpu_sockets: count_cpu_sockets(&text("/proc/cpuinfo")),
            numa_nodes: count_numa_nodes(Path::new("/sys/devices/system/node")),
            ..measured
        }));
        let Self { boot_id, cpu_sockets, numa_nodes, .. } = *topology;
        Ok(Self { boot_id, cpu_sockets, numa_nodes, ..measured })
    }

    fn parse(meminfo: &str, stat: &str) -> Result<Self, ResourceError> {
        let missing =
            |path: &str, field| ResourceError::Missing { path: PathBuf::from(path), field };
        let memory = |field: &'static str| {
            parse_kib_field(meminfo, field)
                .map(|kib| kib * 1024)
                .ok_or_else(|| missing("/proc/meminfo", field))
        };
        let is_cpu = |line: &&str| {
            line.strip_prefix("cpu")
                .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
        };
        let boot_time_seconds = stat
            .lines()
            .find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok())
            .ok_or_else(|| missing("/proc/stat", "btime"))?;
        // A kernel without huge pages has no such lines.
        let [free, reserved, page_kib] = ["HugePages_Free", "HugePages_Rsvd", "Hugepagesize"]
            .map(|field| parse_kib_field(meminfo, field).unwrap_or_default());
        Ok(Self {
            memory_huge_free_bytes: free.saturating_sub(reserved) * page_kib * 1024,
            memory_total_bytes: memory("MemTotal")?,
            memory_available_bytes: memory("MemAvailable")?,
            cpus: u32::try_from(stat.lines().filter(is_cpu).count()).unwrap_or(u32::MAX),
            boot_time_seconds,
            ..Self::default()
        })
    }
}

/// The level of this machine's processors in the x86-64 psABI, from 1 to 4; 0 for other processors.
/// As for guests, level 2 here also requires AES and PCLMULQDQ, and level 3 requires XSAVEOPT.
#[must_use]
pub fn cpu_level() -> u8 {
    parse_cpu_level(&std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default())
}

fn parse_cpu_level(cpuinfo: &str) -> u8 {
    const LEVELS: [&str; 4] = [
        "lm",
        "aes cx16 lahf_lm pclmulqdq pni popcnt sse4_1 sse4_2 ssse3",
        "abm avx avx2 bmi1 bmi2 f16c fma movbe xsave xsaveopt",
        "avx512bw avx512cd avx512dq avx512f avx512vl",
    ];
    let flags = cpuinfo.lines().find_map(|line| line.strip_prefix("flags")).unwrap_or_default();
    let has = |flag| flags.split_ascii_whitespace().any(|word| word == flag);
    LEVELS.iter().take_while(|level| level.split(' ').all(has)).map(|_| 1).sum()
}

/// The memory that a process uses, including huge pages but not mapped files; `None` if the process
/// has exited.
#[must_use]
pub fn process_memory_bytes(pid: u32) -> Option<u64> {
    parse_process_memory(&std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?)
}

/// Parses `/proc/<pid>/status`. A zombie has none of these fields.
fn parse_process_memory(status: &str) -> Option<u64> {
    let size = |field| parse_kib_field(status, field);
    let huge_pages = size("HugetlbPages").unwrap_or_default();
    Some((size("RssAnon")? + size("RssShmem")? + huge_pages) * 1024)
}

fn parse_boot_id(text: &str) -> u128 {
    u128::from_str_radix(&text.trim().replace('-', ""), 16).unwrap_or_default()
}

fn count_cpu_sockets(cpuinfo: &str) -> u32 {
    let id = |line: &str| {
        let (key, value) = line.split_once(':')?;
        (key.trim() == "physical id").then(|| value.trim().to_owned())
    };
    let ids: BTreeSet<String> = cpuinfo.lines().filter_map(id).collect();
    u32::try_from(ids.len()).unwrap_or(u32::MAX)
}

fn count_numa_nodes(directory: &Path) -> u32 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    let is_node =
        |name: &str| name.strip_prefix("node").is_some_and(|rest| rest.parse::<u32>().is_ok());
    let nodes = entries
        .filter_map(Result::ok)
        .filter(|entry| entry.file_name().to_str().is_some_and(is_node));
    u32::try_from(nodes.count()).unwrap_or(u32::MAX)
}

fn parse_kib_field(meminfo: &str, field: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

fn read(path: &str) -> Result<String, ResourceError> {
    std::fs::read_to_string(path)
        .map_err(|source| ResourceError::Read { path: PathBuf::from(path), source })
}

/// Space of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// The size of the file system.
    pub total_bytes: u64,
    /// The free space that is available to unprivileged users.
    pub free_bytes: u64,
}

/// The resident memory of this process, as the kernel counts it.
///
/// # Errors
/// [`ResourceError::Read`] or [`ResourceError::Missing`] if /proc is unreadable or incomplete.
pub fn own_memory_bytes() -> Result<u64, ResourceError> {
    const STATUS: &str = "/proc/self/status";
    let missing = || ResourceError::Missing { path: STATUS.into(), field: "VmRSS" };
    parse_kib_field(&read(STATUS)?, "VmRSS").map(|kib| kib * 1024).ok_or_else(missing)
}

impl DiskSpace {
    /// Measures the file system that holds `path`.
    ///
    /// # Errors
    /// [`ResourceError::FileSystem`] if the path does not exist or statvfs(3) fails.
    pub fn measure(path: &Path) -> Result<Self, ResourceError> {
        let stat = nix::sys::statvfs::statvfs(path)
            .map_err(|source| ResourceError::FileSystem { path: path.to_owned(), source })?;
        let bytes = |n_blocks: u64| n_blocks.saturating_mul(stat.fragment_size());
        Ok(Self { total_bytes: bytes(stat.blocks()), free_bytes: bytes(stat.blocks_available()) })
    }
}

/// Whether this system controls a Xen hypervisor. Blocks.
#[must_use]
pub fn is_xen_dom0(runner: &dyn crate::CommandRunner) -> bool {
    // XENFEAT_dom0. Unlike /proc/xen, this file exists before Xen's services have started.
    const DOM0: u32 = 1 << 11;
    let features = runner.read_kernel_file("/sys/hypervisor/properties/features".as_ref());
    let features = features.unwrap_or_default();
    let lowest = features.trim().get(features.trim().len().saturating_sub(8)..);
    lowest.and_then(|hex| u32::from_str_radix(hex, 16).ok()).is_some_and(|bits| bits & DOM0 != 0)
}

/// Whether a loop device holds this file or device open. Blocks.
#[must_use]
pub fn has_loop_device(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    std::fs::read_dir("/sys/block").into_iter().flatten().flatten().any(|device| {
        let backing = std::fs::read_to_string(device.path().join("loop/backing_file"));
        backing.is_ok_and(|backing| Path::new(backing.trim_end()) == path)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_level_requires_the_flags_of_all_lower_levels() {
        let v2 = "flags\t: lm aes cx16 lahf_lm pclmulqdq pni popcnt sse4_1 sse4_2 ssse3";
        let v3 = format!("{v2} abm avx avx2 bmi1 bmi2 f16c fma movbe xsave xsaveopt");
        assert_eq!([v2, &v3, &v3.replace(" avx ", " ")].map(parse_cpu_level), [2, 3, 2]);
        assert_eq!(
            [&v3.replace("aes", "vaes"), "Features\t: fp asimd"].map(parse_cpu_level),
            [1, 0]
        );
    }

    #[test]
    fn reserved_huge_pages_are_not_free() {
        let meminfo = "MemTotal: 1 kB\nMemAvailable: 1 kB\nHugePages_Free: 10\nHugePages_Rsvd: 3\n\
                       Hugepagesize: 2048 kB\n";
        let parsed = NodeResources::parse(meminfo, "btime 1").expect("complete");
        assert_eq!(parsed.memory_huge_free_bytes, 14 << 20);
    }

    const MEMINFO: &str = "MemTotal:       2000 kB\nMemFree:  5 kB\nMemAvailable:   1000 kB\n";
    const STAT: &str = "cpu  1 2 3\ncpu0 1 2\ncpu1 1 2\nintr 5\nbtime 1700000000\n";

    #[test]
    fn meminfo_and_stat_are_parsed() {
        assert_eq!(
            NodeResources::parse(MEMINFO, STAT).expect("complete"),
            NodeResources {
                memory_total_bytes: 2000 * 1024,
                memory_available_bytes: 1000 * 1024,
                cpus: 2,
                boot_time_seconds: 1_700_000_000,
                ..NodeResources::default()
            }
        );
    }

    #[test]
    fn optional_kernel_data_is_parsed_or_zero() {
        assert_eq!(
            parse_boot_id("00000000-0000-4000-8000-0000000000ff\n"),
            0x4000_8000_0000_0000_00ff
        );
        assert_eq!(parse_boot_id(""), 0);
        let cpuinfo = "processor\t: 0\nphysical id\t: 0\n\nprocessor\t: 1\nphysical id\t: 1\n\n\
                       processor\t: 2\nphysical id\t: 1\n";
        assert_eq!(count_cpu_sockets(cpuinfo), 2);
        assert_eq!(count_cpu_sockets("processor\t: 0\n"), 0);
        let directory = tempfile::tempdir().expect("a directory");
        for name in ["node0", "node1", "nodes", "has_cpu"] {
            std::fs::create_dir(directory.path().join(name)).expect("made");
        }
        assert_eq!(count_numa_nodes(directory.path()), 2);
        assert_eq!(count_numa_nodes(&directory.path().join("none")), 0);
    }

    #[test]
    fn process_memory_excludes_mapped_files() {
        let status = "VmRSS:\t 900 kB\nRssAnon:\t 500 kB\nRssFile:\t 300 kB\nRssShmem:\t 100 kB\n\
                      HugetlbPages:\t 2048 kB\n";
        assert_eq!(parse_process_memory(status), Some(2648 * 1024));
        assert_eq!(parse_process_memory("Name:\tzombie\n"), None);
        assert!(process_memory_bytes(std::process::id()).is_some_and(|bytes| bytes > 0));
    }

    #[test]
    fn a_missing_field_is_named() {
        let error = NodeResources::parse("MemTotal: 1 kB\n", STAT).expect_err("no MemAvailable");
        assert_eq!(error.to_string(), "/proc/meminfo has no MemAvailable");
    }

    #[test]
    fn this_machine_has_resources() {
        let here = NodeResources::measure().expect("proc");
        assert!(here.cpus > 0 && here.memory_available_bytes <= here.memory_total_bytes);
        let space = DiskSpace::measure(Path::new("/")).expect("root");
        assert!(space.free_bytes <= space.total_bytes && space.total_bytes > 0);
    }
}
