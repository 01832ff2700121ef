//! A running guest with a full disk, for benchmarks of what follows its changes.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::UnixListener;

use crate::guests::{GuestCluster, IMAGE, Monitor};

/// The instance `web`, on the first node.
pub(crate) struct ChangingGuest {
    /// Every QEMU of the guest connects an extra monitor to this.
    listener: UnixListener,
    rng: fastrand::Rng,
    pub(crate) mib: u64,
    dir: TempDir,
}

impl ChangingGuest {
    pub(crate) fn start(fixture: &GuestCluster, template: &str, mib: u64) -> anyhow::Result<Self> {
        let disk = fixture.add_instance("web", &format!("-t {template} -s {mib}M"))?;
        let mut file = File::options().write(true).open(disk.context("no disk")?)?;
        let mut block_data = vec![0; 1 << 20];
        let mut rng = fastrand::Rng::with_seed(1);
        for number in 0..mib {
            rng.fill(&mut block_data);
            if number == 0 {
                block_data[..IMAGE.len()].copy_from_slice(IMAGE);
            }
            file.write_all(&block_data)?;
        }
        let dir = tempfile::tempdir_in(fixture.0.dir())?;
        let path = dir.path().join("monitor");
        let listener = UnixListener::bind(&path)?;
        let extra = format!("kvm_extra=-qmp unix:{}", path.display());
        fixture.0.run_gantry(0, &["instance", "modify", "-H", &extra, "web"])?;
        fixture.run("instance startup web")?;
        Ok(Self { listener, rng, mib, dir })
    }

    /// A directory that lasts as long as the guest.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Changes 1 % of the disk, in evenly spread blocks of 4 KiB. Each QEMU can do that once.
    pub(crate) async fn change(&mut self) -> anyhow::Result<()> {
        let mut monitor = Monitor::accept(&self.listener).await?;
        let devices = monitor.execute("query-block", json!({})).await?;
        let device = devices[0]["qdev"].as_str().context("no device")?;
        for block in (99..self.mib * 256).step_by(100) {
            let pattern = self.rng.u8(1..);
            let line = format!("qemu-io -d {device} \"write -q -P {pattern} {} 4k\"", block * 4096);
            let arguments = json!({ "command-line": line });
            ensure!(monitor.execute("human-monitor-command", arguments).await? == "", "no write");
        }
        Ok(())
    }
}
