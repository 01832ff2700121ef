//! Containers that run Debian with systemd. Unlike an emulated machine, a container can boot a full
//! Linux guest in a minute or two.

use std::fs::File;
use std::ops::Deref;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::shell::Shell;

/// An isolated network namespace with a switch. It derefs to a shell on its router,
/// 192.0.2.254.
pub struct Network {
    name: String,
    shell: Shell,
}

/// A booted container whose `eth0` is on a [`Network`], without an address. It derefs to a root
/// shell in `/root`.
pub struct Container {
    nspawn: Child,
    /// The process id of the container's systemd, once it is known.
    pid: Option<String>,
    root: TempDir,
    shell: Shell,
}

impl Network {
    /// Creates the namespace. Dropping the value deletes it and kills its processes.
    pub fn create() -> Self {
        let name = format!("gantry-lab-{}", std::process::id());
        Shell::host().run(&format!("ip netns add {name}"));
        let shell = Shell::new("router", &["ip", "netns", "exec", &name, "bash", "-c"]);
        let network = Self { name, shell };
        network.run("ip link add switch up type bridge; ip address add 192.0.2.254/24 dev switch");
        network
    }

    /// Boots a copy of a directory from `tests/lab/debian`.
    pub fn boot(&self, image: &str, hostname: &str) -> Container {
        let host = Shell::host();
        let root = TempDir::with_prefix_in("gantry-lab-", "/var/tmp").expect("a directory");
        let path = root.path().display().to_string();
        host.run(&format!("cp -a {image}/. {path}; echo {hostname} >{path}/etc/hostname"));
        // Otherwise two containers would derive the same MAC addresses.
        host.run(&format!("systemd-id128 new >{path}/etc/machine-id"));
        let log = File::create(root.path().join("console")).expect("can be written");
        let nspawn = Command::new("setpriv")
            .args(["--pdeathsig", "TERM", "systemd-nspawn", "--boot", "--private-network"])
            .args(["--register=no", "--keep-unit", "--link-journal=no", "--directory", &path])
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a descriptor"))
            .stderr(log)
            .spawn()
            .expect("setpriv is installed");
        let mut container = Container { nspawn, pid: None, root, shell: Shell::host() };
        let find_init = format!("pgrep --parent {} --exact systemd", container.nspawn.id());
        let pid = host.wait_for(&find_init, "[0-9]").text().to_owned();
        let enter = format!(
            "nsenter --all --target {pid} env -i --chdir=/root HOME=/root \
             PATH=/usr/sbin:/usr/bin bash -c"
        );
        container.shell = Shell::new(hostname, &enter.split(' ').collect::<Vec<_>>());
        container.pid = Some(pid.clone());
        self.run(&format!("ip link add to{pid} up master switch type veth peer eth0 netns {pid}"));
        container.wait_for("systemctl is-active multi-user.target", "^active");
        container
    }
}

impl Container {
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
        // Killing the container's init kills all its other processes.
        let pid = self.pid.take().unwrap_or_else(|| self.nspawn.id().to_string());
        clean_up(&format!("kill -9 {pid}"));
        self.nspawn.wait().expect("it is our child");
    }
}
