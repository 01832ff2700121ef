//! Measures the time from `gantry launch` with a stored image to the first login, against plain
//! QEMU with the same image.
//!
//! Both guests have one emulated CPU, 1 GiB, a disk of 10 GiB and user-mode networking. The peer
//! has a script's advantages: an overlay instead of a copy, and a seed that is made beforehand.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::ensure;
use tokio::time::Instant;

use crate::child::{command, read_stdout};
use crate::daemon_fixture::{block_on, create_bench_dir, gantry_binary};
use crate::guests::{PlainQemu, QEMU};
use crate::harness::{Budget, Figure, Options};

const IMAGE_VARIABLE: &str = "GANTRY_BENCH_CLOUD_IMAGE";
const QEMU_IMG: &str = "/usr/bin/qemu-img";
const SSH: &str = "/usr/bin/ssh";
const GENISOIMAGE: &str = "/usr/bin/genisoimage";

/// It expires only if something has failed.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The pause between the peer's attempts to log in.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A home directory with a cluster from `launch`, which is removed on drop.
struct Home {
    dir: PathBuf,
    gantry: PathBuf,
}

impl Home {
    /// In a user namespace Gantry is not root, and so leaves the machine's network alone.
    fn run_gantry(&self, args: &[&str]) -> anyhow::Result<String> {
        let mut gantry = command(Path::new("/usr/bin/unshare"));
        gantry.args(["--map-user=nobody", "--map-group=nogroup"]).arg(&self.gantry).args(args);
        gantry.env("HOME", &self.dir).env("GANTRY_STATE_DIR", self.dir.join("state"));
        read_stdout(gantry.env_remove("XDG_DATA_HOME"))
    }

    fn time_launch(&self, image: &str) -> anyhow::Result<f64> {
        let started_at = Instant::now();
        self.run_gantry(&["launch", image, "web"])?;
        let seconds = started_at.elapsed().as_secs_f64();
        self.run_gantry(&["instance", "remove", "-f", "--shutdown-timeout", "0", "web"])?;
        Ok(seconds)
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _best_effort = self.run_gantry(&["teardown", "--force"]);
    }
}

fn tool(program: &str, dir: &Path, line: &str) -> Command {
    let mut tool = command(Path::new(program));
    tool.args(line.split(' ')).current_dir(dir).stdin(Stdio::null());
    tool
}

fn write_seed(dir: &Path) -> anyhow::Result<()> {
    let key = std::fs::read_to_string(dir.join("key.pub"))?;
    std::fs::write(dir.join("meta-data"), "instance-id: web\nlocal-hostname: web\n")?;
    let user = format!("user: {{name: gantry}}\nssh_authorized_keys: ['{}']", key.trim());
    std::fs::write(dir.join("user-data"), format!("#cloud-config\n{user}\n"))?;
    let line = "-quiet -output seed.iso -volid cidata -joliet -rock user-data meta-data";
    read_stdout(&mut tool(GENISOIMAGE, dir, line)).map(drop)
}

async fn time_plain_qemu(dir: &Path, image: &str) -> anyhow::Result<f64> {
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let machine = format!(
        "-accel tcg -cpu qemu64 -m 1G -display none -serial null \
         -device virtio-rng-pci -drive file=disk.qcow2,if=virtio \
         -drive file=seed.iso,if=virtio,format=raw,readonly=on \
         -nic user,model=virtio-net-pci,hostfwd=tcp:127.0.0.1:{port}-:22"
    );
    let login = format!(
        "-F none -i key -p {port} -oBatchMode=yes -oConnectTimeout=5 -oStrictHostKeyChecking=no \
         -oUserKnownHostsFile=/dev/null gantry@127.0.0.1 true"
    );
    let started_at = Instant::now();
    let overlay = "create -q -f qcow2 -F qcow2 -b";
    read_stdout(tool(QEMU_IMG, dir, overlay).args([image, "disk.qcow2", "10G"]))?;
    let _qemu = PlainQemu(tool(QEMU, dir, &machine).stderr(Stdio::null()).spawn()?);
    while !tool(SSH, dir, &login).stderr(Stdio::null()).status()?.success() {
        ensure!(started_at.elapsed() < TIMEOUT, "the plain guest allowed no login");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(started_at.elapsed().as_secs_f64())
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let Some(image) = std::env::var_os(IMAGE_VARIABLE) else {
        return Ok(vec![Figure::skipped(format!("{IMAGE_VARIABLE} names no qcow2 image"))]);
    };
    if ![QEMU, QEMU_IMG, SSH, GENISOIMAGE].iter().all(|tool| Path::new(tool).exists()) {
        let reason = "it needs qemu-system-x86, qemu-utils, openssh-client and genisoimage";
        return Ok(vec![Figure::skipped(reason)]);
    }
    let image = std::fs::canonicalize(image)?.display().to_string();
    let dir = create_bench_dir()?;
    let home = Home { dir: dir.path().to_owned(), gantry: gantry_binary()? };
    read_stdout(tool("/usr/bin/ssh-keygen", &home.dir, "-q -t ed25519 -f key -N").arg(""))?;
    write_seed(&home.dir)?;
    // This one creates the cluster and stores the image.
    home.time_launch(&image)?;
    home.run_gantry(&["cluster", "modify", "-H", "kvm:kvm_flag=disabled,cpu_type=qemu64"])?;

    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..options.passes(3) {
        ours.push(home.time_launch(&image)?);
        theirs.push(block_on(time_plain_qemu(&home.dir, &image))?);
    }
    let figure = Figure::from_passes("from launch to the login", "s", &ours, ("QEMU", &theirs));
    Ok(vec![figure.with_budget(Budget::RatioMax(1.15))])
}
