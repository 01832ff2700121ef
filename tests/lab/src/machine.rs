//! Emulated machines.

use std::fs::File;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::{Child, Command};

use tempfile::TempDir;

use crate::shell::{Shell, poll, repository};

/// Each scenario uses a range of loopback ports for ssh and for the links between its machines. The
/// ranges are below the kernel's ephemeral ports.
const FIRST_PORT: u16 = 24_000;
const PORTS_PER_SCENARIO: u16 = 40;
const SCENARIOS_MAX: u16 = 50;
const FORWARDED_PORT_OFFSET: u16 = 5;

/// Mounts the fourth disk, which `tests/lab/programs` builds.
const MOUNT_PROGRAMS: &str = "mount -o ro /dev/vdd /opt; mount --bind /opt/usr/local /usr/local";

/// Copies files from `/opt`, including the DRBD 9 modules in `usr`. It skips the kernel for Xen
/// guests, which is large and rarely needed.
const COPY_FILES: &str =
    "tar -C /opt -c --exclude vmlinux --exclude usr/local srv usr | tar -C / -x";

/// What kind of machine to boot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Hardware {
    /// Linux with 2 GiB.
    Plain,
    /// Like `Plain`, with Debian 12 whatever `GANTRY_LAB_RELEASE` says.
    Debian12,
    /// The same with Debian 13.
    Debian13,
    /// Like `Plain`, with `kvm_amd` and one processor. With two, QEMU 7.2 hangs now and then.
    Kvm,
    /// Linux as the dom0 of Xen, for PV guests.
    Xen,
    /// Like `Xen`, with an IOMMU.
    XenWithIommu,
    /// Like `Xen`, in the corrected QEMU of `tests/lab/emulator`, which PVH guests need.
    XenForPvh,
    /// Like `XenForPvh`, with a thread per processor. That is slower, but HVM guests need it.
    XenForHvm,
    /// Like `Plain`, with an emulated watchdog. Its kernel has only the modules for LVM and DRBD.
    Watchdog,
    /// Like `Kvm`, with an IOMMU and three network cards on one hub. The third has SR-IOV. Its
    /// kernel has only the modules for them.
    Pci,
    /// Like `Plain`, with the programs of Debian 13: Ganeti 3.1 and QEMU 10, but no Ceph or Xen.
    Ganeti,
    /// Like `Plain`, with the storage of Debian 13: Ceph 18, Gluster 11, RAID, iSCSI and multipath.
    Storage,
    /// Like `Plain`, with the ZFS of Debian 13.
    Zfs,
}

impl Hardware {
    pub(crate) fn has_xen(self) -> bool {
        matches!(self, Self::Xen | Self::XenWithIommu | Self::XenForPvh | Self::XenForHvm)
    }

    /// The environment that selects it in `tests/lab/machine`.
    fn variables(self) -> Vec<(&'static str, &'static str)> {
        match self {
            Self::Plain => vec![],
            Self::Debian12 => vec![("GANTRY_LAB_RELEASE", "bookworm")],
            Self::Debian13 => vec![("GANTRY_LAB_RELEASE", "trixie")],
            Self::Kvm => vec![("GANTRY_LAB_CPUS", "1")],
            Self::Xen => vec![("GANTRY_LAB_XEN", "single")],
            Self::XenWithIommu => vec![("GANTRY_LAB_XEN", "single"), ("GANTRY_LAB_IOMMU", "1")],
            Self::XenForPvh => vec![("GANTRY_LAB_XEN", "single"), ("GANTRY_LAB_SVM", "1")],
            Self::XenForHvm => vec![("GANTRY_LAB_XEN", "multi"), ("GANTRY_LAB_SVM", "1")],
            Self::Watchdog => vec![("GANTRY_LAB_WATCHDOG", "1")],
            Self::Pci => vec![("GANTRY_LAB_PCI", "1"), ("GANTRY_LAB_CPUS", "1")],
            Self::Ganeti => vec![("GANTRY_LAB_GANETI", "1")],
            Self::Storage => vec![("GANTRY_LAB_STORAGE", "1")],
            Self::Zfs => vec![("GANTRY_LAB_ZFS", "1")],
        }
    }

    /// The first build takes longer than a machine may need to boot.
    fn build_image(self) {
        let mut build = Command::new(repository().join("tests/lab/machine"));
        let status = build.arg("build").envs(self.variables()).status().expect("it starts");
        assert!(status.success(), "cannot build the machine's image");
    }
}

/// Machine N is `labN.example` at 192.0.2.N, and at 198.51.100.N for replication. It has the bridge
/// `xen-br0`, and the empty disks `/dev/vdb` and `/dev/vdc`. It derefs to a root shell.
///
/// It is switched off when it is dropped, unless the variable `KEEP` is set.
pub struct Machine {
    number: u16,
    hardware: Hardware,
    ports: PortRange,
    directory: TempDir,
    qemu: Option<Child>,
    shell: Shell,
}

struct PortRange {
    first: u16,
    lock: File,
}

/// Boots up to three machines that are connected with each other.
pub fn boot<const N: usize>(hardware: Hardware) -> [Machine; N] {
    const { assert!(N <= 3, "the lab has network links for at most three machines") };
    assert!(std::env::var_os("GANTRY_LAB_PROGRAMS").is_some(), "run this with `cargo xtask lab`");
    hardware.build_image();
    let ports = PortRange::reserve();
    let mut machines = std::array::from_fn(|index| {
        let mut machine = Machine::new(index as u16 + 1, hardware, ports.share());
        machine.start_qemu();
        machine
    });
    for machine in &mut machines {
        machine.wait_for_boot();
        machine.run(COPY_FILES);
        if hardware == Hardware::Kvm {
            machine.run("modprobe kvm_amd");
        }
        if hardware.has_xen() {
            machine.run("cp /opt/srv/vmlinux /srv");
        }
    }
    machines
}

fn keeps_machines() -> bool {
    std::env::var_os("KEEP").is_some()
}

impl PortRange {
    fn reserve() -> Self {
        for index in 0..SCENARIOS_MAX {
            let first = FIRST_PORT + index * PORTS_PER_SCENARIO;
            let lock =
                File::create(format!("/run/gantry-lab-{first}")).expect("the lab needs root");
            if lock.try_lock().is_ok() {
                return Self { first, lock };
            }
        }
        panic!("{SCENARIOS_MAX} scenarios have machines already");
    }

    fn share(&self) -> Self {
        Self { first: self.first, lock: self.lock.try_clone().expect("a descriptor") }
    }
}

impl Machine {
    /// The machine's number: 1, 2 or 3.
    pub fn number(&self) -> u16 {
        self.number
    }

    pub(crate) fn hardware(&self) -> Hardware {
        self.hardware
    }

    /// The file with which the host's ssh reaches the machine.
    pub fn ssh_config(&self) -> PathBuf {
        self.directory.path().join("ssh_config")
    }

    /// Lets root log in to the other machines.
    pub fn install_ssh_key(&self) {
        let key = self.directory.path().join("key");
        self.pipe_from(
            &Shell::host(),
            &format!("cat {}", key.display()),
            "umask 077; cat >.ssh/id_ed25519",
        );
    }

    /// Makes a port of the machine reachable on the host's loopback, and returns its number there.
    pub fn forward_port(&self, port: u16) -> u16 {
        let local = self.ports.first + FORWARDED_PORT_OFFSET + self.number;
        let forward = format!("-O forward -L 127.0.0.1:{local}:127.0.0.1:{port}");
        Shell::host().run(&format!("{} {forward}", self.launcher()));
        local
    }

    /// Cuts the power by killing QEMU.
    pub fn power_off(&mut self) {
        if let Some(mut qemu) = self.qemu.take() {
            qemu.kill().and_then(|()| qemu.wait()).expect("QEMU can be killed");
        }
    }

    /// Stops the whole machine, with its guests, until [`Self::thaw`].
    pub fn freeze(&self) {
        self.signal("STOP");
    }

    /// Lets a frozen machine continue.
    pub fn thaw(&self) {
        self.signal("CONT");
    }

    fn signal(&self, name: &str) {
        let qemu = self.qemu.as_ref().expect("the machine has power");
        Shell::host().run(&format!("kill -{name} {}", qemu.id()));
    }

    /// Boots from the disks as they were left. Gantry's daemon is not started.
    pub fn power_on(&mut self) {
        self.start_qemu();
        self.wait_for_boot();
    }

    /// Boots another system. Only the two extra disks keep their content.
    pub fn reinstall(&mut self, hardware: Hardware) {
        self.power_off();
        hardware.build_image();
        self.hardware = hardware;
        std::fs::remove_file(self.directory.path().join("disk.qcow2")).expect("it has booted");
        self.power_on();
        self.run(COPY_FILES);
    }

    /// Waits until the machine resets itself, which ends its QEMU.
    pub fn wait_for_reset(&mut self) {
        let is_running = poll(|| self.is_running(), |is_running| !is_running);
        assert!(!is_running, "lab{} is still up", self.number);
    }

    fn new(number: u16, hardware: Hardware, ports: PortRange) -> Self {
        let directory = TempDir::with_prefix_in("gantry-lab-", "/var/tmp").expect("a directory");
        let path = directory.path().display();
        let port = ports.first + number;
        // Commands share one connection: a handshake takes longer than most of them.
        let config = format!(
            "HostName 127.0.0.1\nPort {port}\nUser root\nIdentityFile {path}/key\nBatchMode yes\n\
             StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR\n\
             ConnectTimeout 20\nServerAliveInterval 10\nServerAliveCountMax 12\n\
             ControlMaster auto\nControlPersist yes\nControlPath {path}/ssh\n"
        );
        let config_path = format!("{path}/ssh_config");
        std::fs::write(&config_path, config).expect("can be written");
        let name = format!("lab{number}");
        let shell = Shell::new(&name, &["ssh", "-F", &config_path, &name]);
        Self { number, hardware, ports, directory, qemu: None, shell }
    }

    fn start_qemu(&mut self) {
        let directory = self.directory.path();
        let log = File::create(directory.join("log")).expect("can be written");
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", if keeps_machines() { "clear" } else { "KILL" }])
            .arg(repository().join("tests/lab/machine"))
            .arg("run")
            .arg(directory)
            .env("GANTRY_LAB_NODE", self.number.to_string())
            .env("GANTRY_LAB_PORT", self.ports.first.to_string())
            .env("GANTRY_LAB_MIB", if self.hardware.has_xen() { "1280" } else { "2048" })
            .envs(self.hardware.variables())
            // QEMU then holds the lock, even if it outlives the scenario.
            .stdin(self.ports.share().lock)
            .stdout(log.try_clone().expect("a descriptor"))
            .stderr(log);
        if directory.join("one.raw").exists() {
            command.env("GANTRY_LAB_KEEP", "1");
        }
        self.qemu = Some(command.spawn().expect("setpriv is installed"));
    }

    fn wait_for_boot(&mut self) {
        // The emulator can hang on a busy host before the kernel has printed anything.
        if !self.wait_for_ssh() && self.read("console").is_empty() {
            self.power_off();
            self.start_qemu();
            self.wait_for_ssh();
        }
        self.run(MOUNT_PROGRAMS);
    }

    fn wait_for_ssh(&mut self) -> bool {
        let answers = || {
            assert!(self.is_running(), "lab{} has ended: {}", self.number, self.read("log"));
            self.try_run("true").succeeded()
        };
        poll(answers, |answers| *answers)
    }

    /// Whether the machine has power. A reset ends its QEMU.
    pub fn is_running(&mut self) -> bool {
        self.qemu.as_mut().is_some_and(|qemu| matches!(qemu.try_wait(), Ok(None)))
    }

    fn read(&self, file: &str) -> String {
        let bytes = std::fs::read(self.directory.path().join(file)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Deref for Machine {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.shell
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let console = format!("tail -n 40 {}/console", self.directory.path().display());
            println!("--- lab{}\n{}", self.number, Shell::host().try_run(&console).text());
            println!("{}", self.try_run("tail -n 20 /var/log/gantry").text());
        }
        match &self.qemu {
            Some(qemu) if keeps_machines() => {
                self.directory.disable_cleanup(true);
                println!("Enter lab{}: {}", self.number, self.shell.launcher());
                println!(
                    "End it:     kill {}; rm -r {}",
                    qemu.id(),
                    self.directory.path().display()
                );
            }
            _ => self.power_off(),
        }
    }
}
