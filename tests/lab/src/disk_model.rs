//! Applies random operations to an instance's disks and compares every byte with a model.

use data_encoding::HEXLOWER;
use fastrand::Rng;
use sha2::{Digest, Sha256};

use crate::Shell;

const MIB: usize = 1 << 20;

/// A disk of this size is no longer enlarged.
const SIZE_MAX: usize = 24 * MIB;

/// The content of the instance's two disks.
type Content = [Vec<u8>; 2];

#[derive(Clone, Copy, Debug)]
enum Operation {
    Grow,
    /// Grows the volume without Gantry, as some OS scripts do.
    Enlarge,
    Snapshot,
    Convert,
    Move,
    ExportAndImport,
    BackUp,
    Prune,
    Restore,
    RestoreDisks,
    DetachAndAttach,
}

/// A model of the stopped instance `web1`: the expected content of its disks and its newest backup.
///
/// The cluster needs the fake hypervisor, and one repository that both nodes reach.
pub struct DiskModel<'a> {
    /// The names and shells of two nodes.
    nodes: [(&'a str, &'a Shell); 2],
    templates: &'a [&'a str],
    rng: Rng,
    primary: usize,
    template: &'a str,
    paths: Vec<String>,
    disks: Content,
    backup: Content,
}

impl<'a> DiskModel<'a> {
    /// Creates the instance with the first template, and backs it up.
    pub fn new(nodes: [(&'a str, &'a Shell); 2], templates: &'a [&'a str], seed: u64) -> Self {
        let mut model = Self {
            nodes,
            templates,
            rng: Rng::with_seed(seed),
            primary: 0,
            template: templates[0],
            paths: Vec::new(),
            disks: [vec![0; 3 * MIB], vec![0; MIB]],
            backup: Content::default(),
        };
        model.run_gantry(&format!(
            "instance add -H fake --no-install --no-nics -t {} -n {} --disk 0:size=3M \
             --disk 1:size=1M,name=data web1",
            model.template, nodes[0].0
        ));
        model.compare_and_write();
        model.apply(Operation::BackUp);
        model
    }

    /// Applies each operation once, in a random order.
    pub fn run_round(&mut self) {
        let mut operations = [
            Operation::Grow,
            Operation::Enlarge,
            Operation::Snapshot,
            Operation::Convert,
            Operation::Move,
            Operation::ExportAndImport,
            Operation::BackUp,
            Operation::Prune,
            Operation::Restore,
            Operation::RestoreDisks,
            Operation::DetachAndAttach,
        ];
        self.rng.shuffle(&mut operations);
        for operation in operations {
            println!("== {operation:?}");
            self.apply(operation);
            self.compare_and_write();
        }
    }

    fn apply(&mut self, operation: Operation) {
        match operation {
            Operation::Grow => self.grow(),
            Operation::Enlarge => self.enlarge(),
            Operation::Snapshot => self.snapshot_and_revert(),
            Operation::Convert => self.convert(),
            Operation::Move if self.template == "sharedfile" => self.convert(),
            Operation::Move => {
                self.primary = 1 - self.primary;
                self.run_gantry(&format!(
                    "instance move -f -n {} web1",
                    self.nodes[self.primary].0
                ));
            }
            Operation::ExportAndImport => {
                let node = self.nodes[self.rng.usize(..2)].0;
                self.run_gantry(&format!(
                    "backup export --raw --remove-instance -f -n {node} web1"
                ));
                self.create("backup import");
            }
            Operation::BackUp => {
                self.run_gantry("backup create web1");
                self.backup = self.disks.clone();
            }
            Operation::Prune => self.run_gantry("backup prune -f"),
            Operation::Restore => {
                self.run_gantry("instance remove -f web1");
                self.create("backup restore");
                self.disks = self.backup.clone();
            }
            Operation::RestoreDisks => {
                self.run_gantry("backup restore-disks -f --from web1 web1");
                self.overwrite(self.backup.clone());
            }
            Operation::DetachAndAttach => {
                self.run_gantry("instance modify --no-hotplug --disk 1:detach web1");
                self.run_gantry("instance modify --no-hotplug --disk attach:name=data web1");
            }
        }
    }

    fn run_gantry(&self, arguments: &str) {
        self.nodes[0].1.run(&format!("gantry {arguments}"));
    }

    fn create(&mut self, command: &str) {
        self.primary = self.rng.usize(..2);
        self.template = self.templates[self.rng.usize(..self.templates.len())];
        let node = self.nodes[self.primary].0;
        self.run_gantry(&format!("{command} --no-start -t {} -n {node} web1", self.template));
    }

    fn convert(&mut self) {
        let others: Vec<_> =
            self.templates.iter().filter(|other| **other != self.template).collect();
        self.template = self.rng.choice(others).expect("there are two templates");
        self.run_gantry(&format!("instance modify -t {} web1", self.template));
    }

    fn grow(&mut self) {
        let index = self.rng.usize(..2);
        let mib = self.disks[index].len().div_ceil(MIB) + self.rng.usize(1..4);
        if mib * MIB < SIZE_MAX {
            self.run_gantry(&format!("instance grow-disk --absolute web1 {index} {mib}M"));
            self.disks[index].resize(mib * MIB, 0);
        }
    }

    fn enlarge(&mut self) {
        let index = self.rng.usize(..2);
        let path = &self.paths[index];
        let old_size = self.disks[index].len();
        if old_size >= SIZE_MAX {
            return;
        }
        let shell = self.nodes[self.primary].1;
        let added = if self.template.ends_with("file") {
            512 * self.rng.usize(1..4000)
        } else {
            shell.run(&format!("lvextend -q -L +4M {path}"));
            4 * MIB
        };
        self.disks[index].resize(old_size + added, 0);
        shell.run(&self.write(index, old_size, added));
    }

    fn snapshot_and_revert(&mut self) {
        if self.template == "plain" {
            self.convert();
            self.compare_and_write();
        }
        self.run_gantry("instance snapshot web1 before");
        let before = self.disks.clone();
        if self.rng.bool() {
            self.grow();
        }
        self.compare_and_write();
        self.run_gantry("instance revert-snapshot -f web1 before");
        self.run_gantry("instance remove-snapshot -f web1 before");
        self.overwrite(before);
    }

    /// Replaces the model's content with `older`. A disk keeps its size and is padded with zeros.
    fn overwrite(&mut self, older: Content) {
        for (disk, mut content) in self.disks.iter_mut().zip(older) {
            content.resize(disk.len().max(content.len()), 0);
            *disk = content;
        }
    }

    /// Changes the model, and returns the script that does the same to the disk.
    fn write(&mut self, index: usize, offset: usize, length: usize) -> String {
        let word = self.rng.u64(..);
        let line = format!("{word}\n");
        self.disks[index].splice(offset..offset + length, line.bytes().cycle().take(length));
        format!(
            "dd of={} bs=64K seek={offset} count={length} iflag=fullblock,count_bytes \
             oflag=seek_bytes conv=notrunc,fsync status=none < <(yes {word})\n",
            self.paths[index]
        )
    }

    fn compare_and_write(&mut self) {
        let shell = self.nodes[self.primary].1;
        let activated = self.nodes[0].1.run("gantry instance activate-disks web1");
        let paths = activated
            .text()
            .lines()
            .filter(|line| line.contains(":disk/"))
            .filter_map(|line| line.rsplit(':').next());
        self.paths = paths.map(str::to_owned).collect();
        let mut script = String::new();
        for index in 0..2 {
            let found = shell.run(&format!("wc -c <{0}; sha256sum <{0}", self.paths[index]));
            let (size, checksum) = found.text().split_once('\n').expect("two lines");
            let size: usize = size.parse().expect("a number");
            let disk = &mut self.disks[index];
            // Storage may round a disk up to whole extents. The added space must be zeroed.
            let sizes = disk.len()..=disk.len().next_multiple_of(4 * MIB);
            assert!(sizes.contains(&size), "disk {index} has {size} bytes instead of {sizes:?}");
            disk.resize(size, 0);
            assert!(checksum.starts_with(&sha256(disk)), "disk {index} differs from the model");

            let offset = self.rng.usize(..size);
            let length = self.rng.usize(1..300_000).min(size - offset);
            script += &self.write(index, offset, length);
            script += &self.write(index, size - 7, 7);
        }
        shell.run(&script);
    }
}

fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes))
}
