//! Sets up a Gantry cluster and a guest on the lab's machines.

use crate::machine::{Hardware, Machine};
use crate::shell::{Output, Shell};

/// An option of `cluster init`. The lab's guests are smaller than the default policy allows.
pub const POLICY: &str = "--ipolicy-bounds-specs \
    min:memory-size=32,cpu-count=1,disk-count=0,disk-size=1,nic-count=0,spindle-use=0/\
    max:memory-size=32768,cpu-count=8,disk-count=16,disk-size=1048576,nic-count=8,spindle-use=12";

/// Creates a cluster, passing `options` to `cluster init`. The first machine is the master and the
/// only voter, because emulated machines on a busy host would lose elections. Guests have 32 MiB.
pub fn form_cluster(machines: &[Machine], options: &str) {
    let (master, others) = machines.split_first().expect("there is a machine");
    let number = master.number();
    master.run(&format!(
        "gantry cluster init --node-name lab{number}.example -s 198.51.100.{number} \
         --candidate-pool-size 1 -B memory=32 {POLICY} {options} c.example"
    ));
    master.start_daemon();
    for machine in others {
        let number = machine.number();
        let added =
            master.run(&format!("gantry node add -s 198.51.100.{number} lab{number}.example"));
        machine.run(&format!("gantry join {}; sync", added.join_token()));
        machine.start_daemon();
    }
}

impl Machine {
    /// Starts the daemon, and waits until the cluster answers through it.
    #[track_caller]
    pub fn start_daemon(&self) {
        self.launch_daemon();
        self.wait_for("gantry cluster getmaster", "^lab");
    }

    /// Starts the daemon without waiting for it.
    #[track_caller]
    pub fn launch_daemon(&self) {
        let variables = if self.hardware().has_xen() { "GANTRY_TEST_SLOW_MACHINE=1 " } else { "" };
        // The machines have no systemd, which would normally provide /dev/net/tun.
        if matches!(
            self.hardware(),
            Hardware::Plain | Hardware::Kvm | Hardware::Debian12 | Hardware::Debian13
        ) {
            self.run("modprobe tun");
        }
        self.run(&format!("{variables}setsid -f gantry daemon >>/var/log/gantry 2>&1"));
    }

    /// Kills the daemon, and waits until it has released its state directory.
    #[track_caller]
    pub fn kill_daemon(&self) {
        self.run("pkill -9 -fx 'gantry daemon'");
        self.wait_for("! pgrep -fx 'gantry daemon'", "");
    }

    /// Starts a gateway on 127.0.0.1:5080, for the user `lab` with the password `secret`.
    pub fn start_gateway(&self, options: &str) {
        self.run("mkdir /tmp/gateway; echo lab secret write >/tmp/gateway/users");
        self.run(&format!(
            "setsid -f gantry gateway run --directory /tmp/gateway --listen 127.0.0.1:5080 \
             {options} >>/var/log/gateway 2>&1"
        ));
        self.wait_for("ss -ltn", ":5080");
    }

    /// Starts a gateway, and waits until these metrics of `web1` are above zero.
    #[track_caller]
    pub fn wait_for_guest_metrics(&self, names: &[&str]) {
        self.start_gateway("--no-tls");
        for name in names {
            let fetch = "busybox wget -qO- http://lab:secret@127.0.0.1:5080/metrics";
            self.wait_for(fetch, &format!("^gantry_guest_{name}.*web1.* [0-9.]*[1-9]"));
        }
    }
}

impl Shell {
    /// Returns one field of `web1`.
    #[track_caller]
    pub fn guest_field(&self, field: &str) -> String {
        self.run(&format!("gantry instance list --no-headers -o {field} web1")).text().to_owned()
    }

    /// Adds `web1` with the guest of `hv/guest/tiny.S`, and without a network.
    #[track_caller]
    pub fn add_guest(&self, options: &str) {
        self.run(&format!("gantry instance add --no-nics --image /srv/tiny.img {options} web1"));
    }

    /// Removes `web1` without waiting for its shutdown.
    #[track_caller]
    pub fn remove_guest(&self) {
        self.run("gantry instance remove -f --shutdown-timeout 0 web1");
    }

    /// Runs a command of Gantry without waiting for its job, and returns the id of that job.
    #[track_caller]
    pub fn submit(&self, command: &str) -> String {
        self.run(&format!("{command} --submit --print-jobid")).last_capture(r"^(\d+)(:|$)")
    }

    /// Waits until the console of an instance, with its history, matches a regular expression.
    #[track_caller]
    pub fn wait_for_console(&self, instance: &str, pattern: &str) -> Output {
        self.wait_for(
            &format!("timeout 2 gantry instance console {instance} || [ $? = 124 ]"),
            pattern,
        )
    }

    /// Waits for the Nth boot of `web1`. The guest counts its boots on its disk, so the number
    /// shows which of its writes have arrived.
    #[track_caller]
    pub fn wait_for_guest_boot(&self, number: u32) {
        // The console also has the lines of earlier boots.
        let latest = "{ timeout 4 gantry instance console web1 || [ $? = 124 ]; } | \
                      grep -ao 'boot=[0-9]*' | tail -n 1";
        self.wait_for(latest, &format!("^boot=0*{number}$"));
    }
}
