//! Tests Debian's `fence_ipmilan` against OpenIPMI's emulated management controller.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fixture::{Cluster, Output, Program, TestDir, eventually, path_str};

const PASSWORD: &str = "hunter2-bmc";

/// A controller whose power-off kills the daemon of the second node. It records all command lines
/// whenever it is asked, at which time the agent and its tools are running.
struct Controller {
    _emulator: Program,
    dir: TestDir,
    /// The node parameters that lead to it.
    parameters: String,
}

impl Controller {
    fn start(cluster: &Cluster) -> Self {
        let dir = TestDir::new();
        let address = dir.allocate_address();
        let (ip, port) = address.split_once(':').expect("it has a port");
        let path = dir.path().display();
        let daemon = cluster.daemon_pid(2);
        let chassis = format!(
            "#!/bin/sh\ncd {path}\nps -eww -o args >>processes\ncase \"$*\" in\n\
             'get power') echo power:$(cat power) ;;\n\
             'set power 0') kill -9 {daemon}; echo 0 >power ;;\nesac\n"
        );
        let lan = format!(
            "name \"bmc\"\nset_working_mc 0x20\nstartlan 1\naddr {ip} {port}\npriv_limit admin\n\
             allowed_auths_admin md5\nguid a123456789abcdefa123456789abcdef\nendlan\n\
             chassis_control \"{path}/chassis\"\n\
             user 2 true \"admin\" \"{PASSWORD}\" admin 10 md5\n"
        );
        let commands = "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\n\
                        mc_enable 0x20\n";
        let files = [("chassis", &*chassis), ("lan", &lan), ("commands", commands), ("power", "1")];
        for (name, text) in files {
            fs::write(dir.join(name), text).expect("written");
        }
        fs::set_permissions(dir.join("chassis"), fs::Permissions::from_mode(0o700)).expect("set");
        let line = format!("/usr/bin/ipmi_sim -n -c {path}/lan -f {path}/commands -s {path}");
        let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let emulator = Program::start(&dir, &args, &[], None);
        let parameters = format!(
            "fence_agent=fence_ipmilan,fence_address={ip},fence_user=admin,\
             fence_options=lanplus=1 cipher=3 ipport={port}"
        );
        Self { _emulator: emulator, dir, parameters }
    }

    fn assign_to(&self, cluster: &Cluster, node: &str, password: &str) -> Output {
        let file = self.dir.join("secrets");
        fs::write(&file, format!("password={password}\n")).expect("written");
        let modify = ["node", "modify", node, "--node-parameters", &self.parameters];
        let output =
            cluster.gantry(&[&modify[..], &["--fence-secrets-from", path_str(&file)]].concat());
        output.success();
        output
    }

    fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.join(name)).expect("readable")).into_owned()
    }
}

fn verify(cluster: &Cluster) -> String {
    cluster.gantry(&["cluster", "verify", "--error-codes"]).to_string()
}

fn wait_for_finding(cluster: &Cluster, text: &str) {
    eventually(text, || verify(cluster).contains(text).then_some(()));
}

#[test]
#[ignore = "needs fence-agents and openipmi"]
fn a_frozen_node_is_switched_off_and_its_instance_fails_over() {
    let mut cluster = Cluster::with_nodes(3);
    let controller = Controller::start(&cluster);
    controller.assign_to(&cluster, "node2.t", PASSWORD);
    cluster.run_line("instance add -n node2.t --no-nics -H fake -t diskless -o noop web1");
    cluster.run_line("cluster modify --auto-failover yes");
    kill(Pid::from_raw(cluster.daemon_pid(2).cast_signed()), Signal::SIGSTOP).expect("stopped");
    cluster.wait_for_exit(2);
    eventually("the failover", || {
        let row = cluster.run_line("instance list --no-headers --separator=: -o pnode,status");
        // Both have the host's free memory, which varies.
        ["node1.t:running", "node3.t:running"].contains(&row.trim()).then_some(())
    });
    assert_eq!(controller.read("power").trim(), "0");
    wait_for_finding(&cluster, "ENODEFENCED");
}

#[test]
#[ignore = "needs fence-agents and openipmi"]
fn after_fencing_only_an_instance_that_allows_the_loss_starts_on_its_replica() {
    let mut cluster = Cluster::with_nodes(3);
    let controller = Controller::start(&cluster);
    controller.assign_to(&cluster, "node2.t", PASSWORD);
    for (name, loss) in [("strict", "none"), ("tolerant", "1h")] {
        let add = "instance add -n node2.t --no-nics -H fake -t file -s 4M -o noop --no-install";
        cluster.run_line(&format!("{add} {name}"));
        cluster.run_line(&format!("instance startup {name}"));
        cluster
            .run_line(&format!("instance modify --replicate-to node3.t --max-loss {loss} {name}"));
    }
    cluster.run_line("cluster modify --auto-failover yes");
    kill(Pid::from_raw(cluster.daemon_pid(2).cast_signed()), Signal::SIGSTOP).expect("stopped");
    cluster.wait_for_exit(2);
    let list = "instance list --no-headers --separator=: -o name,pnode,status";
    eventually("the failover", || {
        cluster.run_line(list).contains("tolerant:node3.t:running").then_some(())
    });
    assert!(cluster.run_line(list).contains("strict:node2.t:"));
    wait_for_finding(&cluster, "--ignore-consistency");
}

#[test]
#[ignore = "needs fence-agents and openipmi"]
fn the_password_is_in_no_process_list_file_or_job() {
    let cluster = Cluster::with_nodes(2);
    let controller = Controller::start(&cluster);
    controller.assign_to(&cluster, "node2.t", PASSWORD);
    assert!(cluster.run_line("node power status node2.t").contains("powered"));
    let processes = controller.read("processes");
    // ipmitool overwrites the value of -P, but only after it has started.
    let tools: Vec<&str> =
        processes.lines().filter(|line| line.ends_with("power status")).collect();
    assert!(!tools.is_empty() && tools.iter().all(|line| !line.contains(" -P ")), "{tools:?}");
    assert!(!processes.contains(PASSWORD));
    for (job, _) in cluster.list_jobs() {
        assert!(!cluster.query_job(job).to_string().contains(PASSWORD));
    }
    let pattern = controller.dir.join("pattern");
    fs::write(&pattern, PASSWORD).expect("written");
    let grep = ["/bin/grep", "-rlFf", path_str(&pattern), path_str(&cluster.node(1).state_dir)];
    let found = Program::start(&controller.dir, &grep.map(OsString::from), &[], None).wait();
    assert_eq!(found.code(), Some(1), "{found}");
}

#[test]
#[ignore = "needs fence-agents and openipmi"]
fn verify_reports_a_wrong_password_until_it_is_corrected() {
    let cluster = Cluster::with_nodes(2);
    let controller = Controller::start(&cluster);
    let output = controller.assign_to(&cluster, "node2.t", "mistyped").to_string();
    assert!(output.contains("WARNING"), "{output}");
    wait_for_finding(&cluster, "its fence agent fails");
    controller.assign_to(&cluster, "node2.t", PASSWORD);
    eventually("the all-clear", || (!verify(&cluster).contains("ENODECONTROLLER")).then_some(()));
}

#[test]
#[ignore = "needs fence-agents and openipmi"]
fn verify_reports_the_controller_of_another_machine() {
    let cluster = Cluster::with_nodes(2);
    let controller = Controller::start(&cluster);
    fs::write(controller.dir.join("power"), "0").expect("written");
    controller.assign_to(&cluster, "node2.t", PASSWORD);
    wait_for_finding(&cluster, "reports it as off while it runs");
    controller.assign_to(&cluster, "node1.t", PASSWORD);
    wait_for_finding(&cluster, "has the same controller");
}

#[test]
#[ignore = "needs fence-agents and openipmi"]
fn a_live_verify_asks_the_controller_at_once() {
    let cluster = Cluster::with_nodes(2);
    let controller = Controller::start(&cluster);
    controller.assign_to(&cluster, "node2.t", PASSWORD);
    let verify_live =
        || cluster.gantry(&["cluster", "verify", "--live", "--error-codes"]).to_string();
    assert!(!verify_live().contains("ENODECONTROLLER"));
    fs::write(controller.dir.join("power"), "0").expect("written");
    assert!(verify_live().contains("reports it as off while it runs"));
    // Fencing goes by the record that the plain command shows.
    wait_for_finding(&cluster, "reports it as off while it runs");
}

/// An agent for a PDU whose outlets are files. Like fence_apc_snmp, it uses only the first plug of
/// a list. It hangs in a power-off if the file `hang` exists.
const PDU_AGENT: &str = r#"#!/bin/sh
cd "${0%/*}"
if [ "$*" = '-o metadata' ]; then
  echo '<agent><parameter name="plug"/>'
  echo '<action name="off"/><action name="reboot"/><action name="status"/></agent>'
  exit
fi
eval "$(cat)"
outlet=off-${plug%%,*}
case $action in
off) [ ! -e hang ] || { echo $$ >hang; exec sleep 600; }; touch "$outlet" ;;
status) [ ! -e "$outlet" ] || { echo 'Status: OFF'; exit 2; }; echo 'Status: ON' ;;
esac
"#;

/// The second node is fed by the outlets 3 and 4.
fn with_pdu() -> (Cluster, TestDir) {
    let pdu = TestDir::new();
    let agent = pdu.join("agent");
    fs::write(&agent, PDU_AGENT).expect("written");
    fs::set_permissions(&agent, fs::Permissions::from_mode(0o700)).expect("set");
    let cluster = Cluster::with_nodes(2);
    let parameters = format!(r"fence_agent={},fence_plug=3\,4", agent.display());
    cluster.gantry(&["node", "modify", "--node-parameters", &parameters, "node2.t"]).success();
    (cluster, pdu)
}

#[test]
fn a_machine_is_off_only_if_all_its_outlets_are() {
    let (cluster, pdu) = with_pdu();
    let is_off = || cluster.run_line("node power status node2.t").contains("unpowered");
    fs::write(pdu.join("off-3"), "").expect("written");
    assert!(!is_off());
    cluster.run_line("node power off -f node2.t");
    assert!(pdu.join("off-4").exists() && is_off());
}

#[test]
fn a_power_off_does_not_outlive_its_daemon() {
    let (mut cluster, pdu) = with_pdu();
    fs::write(pdu.join("hang"), "").expect("written");
    cluster.run_line("node power off -f --submit node2.t");
    let pid: u32 = eventually("the agent hangs", || {
        fs::read_to_string(pdu.join("hang")).ok()?.trim().parse().ok()
    });
    cluster.kill(1);
    eventually("the agent is gone", || fs::read_link(format!("/proc/{pid}/exe")).err());
}
