//! Runs the commands of the README and of the LAN tutorial exactly as they are written there.

use gantry_lab::{Container, Network, Output, Shell, repository};
use tempfile::TempDir;

/// The packages that an ordinary Debian server already has when the README starts.
const SERVER_PACKAGES: &str = "systemd-sysv dbus ifupdown iproute2 procps openssh-client sudo";

/// Of the packages that Gantry's recommends, those that the README's commands need.
const RECOMMENDED_PACKAGES: &str =
    "qemu-system-x86 qemu-utils ca-certificates nftables dnsmasq-base";

const SITE: &str = "cloud.debian.org";

/// Returns the indented code blocks of the section that starts with `heading`.
fn read_code_blocks<const N: usize>(page: &str, heading: &str) -> [String; N] {
    let text = std::fs::read_to_string(repository().join(page)).expect("can be read");
    let section = text.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
    let blocks = section.split("\n\n").filter_map(|paragraph| paragraph.strip_prefix("    "));
    let blocks: Vec<String> = blocks.map(|block| block.replace("\n    ", "\n")).collect();
    blocks.try_into().expect("this scenario knows every block of the section")
}

/// Undoes the lab's choice of Ganeti's dialect, for commands that a reader of the manual types.
fn as_typed(commands: &str) -> String {
    format!("unset GANTRY_DIALECT; {commands}")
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
    // As Debian's installer writes them.
    let own_names = format!("127.0.0.1 localhost\n127.0.1.1 node{number}.example node{number}");
    server.write("/etc/hosts", &format!("{own_names}\n192.0.2.254 {SITE}"));
    let program = std::env::var("GANTRY_LAB_PROGRAM").expect("`cargo xtask lab` sets it");
    server.copy_in(&program, "/root/target/release/gantry");
    server
}

/// The blocks of the README's section about the first guest.
struct FirstGuest {
    install: String,
    launch: String,
    log_in: String,
    teardown: String,
}

impl FirstGuest {
    fn read() -> Self {
        let [install, guest, teardown] = read_code_blocks("README.md", "Your first guest");
        let (launch, log_in) = guest.split_once('\n').expect("two commands");
        Self { install, launch: as_typed(launch), log_in: log_in.to_owned(), teardown }
    }

    /// Boots a server and installs Gantry. The package is built beforehand, and those that it
    /// recommends for this are installed.
    fn set_up(&self, network: &Network, site: &TempDir, number: u8) -> Container {
        let host = Shell::host();
        let image = host.run(&format!("tests/lab/debian {SERVER_PACKAGES} {RECOMMENDED_PACKAGES}"));
        let server = boot_server(network, image.text(), site, number);
        if number == 1 {
            network.build_packages();
        }
        server.run("cp /srv/shared/gantry_*.deb .");
        let recommended = server.run("dpkg-deb --field gantry_*.deb Recommends");
        RECOMMENDED_PACKAGES.split(' ').for_each(|package| recommended.assert_matches(package));
        server.run(&self.install);
        server
    }

    /// Types a command into the shell that the README's line opens.
    fn type_in(&self, shell: &Shell, command: &str) -> Output {
        shell.run(&format!("echo '{command}' | {} 2>&1", self.log_in))
    }

    /// Answers the question of `teardown` on a terminal.
    fn tear_down(&self, shell: &Shell) -> Output {
        shell.run(&format!("echo y | script -qec '{}' /dev/null", self.teardown))
    }
}

#[test]
#[ignore = "needs the lab, and systemd-container"]
fn a_user_launches_a_guest_logs_in_and_removes_everything() {
    let readme = FirstGuest::read();
    let network = Network::create();
    let site = serve_cloud_image(&network);
    let server = readme.set_up(&network, &site, 1);
    server.run("useradd --create-home --shell /bin/bash user");
    let user = server.nest("user", "runuser --login user -c");
    let list_files = "find /home /tmp /var /run -user user -type f,s | sort";
    let files_before = server.run(list_files);

    user.run(&readme.launch).assert_matches("^This machine has no cluster");
    let session = readme.type_in(&user, "hostname; sudo whoami");
    session.assert_matches("^web1\nroot$");
    session.assert_lacks("Permanently added");
    user.run(&format!("{} 'exit 7' || echo $?", readme.log_in)).assert_is("7");
    user.run(
        "cd $(mktemp -d); head -c 3M /dev/urandom >sent; gantry ssh --config >config
         scp -F config sent web1.gantry:; scp -F config web1.gantry:sent got
         cmp sent got; rm -r $PWD",
    );
    server.run("ss -Hltn").assert_is("");
    server.assert_fails("test -e /var/lib/gantry", "");

    // As after a reboot.
    readme.type_in(&user, "sync sent");
    server.run("pkill -9 --uid user");
    server.wait_for("pgrep --count --uid user || true", "^0$");
    readme.type_in(&user, "ls").assert_matches("^sent$");
    user.run(&readme.launch).assert_lacks("Downloading");

    readme.tear_down(&user).assert_matches("^Removed the cluster");
    server.run(list_files).assert_is(files_before.text());
    server.wait_for("pgrep --count --uid user || true", "^0$");
}

#[test]
#[ignore = "needs the lab, and systemd-container"]
fn root_launches_a_guest_and_removes_everything() {
    let readme = FirstGuest::read();
    let network = Network::create();
    let site = serve_cloud_image(&network);
    let server = readme.set_up(&network, &site, 1);
    let describe = "ls /sys/class/net /var/lib /srv; ip route; nft list ruleset; ss -Hltu
        cat /proc/sys/net/ipv?/conf/*/forwarding; systemctl is-enabled gantry || true";
    let before = server.run(describe);

    server.run(&readme.launch);
    let banner = "timeout 20 bash -c \"echo >/dev/tcp/192.0.2.254/443\" && echo connected";
    readme.type_in(&server, banner).assert_matches("^connected$");

    readme.tear_down(&server).assert_matches("^Removed the cluster");
    server.run(describe).assert_is(before.text());
}

/// Prints numbers until the file `stop` exists.
const NUMBERS: &str = "n=0; until [ -e stop ]; do seq $n $((n + 499)); n=$((n + 500)); \
                       sleep 0.2; done";

#[test]
#[ignore = "needs the lab, and systemd-container"]
fn a_launched_cluster_grows_and_a_guest_moves_with_its_connections() {
    let readme = FirstGuest::read();
    let [add_node, join, grow] = read_code_blocks("README.md", "A second machine");
    let (launch_second, move_first) = grow.split_once('\n').expect("two commands");
    let network = Network::create();
    let site = serve_cloud_image(&network);
    let [node1, node2] = [1, 2].map(|number| readme.set_up(&network, &site, number));
    node1.run(&readme.launch);
    let added = node1.run(&as_typed(&add_node));
    node2.run(&join.replace("TOKEN", added.join_token()));
    node1.run(launch_second);

    // Both streams come from web1: one through the open session, one to db1, found by its name.
    let receive = "import shutil, socket; peer = socket.create_server(('', 7000)).accept()[0]; \
                   shutil.copyfileobj(peer.makefile('rb', 0), open('got', 'wb', 0))";
    node1.run(&format!("echo \"{receive}\" | gantry ssh db1 'cat >receive.py'"));
    node1.run("gantry ssh db1 'setsid -f python3 receive.py >/dev/null 2>&1'");
    node1.wait_for("gantry ssh db1 ss -ltn", ":7000 ");
    node1.write("send", &format!("exec 3>/dev/tcp/db1/7000; ({NUMBERS}) | tee sent >(cat >&3)"));
    let log_in = &readme.log_in;
    node1.run(&format!("({log_in} bash <send >got; echo $? >status) >session.log 2>&1 &"));
    let assert_both_grow = || {
        let grows = "n=$(cat got | wc -l); until (($(cat got | wc -l) > n)); do sleep 0.2; done";
        node1.run(&format!("timeout 120 bash -c '{grows}'"));
        node1.run(&format!("timeout 120 gantry ssh db1 '{grows}'"));
    };
    assert_both_grow();

    node1.run(&as_typed(move_first));
    node1.run("gantry instance list --no-headers -o pnode web1").assert_is("node2.example");
    assert_both_grow();
    node1.run("gantry ssh web1 touch stop");
    node1.wait_for("cat status", "^0$");
    let sent = node1.run("gantry ssh web1 'sha256sum <sent'");
    node1.run("sha256sum <got").assert_is(sent.text());
    node1.wait_for("gantry ssh db1 'sha256sum <got'", sent.text());

    // The second node has no key of the user's, so it gets as far as the guest's refusal.
    let refused = node2.run("! gantry ssh -o BatchMode=yes db1 true");
    refused.assert_matches("debian@db1.gantry: Permission denied");
    node1.run("gantry cluster verify");
}

/// The program is built and the packages are installed beforehand; all other commands really run.
#[test]
#[ignore = "needs the lab, and systemd-container"]
fn the_cluster_on_a_lan_ends_in_an_ssh_login() {
    let [build, install, nic_down, interfaces, bridge, init, add_node, join, add_guest, log_in] =
        read_code_blocks("docs/lan.md", "From two empty machines");
    assert_eq!(build, "cargo build --release");
    let (_, packages) = install.split_once("apt install ").expect("it names the packages");
    let image = Shell::host().run(&format!("tests/lab/debian {SERVER_PACKAGES} {packages}"));
    let network = Network::create();
    let site = serve_cloud_image(&network);
    let [node1, node2] = [1, 2].map(|number| {
        let server = boot_server(&network, image.text(), &site, number);
        // A person would answer ssh's question about the host key.
        server.write("/etc/ssh/ssh_config.d/lab.conf", "StrictHostKeyChecking accept-new");
        server.run(&install);
        server.run(&nic_down);
        let own_interfaces = interfaces.replace("192.0.2.1/", &format!("192.0.2.{number}/"));
        server.write("/etc/network/interfaces", &own_interfaces);
        server.run(&bridge);
        server
    });

    let start_hint = "Start its daemon with: systemctl enable --now gantry";
    node1.run(&as_typed(&init)).assert_matches(start_hint);
    let added = node1.run(&as_typed(&add_node));
    node2.run(&join.replace("TOKEN", added.join_token())).assert_matches(start_hint);
    node1.run(&as_typed(&add_guest)).assert_matches("^web1.example +running .* 1 GiB");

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
    let [demo, test] = read_code_blocks("README.md", "Two commands");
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
