//! Runs the commands of the README exactly as they are written there.

use gantry_lab::{Container, Network, Shell, repository};
use tempfile::TempDir;

/// The packages that an ordinary Debian server already has when the README starts.
const SERVER_PACKAGES: &str = "systemd-sysv dbus ifupdown iproute2 procps openssh-client";

const SITE: &str = "cloud.debian.org";

/// Returns the indented code blocks of the README section that starts with `heading`.
fn read_code_blocks<const N: usize>(heading: &str) -> [String; N] {
    let readme = std::fs::read_to_string(repository().join("README.md")).expect("can be read");
    let section =
        readme.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
    let blocks = section.split("\n\n").filter_map(|paragraph| paragraph.strip_prefix("    "));
    let blocks: Vec<String> = blocks.map(|block| block.replace("\n    ", "\n")).collect();
    blocks.try_into().expect("this scenario knows every block of the section")
}

/// The lab has no internet, so its router serves an image of our own under the name of Debian's
/// site. Returns the directory with the site's `certificate`.
fn serve_cloud_image(network: &Network) -> TempDir {
    let image = Shell::host().run("tests/lab/cloud-image trixie");
    let site = tempfile::tempdir().expect("a directory");
    network.run(&format!(
        "cd {root}
         openssl req -x509 -noenc -keyout key -out certificate -subj /CN={SITE} \
           -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{SITE}
         setsid -f {repository}/tests/lab/https-server certificate key
         mkdir -p images/cloud/trixie/latest
         cd images/cloud/trixie/latest
         ln -s {image} debian-13-generic-amd64.qcow2
         sha512sum *.qcow2 >SHA512SUMS",
        root = site.path().display(),
        repository = repository().display(),
        image = image.text(),
    ));
    network.wait_for("ss -ltn", ":443 ");
    site
}

fn boot_server(network: &Network, image: &str, site: &TempDir, number: u8) -> Container {
    let server = network.boot(image, &format!("node{number}.example"));
    let interface =
        format!("iface eth0 inet static\naddress 192.0.2.{number}/24\ngateway 192.0.2.254");
    server.write("/etc/network/interfaces", &interface);
    server.run("ifup eth0");
    let certificate = site.path().join("certificate").display().to_string();
    server.copy_in(&certificate, "/etc/ssl/certs/ca-certificates.crt");
    server.write("/etc/hosts", &format!("127.0.0.1 localhost\n192.0.2.254 {SITE}"));
    // A person would answer ssh's question about the host key.
    server.write("/etc/ssh/ssh_config.d/lab.conf", "StrictHostKeyChecking accept-new");
    let program = std::env::var("GANTRY_LAB_PROGRAM").expect("`cargo xtask lab` sets it");
    server.copy_in(&program, "/root/target/release/gantry");
    server
}

/// The program is built and the packages are installed beforehand; all other commands really run.
#[test]
#[ignore = "needs the lab, and systemd-container"]
fn the_first_cluster_ends_in_an_ssh_login() {
    let [build, install, nic_down, interfaces, bridge, init, add_node, join, add_guest, log_in] =
        read_code_blocks("Your first cluster");
    assert_eq!(build, "cargo build --release");
    let (_, packages) = install.split_once("apt install ").expect("it names the packages");
    let image = Shell::host().run(&format!("tests/lab/debian {SERVER_PACKAGES} {packages}"));
    let network = Network::create();
    let site = serve_cloud_image(&network);
    let [node1, node2] = [1, 2].map(|number| {
        let server = boot_server(&network, image.text(), &site, number);
        server.run(&install);
        server.run(&nic_down);
        let own_interfaces = interfaces.replace("192.0.2.1/", &format!("192.0.2.{number}/"));
        server.write("/etc/network/interfaces", &own_interfaces);
        server.run(&bridge);
        server
    });

    let start_hint = "Start its daemon with: systemctl enable --now gantry";
    node1.run(&init).assert_matches(start_hint);
    let added = node1.run(&add_node);
    node2.run(&join.replace("TOKEN", added.join_token())).assert_matches(start_hint);
    node1.run(&add_guest).assert_matches("^web1.example .* running +1.0G");

    node1.wait_for(&format!("{log_in} hostname"), "^web1");
    let in_guest = |command: &str| node1.run(&format!("{log_in} '{command}'"));
    in_guest("cat /sys/class/misc/hw_random/rng_current").assert_is("virtio_rng.0");
    in_guest("cat /sys/bus/pci/devices/*/boot_vga").assert_is("1");
    in_guest("cat /proc/meminfo").assert_matches("^MemTotal: +(9|10)[0-9]{5} kB");
    node1.run("gnt-cluster verify");
}

/// Builds the last commit from scratch and tests it. The crates come from the host's cache.
#[test]
#[ignore = "needs the lab"]
fn the_two_commands_need_only_rust_and_a_c_compiler() {
    let [demo, test] = read_code_blocks("Two commands");
    let host = Shell::host();
    let image = host.run("tests/lab/debian gcc libc6-dev");
    let directory = TempDir::with_prefix_in("gantry-lab-", "/var/tmp").expect("a directory");
    let root = directory.path().display().to_string();
    host.run(&format!(
        "cp -a {image}/. {root}
         cp -a $(rustc --print sysroot)/{{bin,lib}} {root}/usr/local
         echo 127.0.0.1 localhost >{root}/etc/hosts
         useradd --root {root} --create-home user
         git clone --quiet . {root}/home/user/gantry
         cargo fetch --locked
         mkdir {root}/home/user/.cargo
         cp -a ${{CARGO_HOME:-~/.cargo}}/registry {root}/home/user/.cargo
         chroot {root} chown -R user: /home/user",
        image = image.text(),
    ));
    let user = Shell::new("user", &["tests/lab/as-user", &root]);

    user.assert_fails("command -v qemu-img python3 ip git", "");
    user.run(&demo).assert_matches("^== Done");
    let tested = user.run(&test);
    tested.assert_matches("ignored, needs QEMU");
    // The demo has already compiled the dependencies.
    tested.assert_lacks("Compiling openraft");
}
