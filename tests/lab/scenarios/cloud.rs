//! A Debian cloud image: its download, its first boot, its template and its clone.

use gantry_lab::{Sandbox, Shell};

const ADD: &str = "gantry instance add -s 3G -B memory=512 --net 0:network=net1,ip=pool";
const READ_HOST_KEY: &str = "cut -d ' ' -f 2 /etc/ssh/ssh_host_ed25519_key.pub";
const READ_INTERFACES: &str = "cat /etc/network/interfaces.d/50*";

const SERVE_SIGNED_IMAGE: &str = "export GNUPGHOME=$PWD/gpg; mkdir -m 700 gpg
sha512sum debian-12.qcow2 >SHA512SUMS
for name in vendor other; do
  gpg --batch --passphrase '' --quick-generate-key $name ed25519
  gpg --export $name >$name.gpg
done
gpg --detach-sign -u vendor SHA512SUMS
gpg --clearsign -u vendor SHA512SUMS
setsid -f python3 -m http.server -b 127.0.0.1 8000 >www.log 2>&1";

/// Creates a cluster with the network `net1`, the file `debian-12.qcow2` and a key for its guests.
pub(crate) fn cluster() -> Sandbox {
    let image = Shell::host().run("tests/lab/cloud-image");
    let lab = Sandbox::create();
    lab.init_cluster_at("192.0.2.1:1811", "-H kvm:kvm_flag=disabled,migration_caps=auto-converge");
    lab.run(&format!("cp '{}' debian-12.qcow2; ssh-keygen -t ed25519 -N '' -f key", image.text()));
    lab.run("gantry network add --network 192.0.2.0/24 --gateway 192.0.2.1 net1");
    lab.run("gantry network connect -N mode=bridged,link=xen-br0 net1");
    lab
}

/// Returns a shell in a guest. `destination` may begin with options of ssh.
pub(crate) fn ssh(lab: &Sandbox, destination: &str) -> Shell {
    let command = format!(
        "ssh -q -i key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
         -o BatchMode=yes -o ConnectTimeout=20 -o ServerAliveInterval=40 {destination}"
    );
    lab.nest(destination, &command)
}

fn wait_for_cloud_init(lab: &Sandbox, destination: &str) -> Shell {
    let guest = ssh(lab, destination);
    guest.wait_for("true", "");
    guest.run("sudo cloud-init status --wait --long");
    guest
}

#[test]
#[ignore = "needs the lab"]
fn an_image_is_accepted_only_with_its_vendors_signature() {
    let lab = cluster();
    lab.require_packages("gpg gpg-agent gpgv");
    lab.run(SERVE_SIGNED_IMAGE);
    lab.wait_for("ss -ltn", ":8000");
    let list = "http://127.0.0.1:8000/SHA512SUMS";
    let add = format!("gantry image add http://127.0.0.1:8000/debian-12.qcow2 --checksums {list}");
    let signed = format!("{add} --signature {list}.sig");
    lab.assert_fails(&format!("{signed} --keyring $PWD/other.gpg"), "signature was not accepted");
    lab.assert_fails(&format!("{add} --keyring $PWD/vendor.gpg"), "signature");
    lab.run(&format!("{signed} --keyring $PWD/vendor.gpg"));
    lab.run(&format!("{add}.asc --keyring $PWD/vendor.gpg --name inline"));
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_and_its_template_boot_with_their_own_identities() {
    let lab = cluster();
    lab.run("gantry image add $PWD/debian-12.qcow2; gantry os modify --ssh-key key.pub image:");
    lab.write("data", "#cloud-config\nwrite_files: [{path: /etc/role, content: webserver}]");
    lab.run(&format!(
        "{ADD} -o image:debian-12 -O user=admin,dns=192.0.2.53 --user-data data web1.lab.example"
    ));
    let web1 = wait_for_cloud_init(&lab, "admin@192.0.2.2");
    web1.run("hostname -f").assert_is("web1.lab.example");
    web1.run("ip route").assert_matches("^default via 192.0.2.1 dev ens28");
    web1.run(READ_INTERFACES).assert_matches("192.0.2.53");
    web1.run("cat /etc/role").assert_is("webserver");
    web1.run("cat /proc/sys/kernel/tainted").assert_is("0");
    web1.run("df -h /").assert_matches(r"^/dev/vda1 +(2\.9|3\.0)G");
    let host_key = web1.run(READ_HOST_KEY);

    lab.run("gantry instance shutdown web1; gantry image capture web1 webserver");
    lab.run(&format!("{ADD} -o image:webserver -H kvm:machine_version=q35 web2.lab.example"));
    let web2 = wait_for_cloud_init(&lab, "debian@192.0.2.3");
    web2.run("hostname; cat /etc/role").assert_is("web2\nwebserver");
    assert_ne!(web2.run(READ_HOST_KEY).text(), host_key.text());
}

/// The IPv4 gateway is outside the subnet. The addresses on `lo` are behind the gateways.
fn add_dual_stack_network(lab: &Sandbox) {
    for address in ["198.51.100.1/24", "203.0.113.254/32", "2001:db8::1/64 nodad"] {
        lab.run(&format!("ip address add {address} dev xen-br0"));
    }
    lab.run("ip address add 203.0.113.1/32 dev lo; ip address add 2001:db8:f::1/128 dev lo");
    lab.run(
        "gantry network add --network 198.51.100.0/24 --gateway 203.0.113.254 --mtu 1400 \
         --add-reserved-ips 198.51.100.1 --network6 2001:db8::/64 --gateway6 2001:db8::1 \
         --name-servers 198.51.100.53 --search-domains lab.example net2",
    );
    lab.run("gantry network connect -N mode=bridged,link=xen-br0 net2");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_is_the_same_machine_in_another_network_and_its_clone_is_not() {
    let lab = cluster();
    add_dual_stack_network(&lab);
    lab.run(&format!(
        "{ADD} --image $PWD/debian-12.qcow2 --ssh-key key.pub -H kvm:machine_version=q35 web1"
    ));
    let host_key = wait_for_cloud_init(&lab, "debian@192.0.2.2").run(READ_HOST_KEY);

    lab.run("gantry instance modify --no-hotplug --net 0:modify,network=net2,ip=pool web1")
        .assert_matches("gnt-instance reboot web1");
    lab.run("gantry instance shutdown web1; gantry instance startup web1");
    let web1 = wait_for_cloud_init(&lab, "-b 203.0.113.1 debian@198.51.100.2");
    web1.run(READ_HOST_KEY).assert_is(host_key.text());
    web1.run("cat /sys/class/net/ens28/mtu").assert_is("1400");
    web1.run("ip route").assert_matches("^default via 203.0.113.254 dev ens28");
    let interfaces = web1.run(READ_INTERFACES);
    interfaces.assert_matches("dns-nameservers 198.51.100.53");
    interfaces.assert_matches("dns-search lab.example");
    ssh(&lab, "-b 2001:db8:f::1 debian@2001:db8::2").run("touch original; sync");

    lab.run("gantry instance clone web1 web2");
    lab.run("gantry instance shutdown --timeout 0 web1; gantry instance startup web2");
    let web2 = wait_for_cloud_init(&lab, "debian@198.51.100.3");
    assert_ne!(web2.run(READ_HOST_KEY).text(), host_key.text());
    ssh(&lab, "debian@2001:db8::3").run("hostname; ls").assert_is("web2\noriginal");
}
