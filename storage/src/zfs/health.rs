//! The space and the health of pools.

use std::collections::BTreeSet;

use gantry_model::config::disks::StoragePool;
use gantry_model::units::MiB;
use gantry_model::verify::{Code, HealthCheck, HealthReport, Problem};

use super::tools::{FileSystem, root_of};
use super::versions::is_internal;
use super::{ZfsDisk, ZfsStorage, parent_in};
use crate::contract::PoolSpace;
use crate::error::StorageError;

impl FileSystem {
    pub(super) fn space(&self) -> PoolSpace {
        let total = MiB::from_bytes_floor(self.used_bytes + self.available_bytes);
        PoolSpace::new(total, MiB::from_bytes_floor(self.available_bytes))
    }
}

/// The file system whose limits apply to new volumes in `pool`. Gantry's own may have a quota.
pub(super) fn find_parent<'a>(all: &'a [FileSystem], pool: &str) -> Option<&'a FileSystem> {
    let find = |name: &str| all.iter().find(|file_system| file_system.name == name);
    find(&parent_in(pool)).or_else(|| find(pool))
}

/// The space of each pool, and of each other file system in which Gantry has created volumes.
pub(super) fn list_spaces(all: &[FileSystem]) -> Vec<(String, PoolSpace)> {
    let is_in_use = |name: &str| {
        let parent = parent_in(name);
        all.iter().any(|file_system| file_system.name == parent)
    };
    let names = all.iter().map(|file_system| file_system.name.as_str());
    let pools = names.filter(|name| !name.contains('/') || is_in_use(name));
    pools.filter_map(|name| Some((name.to_owned(), find_parent(all, name)?.space()))).collect()
}

fn find_problems(pool: &StoragePool, parent: &FileSystem, state: &str) -> Vec<Problem> {
    let FileSystem { name, .. } = parent;
    let mut problems = Vec::new();
    if state != "ONLINE" {
        let text = format!("{pool} is {}", state.to_lowercase());
        let fix = format!("`zpool status {}` there names the device", root_of(name));
        problems.push(Problem::new(Code::NodeStorage, text, fix).error_if(state != "DEGRADED"));
    }
    if parent.ignores_flushes {
        let text = format!("{pool} ignores flushes, so a power failure loses acknowledged writes");
        let fix = format!("run `zfs set sync=standard {name}` there");
        problems.push(Problem::new(Code::NodeStorage, text, fix));
    }
    let fix = format!(
        "guests pause when it is full; `zfs list -o space -r {name}` there shows what takes the \
         space"
    );
    let usage = parent.space().check_usage(pool, fix);
    problems.extend(usage.map(|problem| Problem { code: Code::NodeStorage, ..problem }));
    problems
}

impl ZfsStorage {
    pub(super) async fn examine(
        &self,
        check: &HealthCheck,
        pool: &StoragePool,
        report: &mut HealthReport,
    ) -> Result<(), StorageError> {
        let parent = self.require_writable(pool.name()).await?;
        let state = self.tools.pool_state(pool.name()).await?;
        report.problems.extend(find_problems(pool, &parent, &state));
        if parent.name != parent_in(pool.name()) {
            return Ok(());
        }
        let disks = check.disks.iter().filter_map(|disk| ZfsDisk::new(disk).ok());
        let known: BTreeSet<String> = disks.map(|disk| disk.volume).collect();
        for volume in self.tools.list("volume", "1", &parent.name).await?.unwrap_or_default() {
            if !known.contains(&volume.name) && !is_internal(&volume.name) {
                let name = volume.name;
                let text = format!("volume {name} is unknown");
                let fix = format!("run `zfs destroy -r {name}` there if nobody needs its data");
                report.leftovers.push(Problem::new(Code::NodeOrphanLv, text, fix).error_if(false));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::config::DiskTemplate;

    use super::*;

    fn file_system(name: &str, used: u64, available: u64) -> FileSystem {
        FileSystem {
            name: name.to_owned(),
            used_bytes: MiB(used).bytes(),
            available_bytes: MiB(available).bytes(),
            is_read_only: false,
            ignores_flushes: false,
        }
    }

    #[test]
    fn a_quota_on_gantrys_file_system_limits_its_pool() {
        let all = [
            file_system("rpool", 50, 950),
            file_system("rpool/data", 10, 950),
            file_system("rpool/data/gantry", 10, 90),
            file_system("rpool/home", 40, 950),
        ];
        let expected = [
            ("rpool".to_owned(), PoolSpace::new(MiB(1000), MiB(950))),
            ("rpool/data".to_owned(), PoolSpace::new(MiB(100), MiB(90))),
        ];
        assert_eq!(list_spaces(&all), expected);
    }

    #[test]
    fn only_a_pool_that_cannot_be_written_safely_is_an_error() {
        let pool = StoragePool::named(DiskTemplate::Zfs, "tank");
        let severities = |parent: FileSystem, state| {
            let problems = find_problems(&pool, &parent, state);
            problems.iter().map(|problem| problem.is_error).collect::<Vec<_>>()
        };
        let healthy = || file_system("tank", 10, 90);
        assert!(severities(healthy(), "ONLINE").is_empty());
        assert_eq!(severities(healthy(), "DEGRADED"), [false]);
        assert_eq!(severities(file_system("tank", 90, 10), "ONLINE"), [false]);
        assert_eq!(severities(file_system("tank", 100, 0), "ONLINE"), [true]);
        assert_eq!(severities(healthy(), "SUSPENDED"), [true]);
        assert_eq!(severities(FileSystem { ignores_flushes: true, ..healthy() }, "ONLINE"), [true]);
    }
}
