//! A management controller for a container: OpenIPMI's emulator, on the router.

use std::fs;

use gantry_lab::{Container, Network};
use tempfile::TempDir;

pub(super) const PASSWORD: &str = "lab-password";

/// The machine is on for as long as its init exists. That is the last of its processes to end.
const CHASSIS: &str = r#"#!/bin/sh
cd "${0%/*}"
pid=$(cat pid)
is_on() { [ "$(readlink "/proc/$pid/ns/pid")" = "$(cat namespace)" ]; }
case "$*" in
'get power') if is_on; then echo power:1; else echo power:0; fi ;;
'set power 0') echo off >>requests; ! is_on || kill -9 "$pid" ;;
*) echo "$*" >>requests ;;
esac"#;

const COMMANDS: &str = "mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02
mc_enable 0x20";

pub(super) struct Controller {
    directory: TempDir,
    pub(super) address: String,
}

impl Controller {
    pub(super) fn start(network: &Network, number: usize) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().display();
        let address = format!("192.0.2.{}", 100 + number);
        let lan = format!(
            r#"name "bmc"
            set_working_mc 0x20
            startlan 1
              addr {address} 623
              priv_limit admin
              allowed_auths_admin md5
              guid a123456789abcdefa123456789abcdef
            endlan
            chassis_control "{path}/chassis"
            user 2 true "admin" "{PASSWORD}" admin 10 md5"#
        );
        for (name, text) in [("chassis", CHASSIS), ("commands", COMMANDS), ("lan", &lan)] {
            network.write(&format!("{path}/{name}"), text);
        }
        network.run(&format!(
            "cd {path}; chmod +x chassis; touch requests
             ip address add {address}/24 dev switch
             setsid -f ipmi_sim -n -c lan -f commands -s ."
        ));
        Self { directory, address }
    }

    /// Call it after each boot.
    pub(super) fn attach(&self, container: &Container) {
        let pid = container.init_pid();
        let namespace = fs::read_link(format!("/proc/{pid}/ns/pid")).expect("it runs");
        let path = self.directory.path();
        fs::write(path.join("namespace"), namespace.display().to_string()).expect("written");
        fs::write(path.join("pid"), pid).expect("written");
    }

    /// Returns the requests to change the power since the last call.
    pub(super) fn take_requests(&self) -> String {
        let path = self.directory.path().join("requests");
        let requests = fs::read_to_string(&path).expect("readable");
        fs::write(path, "").expect("written");
        requests.trim().to_owned()
    }
}
