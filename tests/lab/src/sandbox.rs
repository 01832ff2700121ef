//! Daemons on the host itself, for scenarios whose Linux guests would be too slow in a machine.

use std::ops::Deref;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::cluster::POLICY;
use crate::shell::{Shell, repository};

/// The KVM parameters that boot the guest of [`Sandbox::build_linux`].
pub const LINUX: &str = "kvm_flag=disabled,kernel_path=/run/lab/vmlinuz,\
    initrd_path=/run/lab/initrd,'kernel_args=quiet no_timer_check cryptomgr.notests'";

/// The first process, which reaps the orphans and ends with its input.
/// An empty `/run` hides the host's systemd.
const INIT: &str = r#"
resolver=$(realpath -m /etc/resolv.conf) servers=$(cat /etc/resolv.conf || true)
mount -t tmpfs -o mode=755 run /run
[[ $resolver != /run/* ]] || install -D -m 644 /dev/stdin "$resolver" <<<"$servers"
mkdir /run/lab /run/lock && chmod 755 "$0" && mount --bind "$0" /run/lab
mkdir /run/lab/{bin,shared}
cat; exit"#;

/// Namespaces for processes, mounts and the network. Dropping it kills all that runs in them.
///
/// It derefs to a root shell in the temporary directory `/run/lab`, where `$REPO` names the
/// repository. Node NAME has the state directory `NAME` and the files `NAME.pid` and `NAME.log`.
/// `gantry` talks to node `a`.
pub struct Sandbox {
    unshare: Child,
    shell: Shell,
    _directory: TempDir,
}

impl Sandbox {
    /// Creates a sandbox whose network has only the bridge `xen-br0`, at 192.0.2.1. Its daemons
    /// use the QEMU of the Debian release that `GANTRY_LAB_QEMU` names, or else the host's.
    pub fn create() -> Self {
        let sandbox = Self::unshare(&["--net"]);
        sandbox.run("mount -t sysfs sys /sys; ip link set lo up");
        sandbox.run("ip link add xen-br0 up address 52:54:00:00:00:01 type bridge");
        sandbox.run("ip address add 192.0.2.1/24 dev xen-br0");
        if let Ok(release) = std::env::var("GANTRY_LAB_QEMU") {
            sandbox.use_qemu_of(&release);
        }
        sandbox
    }

    /// Creates a sandbox that can download packages.
    pub fn with_host_network() -> Self {
        Self::unshare(&[])
    }

    fn unshare(options: &[&str]) -> Self {
        let program = std::env::var("GANTRY_LAB_PROGRAM").expect("run this with `cargo xtask lab`");
        let directory = TempDir::with_prefix_in("gantry-lab-", "/var/tmp").expect("a directory");
        let unshare = Command::new("unshare")
            .args(["--pid", "--kill-child", "--mount-proc"])
            .args(options)
            .args(["bash", "-ec", INIT])
            .arg(directory.path())
            .stdin(Stdio::piped())
            .spawn()
            .expect("unshare is installed");
        let host = Shell::host();
        let bin = directory.path().join("bin").display().to_string();
        let init = host.wait_for(&format!("test -d {bin}; pgrep --parent {}", unshare.id()), ".");
        host.run(&format!("ln -s \"$(realpath -e '{program}')\" {bin}/gantry"));

        let path = format!("PATH=/run/lab/bin:{}", std::env::var("PATH").expect("is set"));
        let repo = format!("REPO={}", repository().display());
        let enter = ["nsenter", "--pid", "--mount", "--net", "--target", init.text()];
        let env =
            ["env", "--chdir=/run/lab", "--unset=TZ", "GANTRY_STATE_DIR=/run/lab/a", &path, &repo];
        let bash = ["no_proxy=127.0.0.1", "NO_PROXY=127.0.0.1", "bash", "-c"];
        let shell = Shell::new("sandbox", &[&enter[..], &env, &bash].concat());
        Self { unshare, shell, _directory: directory }
    }

    /// Makes the daemons that start from now on use the QEMU of another Debian release.
    pub fn use_qemu_of(&self, release: &str) {
        Shell::host().run(&format!("tests/lab/with-qemu {release} qemu-system-x86_64 --version"));
        self.write("release", release);
    }

    /// Writes `vmlinuz`, and an `initrd` that runs a script of `tests/lab/guest-init`. With the
    /// module `virtio_console`, it also has the guest agent.
    pub fn build_linux(&self, init: &str, modules: &str) {
        let mut files = "";
        if modules.contains("virtio_console") {
            self.require_packages("qemu-guest-agent");
            files = "/usr/sbin/qemu-ga $(ldd /usr/sbin/qemu-ga | grep -o '/[^ ]*')";
        }
        self.run(&format!(
            r#". "$REPO/tests/lab/environment"; cp "$dir"/kernel/boot/vmlinuz-* vmlinuz
            MODULES='{modules}' FILES="{files}" initrd initrd <"$REPO/tests/lab/guest-init/{init}""#
        ));
    }

    /// Creates a cluster whose only voter is node `a`. Its disks are in `shared` and `local`.
    pub fn init_cluster(&self, options: &str) {
        self.init_cluster_at("127.0.0.1:22811", options);
    }

    /// Like [`Self::init_cluster`], with the address that node `a` listens on.
    pub fn init_cluster_at(&self, address: &str, options: &str) {
        self.run(&format!(
            "gantry cluster init --node-name a --address {address} --candidate-pool-size 1 \
             --enabled-disk-templates sharedfile,file --shared-file-storage-dir /run/lab/shared \
             --file-storage-dir /run/lab/local {POLICY} {options} lab.example"
        ));
        self.start_daemon("a");
    }

    /// Adds a node that listens on `address`, and starts its daemon. If a network namespace has
    /// the node's name, the node runs there.
    pub fn add_node(&self, name: &str, address: &str) {
        let added = self.run(&format!("gantry node add {name}"));
        self.run(&format!(
            r#"[ ! -e /run/netns/{name} ] || set -- ip netns exec {name}
            "$@" gantry join --state-dir /run/lab/{name} --address {address} {}"#,
            added.join_token()
        ));
        self.start_daemon(name);
    }

    /// Starts the daemon of a node, and waits until the cluster answers through it. The daemon
    /// inherits a descriptor of `/etc`, which it must not pass on.
    #[track_caller]
    pub fn start_daemon(&self, node: &str) {
        self.run(&format!(
            r#"echo /run/lab >{node}/image-paths
            printf '%s\n' /run/lab/shared /run/lab/local >{node}/file-storage-paths
            [ ! -e release ] || set -- "$REPO/tests/lab/with-qemu" "$(cat release)"
            [ ! -e /run/netns/{node} ] || set -- ip netns exec {node} "$@"
            "$@" gantry daemon --state-dir /run/lab/{node} >>{node}.log 2>&1 99</etc &
            echo $! >{node}.pid"#
        ));
        self.wait_for(&format!("gantry cluster getmaster --state-dir /run/lab/{node}"), ".");
    }

    /// Kills the daemon of a node, and waits until it has released its state directory.
    #[track_caller]
    pub fn kill_daemon(&self, node: &str) {
        self.run(&format!("kill -9 $(cat {node}.pid)"));
        self.wait_for(&format!("test ! -e /proc/$(cat {node}.pid)"), "");
    }

    /// Asserts that exactly one QEMU exists, on this node.
    #[track_caller]
    pub fn assert_only_qemu_is_on(&self, node: &str) {
        self.run("ls */run/kvm/*/pid | cut -d / -f 1").assert_is(node);
    }
}

impl Deref for Sandbox {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.shell
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.try_run("tail ./*.log").text());
        }
        // This closes the input of the first process, and waits until all have ended.
        self.unshare.wait().expect("it is our child");
    }
}
