//! Containers that run Debian with systemd. Unlike an emulated machine, a container can boot a full
//! Linux guest in a minute or two.

use std::fs::File;
use std::ops::Deref;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::shell::Shell;

/// Prints the path of a child cgroup `$name` in each hierarchy that systemd uses. In a common
/// cgroup, the systemd of one container would wait for the services of another.
const LIST_CGROUPS: &str = r#"cgroups() {
  for root in $(findmnt -nlo TARGET -t cgroup2); do
    echo "$root$(sed -n 's/^0:://p' /proc/self/cgroup)/$name"
  done
  for root in $(findmnt -nlo TARGET -t cgroup -O name=systemd); do
    echo "$root$(sed -n 's/.*name=systemd://p' /proc/self/cgroup)/$name"
  done
}"#;

/// An isolated network namespace with a switch. It derefs to a shell on its router,
/// 192.0.2.254.
pub struct Network {
    name: String,
    shared: TempDir,
    shell: Shell,
}

/// A booted container whose `eth0` is on a [`Network`], without an address. It derefs to a root
/// shell in `/root`. All containers of a network have the same directory at `/srv/shared`.
pub struct Container {
    hostname: String,
    nspawn: Option<Child>,
    /// The process id of the container's systemd, once it is known.
    pid: Option<String>,
    root: TempDir,
    shell: Shell,
}

impl Network {
    /// Creates the namespace. Dropping the value deletes it and kills its processes.
    pub fn create() -> Self {
        Shell::host().require_packages("systemd-container");
        let name = format!("gantry-lab-{}", std::process::id());
        Shell::host().run(&format!("ip netns add {name}"));
        let shell = Shell::new("router", &["ip", "netns", "exec", &name, "bash", "-c"]);
        let shared = TempDir::with_prefix_in("gantry-lab-", "/var/tmp").expect("a directory");
        let network = Self { name, shared, shell };
        // A bridge without its own address borrows that of a port, and changes it with the ports.
        network.run("ip link add switch up address 52:54:00:00:00:fe type bridge");
        network.run("ip address add 192.0.2.254/24 dev switch");
        network
    }

    /// The host's path of `/srv/shared`.
    pub fn shared_dir(&self) -> &Path {
        self.shared.path()
    }

    /// Packs the program that is tested, and puts the Debian packages into `/srv/shared`.
    pub fn build_packages(&self) {
        Shell::host().run(&format!(
            "export CARGO_TARGET_DIR={} DPKG_DEB_COMPRESSOR_TYPE=none
             packaging/deb \"$GANTRY_LAB_PROGRAM\"",
            self.shared_dir().display()
        ));
    }

    /// Boots a copy of a directory from `tests/lab/debian`.
    pub fn boot(&self, image: &str, hostname: &str) -> Container {
        let host = Shell::host();
        let root = TempDir::with_prefix_in("gantry-lab-", "/var/tmp").expect("a directory");
        let path = root.path().display().to_string();
        // The mount hides its own directories. Removing a full copy would take up to a minute.
        host.run(&format!(
            "cd {path}; mkdir -m 755 upper work
             mount -t overlay -o lowerdir={image},upperdir=upper,workdir=work lab {path}
             echo {hostname} >{path}/etc/hostname"
        ));
        // Otherwise two containers would derive the same MAC addresses.
        host.run(&format!("systemd-id128 new >{path}/etc/machine-id"));
        let hostname = hostname.to_owned();
        let mut container =
            Container { hostname, nspawn: None, pid: None, root, shell: Shell::host() };
        container.power_on(self);
        container
    }
}

impl Container {
    /// Boots from the files as they were left.
    pub fn power_on(&mut self, network: &Network) {
        assert!(!self.is_running(), "{} is on already", self.hostname);
        self.power_off();
        let log = File::create(self.root.path().join("console")).expect("can be written");
        let enter_cgroups = self.for_each_cgroup(r#"mkdir "$each"; echo $$ >"$each/cgroup.procs""#);
        let nspawn = Command::new("setpriv")
            .args([
                "--pdeathsig",
                "TERM",
                "bash",
                "-ec",
                &format!("{enter_cgroups}; exec \"$@\""),
                "-",
            ])
            .args(["systemd-nspawn", "--boot", "--private-network"])
            .args(["--register=no", "--keep-unit", "--link-journal=no", "--directory"])
            .arg(self.root.path())
            .arg(format!("--bind={}:/srv/shared", network.shared.path().display()))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a descriptor"))
            .stderr(log)
            .spawn()
            .expect("setpriv is installed");
        let find_init =
            format!("pgrep --parent {} --exact systemd", self.nspawn.insert(nspawn).id());
        let pid = Shell::host().wait_for(&find_init, "[0-9]").text().to_owned();
        let enter = format!(
            "nsenter --all --target {pid} env -i --chdir=/root HOME=/root \
             PATH=/usr/sbin:/usr/bin bash -c"
        );
        self.shell = Shell::new(&self.hostname, &enter.split(' ').collect::<Vec<_>>());
        self.pid = Some(pid.clone());
        network
            .run(&format!("ip link add to{pid} up master switch type veth peer eth0 netns {pid}"));
        self.wait_for("systemctl is-active multi-user.target", "^active");
    }

    /// Kills all its processes. Unlike a machine, it does not lose the writes in its page cache.
    pub fn power_off(&mut self) {
        let is_running = self.is_running();
        let Some(mut nspawn) = self.nspawn.take() else { return };
        let pid = self.pid.take().unwrap_or_else(|| nspawn.id().to_string());
        if is_running {
            // Killing the container's init kills all its other processes.
            clean_up(&format!("kill -9 {pid}"));
        }
        nspawn.wait().expect("it is our child");
        clean_up(&self.for_each_cgroup(r#"find "$each" -type d -delete"#));
    }

    /// A container that reboots stays off.
    pub fn is_running(&mut self) -> bool {
        self.nspawn.as_mut().is_some_and(|nspawn| matches!(nspawn.try_wait(), Ok(None)))
    }

    /// The host's process id of the container's systemd.
    pub fn init_pid(&self) -> &str {
        self.pid.as_deref().expect("it has booted")
    }

    fn for_each_cgroup(&self, script: &str) -> String {
        let name = self.root.path().file_name().expect("it has a name").display();
        format!("name={name}; {LIST_CGROUPS}; for each in $(cgroups); do {script}; done")
    }

    /// Copies a file of the host into the container.
    pub fn copy_in(&self, source: &str, destination: &str) {
        let root = self.root.path().display();
        Shell::host().run(&format!("install -D '{source}' {root}{destination}"));
    }
}

impl Deref for Network {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.shell
    }
}

impl Deref for Container {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.shell
    }
}

fn clean_up(script: &str) {
    let output = Shell::host().try_run(script);
    if !output.succeeded() {
        println!("could not clean up: {output}");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let name = &self.name;
        clean_up(&format!("ip netns pids {name} | xargs -r kill; ip netns delete {name}"));
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let console = format!("tail {}/console", self.root.path().display());
            println!("{}", Shell::host().try_run(&console).text());
        }
        self.power_off();
        clean_up(&format!("umount --lazy {}", self.root.path().display()));
    }
}
