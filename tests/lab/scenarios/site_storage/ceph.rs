//! Ceph with cephx, messenger 2 only, three OSDs, and a client that has only `profile rbd`.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use super::rounds::Site;
use super::{VERIFY, Writer, add_writer};

/// For `osd class dir`, see `findings/ceph-osd-relative-class-dir.sh`.
const CEPH_CONF: &str = "[global]
fsid = 00000000-0000-4000-8000-000000000001
mon host = v2:192.0.2.1:3300
public network = 192.0.2.0/24
ms bind msgr1 = false
osd class dir = /usr/lib/x86_64-linux-gnu/rados-classes
osd objectstore = memstore
memstore device bytes = 268435456
osd crush chooseleaf type = 0
osd heartbeat grace = 600
osd pool default pg autoscale mode = off
mon data avail crit = 1";

/// The manager's Python modules are removed, because nothing here needs them and they load slowly.
const START_CEPH: &str = r#"mkdir -p /run/ceph
mkdir -p /var/lib/ceph/{mon/ceph-a,mgr/ceph-a,osd/ceph-{0,1,2}}
rm -r /usr/share/ceph/mgr/*/
new_key() {
  ceph-authtool -C $1 -g -n $2 --cap mon 'allow *' --cap osd 'allow *' --cap mgr 'allow *'
  cat $1 >>/tmp/keys
}
new_key /tmp/mon.keyring mon.
new_key /etc/ceph/ceph.client.admin.keyring client.admin
new_key /var/lib/ceph/mgr/ceph-a/keyring mgr.a
for n in 0 1 2; do new_key /var/lib/ceph/osd/ceph-$n/keyring osd.$n; done
monmaptool --create --addv a '[v2:192.0.2.1:3300]' \
  --fsid 00000000-0000-4000-8000-000000000001 /tmp/map
ceph-mon -i a --mkfs --monmap /tmp/map --keyring /tmp/keys
ceph-mon -i a
ceph-mgr -i a
id=00000000-0000-4000-8000-00000000001
printf '%s\n' "osd create ${id}"{0,1,2} 'osd pool create vms 4' | ceph
for n in 0 1 2; do
  ceph-osd -i $n --mkfs --osd-uuid $id$n
  ceph-osd -i $n --pid-file /run/ceph/osd$n.pid
done
ceph auth get-or-create client.gantry mon 'profile rbd' osd 'profile rbd pool=vms' \
  -o /etc/ceph/ceph.client.gantry.keyring
rbd pool init vms"#;

const KEYRING: &str = "/etc/ceph/ceph.client.gantry.keyring";

const ATTACH: &str =
    "GANTRY_DIALECT=gantry gantry storage attach rbd pool=vms,user-id=gantry --default";

const ADD: &str = "gantry instance add --no-nics --no-install -t rbd -n lab1";

/// Ceph runs on the first machine. The second has no key yet.
fn cluster<const N: usize>() -> [Machine; N] {
    let machines = boot(Hardware::Storage);
    for machine in &machines {
        machine.write("/etc/ceph/ceph.conf", CEPH_CONF);
    }
    machines[0].run(START_CEPH);
    form_cluster(&machines, "--enabled-disk-templates file");
    machines[0].wait_for("ceph df", "^vms ");
    machines
}

fn set_rights(lab: &Machine, mon: &str, osd: &str) {
    lab.run(&format!("ceph auth caps client.gantry mon '{mon}' osd '{osd} pool=vms'"));
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_outlives_an_osd_and_its_old_node_is_blocklisted() {
    let [lab1, lab2] = cluster();
    lab1.assert_fails(ATTACH, "lab2.example: Ceph pool vms cannot hold disks.* has no key");
    lab1.run(&format!("chmod 600 {KEYRING}; {ATTACH} --copy-file {KEYRING}"));
    add_writer(&lab1, "-t rbd -n lab1");
    let mut writer = Writer::default();
    writer.assert_continues(&lab1);

    lab1.run("kill -9 $(cat /run/ceph/osd2.pid)");
    lab1.wait_for(VERIFY, "WARNING: group default: an OSD of Ceph is down");
    writer.assert_continues(&lab1);
    lab1.run("gantry instance migrate -f -n lab2 web1");
    writer.assert_continues(&lab1);

    lab2.run("pkill -STOP -fx 'gantry daemon'");
    lab1.run("gantry node modify -f --offline yes lab2; gantry instance failover -f -n lab1 web1")
        .assert_matches("blocklisted");
    lab2.assert_fails("dd if=/dev/zero of=/dev/rbd0 count=1 oflag=direct", "error");
    writer.assert_nothing_is_lost(&lab1);

    // QEMU opens the image before it gives up root, so the guest's user needs no key.
    let disk = "--disk 0:size=4M,access=userspace --image /srv/tiny.img";
    lab1.run(&format!("gantry instance add --no-nics -t rbd -n lab1 {disk} web2"));
    lab1.wait_for_console("web2", "boot=0*1");
    let key = lab1.run(&format!("ceph-authtool -p -n client.gantry {KEYRING}"));
    let places = "/proc/[0-9]*/cmdline /var/log/gantry /var/lib/gantry";
    let search = format!("grep -rlsF -D skip -f /tmp/key {places} || true");
    for lab in [&lab1, &lab2] {
        lab.write("/tmp/key", key.text());
        lab.run(&search).assert_is("");
    }
}

#[test]
#[ignore = "needs the lab"]
fn verify_names_missing_rights_and_a_full_pool() {
    let [lab] = cluster();
    lab.run(&format!("{ATTACH}; {ADD} -s 64M web1"));
    let epoch = "ceph osd stat | grep -o 'epoch.*'";
    let before = lab.run(epoch);
    lab.run(VERIFY).assert_lacks("Ceph");
    lab.run(epoch).assert_is(before.text());

    set_rights(&lab, "allow r", "profile rbd-read-only");
    let report = lab.run(VERIFY);
    report.assert_matches("ERROR: node lab1.example: .* may not add to the blocklist");
    report
        .assert_matches("ERROR: node lab1.example: .* could not write to pool vms.* lacks a right");
    set_rights(&lab, "profile rbd", "profile rbd");

    lab.run("ceph osd pool set-quota vms max_bytes 48M");
    let list = "gantry node list-storage --no-headers -t rados -o name,size,free";
    lab.wait_for(list, r"^vms +48M +4[78]M");
    lab.assert_fails(&format!("{ADD} -s 52M web2"), "not enough space in Ceph pool vms");

    let write = "rbd bench --io-type write --io-size 4M vms/$(rbd ls vms) --io-total";
    lab.run(&format!("{write} 40M"));
    lab.wait_for(VERIFY, "WARNING: group default: Ceph pool vms is more than 80% full");
    lab.run("ceph osd pool set-quota vms max_bytes 32M");
    lab.wait_for("ceph health", r"pool\(s\) full");
    lab.run(VERIFY).assert_matches("ERROR: group default: Ceph pool vms is full");
    lab.assert_fails("gantry instance snapshot web1", "is full or has reached its quota");
    lab.remove_guest();
    lab.run("rbd ls vms").assert_is("");
}

/// The daemons talk over UDP, so this cuts only the storage.
const CUT_TCP: &str = "nft 'add table ip cut
add chain ip cut out { type filter hook output priority 0; }
add rule ip cut out ip daddr 192.0.2.1 meta l4proto tcp drop'";

fn lose_network_and_an_osd(site: &mut Site) {
    site.lab2.run(CUT_TCP);
    site.lab1.run("ceph osd down 2; gantry debug delay 5");
    site.lab2.run("nft delete table ip cut");
}

/// The old guest runs again afterwards, and would damage the blocks of the new one.
fn fail_over_from_a_frozen_machine(site: &mut Site) {
    site.lab2.freeze();
    site.set_offline("yes");
    site.lab1.run("gantry instance failover -f -n lab1 web1").assert_matches("blocklisted");
    site.assert_guest_boots();
    site.lab2.thaw();
    site.lab2.wait_for("dmesg", "I/O error, dev rbd");
    site.writer.0.accept_error_of_fenced_guest();
    site.set_offline("no");
    site.lab2.wait_for("pgrep -c qemu-system || true", "^0$");
    site.migrate_to("lab2");
}

#[test]
#[ignore = "needs the lab"]
fn rounds_of_power_cuts_lost_paths_and_frozen_nodes() {
    let machines = cluster();
    machines[0].run(&format!("chmod 600 {KEYRING}; {ATTACH} --copy-file {KEYRING}"));
    machines[1].run("sync");
    Site::new(machines, |_| {}).run(&[
        Site::cut_power_and_fail_over,
        lose_network_and_an_osd,
        Site::migrate_there_and_back,
        fail_over_from_a_frozen_machine,
    ]);
}
