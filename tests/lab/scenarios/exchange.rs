//! Sends exports to a real Ganeti and back, and compares the disks and parameters.
//!
//! covers: X226

use gantry_lab::{GanetiCluster, GanetiVersion, Sandbox, Shell};

/// Ganeti cannot export a parameter with a percent sign.
const ADD: &str = "gantry instance add -t file --no-start -o noop --tags x --net 0:ip=192.0.2.9 \
    --disk 0:size=8M --disk 1:size=4M,name=data -B vcpus=2,memory=256 \
    -H 'kvm:boot_order=network,kernel_args=a=b #1' web1";

const EXPORTS: &str = "/var/lib/ganeti/export";

fn describe(node: &Shell, command: &str, disk_dir: &str) -> String {
    let description = node.run(&format!(
        "for n in 0 1; do sha256sum <$(ls {disk_dir}/web1/*disk$n); done
         {command} list --no-headers --separator=: --units=m -o be/vcpus,be/maxmem,nic.mac/0,\
         nic.ip/0,disk.size/0,disk.name/1,hv/boot_order,hv/kernel_args,tags"
    ));
    description.text().to_owned()
}

fn exchange_with(version: GanetiVersion) {
    let cluster = GanetiCluster::create(version);
    let [ganeti] = &cluster.nodes;
    // In 3.1, transfers work only if the node's address resolves to its certificate's name.
    ganeti.run("sed -i '1i 192.0.2.1 ganeti.example.com' /etc/hosts");
    let lab = Sandbox::create();
    lab.init_cluster("");
    lab.pipe_from(ganeti, "tar -C /usr/share/ganeti -ch os", "tar -C a -x");

    for format in ["", "--raw"] {
        lab.run(ADD);
        lab.run("for disk in local/web1/*; do shred --iterations 1 --size 2M $disk; done");
        let original = describe(&lab, "gantry instance", "local");
        lab.run(&format!("gantry backup export -n a {format} --remove-instance -f web1"));
        let unpack = format!("mkdir -p {EXPORTS}; tar -C {EXPORTS} -x");
        ganeti.pipe_from(&lab, "tar -C a/export -cS --remove-files web1", &unpack);
        ganeti
            .run("gnt-backup import --no-name-check --no-ip-check -t file -n lab1 web1")
            .assert_lacks("WARNING");
        assert_eq!(describe(ganeti, "gnt-instance", "/srv/ganeti/file-storage"), original);

        ganeti.run("gnt-backup export -n lab1 --remove-instance -f web1");
        let pack = format!("tar -C {EXPORTS} -cS --remove-files web1");
        lab.pipe_from(ganeti, &pack, "tar -C a/export -x");
        lab.run("gantry backup import -t file --no-start -n a web1");
        assert_eq!(describe(&lab, "gantry instance", "local"), original);
        lab.remove_guest();
    }
}

#[test]
#[ignore = "needs the lab"]
fn with_ganeti_3_0() {
    exchange_with(GanetiVersion::V3_0);
}

#[test]
#[ignore = "needs the lab"]
fn with_ganeti_3_1() {
    exchange_with(GanetiVersion::V3_1);
}
