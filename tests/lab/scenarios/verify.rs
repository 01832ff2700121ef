//! Provokes the findings of `verify` that need LVM, DRBD or a network, and repairs each as its
//! message advises. `drbd` and `tests/faults` cover the others.

use gantry_lab::{Machine, Shell};

use crate::drbd::cluster;

/// A finding of `verify`, whose message has commands in backticks.
pub(crate) struct Finding<'a> {
    master: &'a Machine,
    code: &'a str,
    message: String,
}

impl<'a> Finding<'a> {
    /// Warnings leave the exit code at 0.
    const VERIFY: &'static str = "{ gantry cluster verify --live --error-codes || [ $? = 1 ]; }";

    #[track_caller]
    pub(crate) fn wait_for(master: &'a Machine, code: &'a str) -> Self {
        let report = master.wait_for(Self::VERIFY, &format!(":{code}:"));
        let message = report.last_capture(&format!(":{code}:(.*)(?s:.*)"));
        Self { master, code, message }
    }

    /// Runs the first command of the message, and waits until the finding has gone.
    #[track_caller]
    pub(crate) fn repair_on(&self, node: &Machine) {
        self.repair_with(node, 0, "");
    }

    /// Like [`Self::repair_on`], with the command at `index` and further arguments.
    #[track_caller]
    pub(crate) fn repair_with(&self, node: &Machine, index: usize, arguments: &str) {
        let command = self.message.split('`').nth(2 * index + 1).expect(&self.message);
        node.run("ln -sf $(which gantry) /bin/lvmstrap");
        node.run(&format!("{} {arguments}", command.replace("gnt-", "gantry ")));
        let reject = format!("sed -E '/:({}|ENODERPC):/q1'", self.code);
        self.master.wait_for(&format!("{} | {reject}", Self::VERIFY), "Other Notes");
    }
}

#[test]
#[ignore = "needs the lab"]
fn what_exclusive_storage_forbids() {
    let [lab1, lab2] = cluster();
    let add = "gantry instance add -s 4M --no-nics --no-install";
    let make_exclusive = "gantry group modify --node-parameters exclusive_storage=true default";
    lab1.run(&format!("{add} -t drbd -n lab1:lab2 web1; {add} -t plain -n lab1 web2"));
    for code in ["EINSTANCEUNSUITABLENODE", "EINSTANCEMISSINGCFGPARAMETER"] {
        lab1.run(make_exclusive);
        Finding::wait_for(&lab1, code).repair_with(&lab1, 1, "");
    }

    lab1.run("gantry instance remove -f web1; gantry instance remove -f web2");
    lab2.run("pvcreate -y --setphysicalvolumesize 100M /dev/vdc; vgextend xenvg /dev/vdc");
    lab1.run(make_exclusive);
    Finding::wait_for(&lab1, "EGROUPDIFFERENTPVSIZE").repair_with(&lab1, 1, "lab2 lvm-pv /dev/vdc");
}

#[test]
#[ignore = "needs the lab"]
fn a_damaged_and_a_missing_volume_group() {
    let [lab] = cluster();
    lab.run("vgextend xenvg /dev/vdc; lvcreate -y -an -Zn -L 4M xenvg /dev/vdc");
    lab.run("wipefs -a /dev/vdc");
    Finding::wait_for(&lab, "ENODELVM").repair_with(&lab, 0, "--force --ignore-consistency");

    lab.run("vgremove -f xenvg; wipefs -a /dev/vdb /dev/vdc");
    Finding::wait_for(&lab, "ENODELVM").repair_with(&lab, 1, "--force");
}

#[test]
#[ignore = "needs the lab"]
fn another_version_of_drbd_and_a_failed_replica() {
    let [lab1, lab2] = cluster();
    // Debian has only one version, so this changes the module's number and strips its signature.
    let patch_module = r#". tests/lab/environment; copy=$(mktemp)
        sed 's/8\.4\.11/8.4.10/g' "$(find "$dir/kernel" -name drbd.ko)" >"$copy"
        strip --strip-debug "$copy"; cat "$copy"; rm "$copy""#;
    lab2.pipe_from(&Shell::host(), patch_module, "cat >/tmp/drbd.ko");
    lab2.run("modprobe drbd; rmmod drbd; insmod /tmp/drbd.ko");
    lab1.run("modprobe drbd");
    Finding::wait_for(&lab1, "ENODEDRBDVERSION").repair_on(&lab2);

    lab1.add_guest("-t drbd -n lab1:lab2 -s 4M");
    lab2.run("dmsetup wipe_table -f $(dmsetup ls | grep -o '.*_data')");
    lab2.run("drbdsetup detach --force /dev/drbd[0-9]*");
    Finding::wait_for(&lab1, "EINSTANCEFAULTYDISK").repair_on(&lab1);
}

#[test]
#[ignore = "needs the lab"]
fn a_missing_bridge_and_a_crashed_guest() {
    let [lab1, lab2] = cluster();
    lab1.run("ip link add extra up type bridge");
    lab1.run(
        "gantry instance add -t plain -n lab1 -s 4M --image /srv/tiny.img --net 0:link=extra web1",
    );
    Finding::wait_for(&lab1, "ENODENET").repair_on(&lab2);

    lab1.run("gantry cluster watcher pause 1h; kill -9 $(cat /var/lib/gantry/run/kvm/*/pid)");
    Finding::wait_for(&lab1, "EINSTANCEDOWN").repair_on(&lab1);
}

#[test]
#[ignore = "needs the lab"]
fn a_missing_and_a_different_os_definition() {
    Shell::host().require_packages("rsync");
    let [lab1, lab2] = cluster();
    // The advice needs rsync and ssh, but the machines have only dropbear's client.
    let pack_rsync = "tar -ch --transform 's,^lib/,usr/lib/,' /usr/bin/rsync \
        $(ldd /usr/bin/rsync | grep -oE '/[^ ]*lib(popt|xxhash|acl|idn2|unistring)[^ ]*')";
    for machine in [&lab1, &lab2] {
        machine.pipe_from(&Shell::host(), pack_rsync, "tar -C / -x");
    }
    lab2.install_ssh_key();
    lab2.write("/usr/bin/ssh", "#!/bin/sh\nexec dbclient -y -y -i /root/key \"$@\"");
    lab2.run("chmod +x /usr/bin/ssh; dropbearconvert openssh dropbear .ssh/id_ed25519 key");

    lab1.run(
        "mkdir -p /srv/ganeti/os/tiny; cd /srv/ganeti/os/tiny
         echo '#!/bin/sh' | tee create rename import export; chmod +x *
         echo 10 >ganeti_api_version",
    );
    Finding::wait_for(&lab1, "ENODEOS").repair_on(&lab2);
    lab2.run("cd /srv/ganeti/os/tiny; echo 15 >>ganeti_api_version; echo other >variants.list");
    Finding::wait_for(&lab1, "ENODEOS").repair_on(&lab2);
}
