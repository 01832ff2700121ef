//! Benchmarks a first backup and its restore against restic and borg, and incremental backups.
//!
//! The first backup is of a stopped guest, so that all three tools read the same cached file and
//! write to the same disk. The file contains this machine's `/usr`. The incremental backup is of a
//! running guest, after QEMU has written evenly spread 4 KiB blocks, which is the worst case.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use serde_json::Value;

use crate::changing_guest::ChangingGuest;
use crate::child::{children_cpu_us, command, cpu_us};
use crate::daemon_fixture::block_on;
use crate::guests::GuestCluster;
use crate::harness::{Budget, Figure, Options, time_us};
use crate::voters_fixture::VoterCluster;

const FIRST_MIB: u64 = 1024;
/// The size of the disks whose guests stop or move before their backup.
const MOVED_MIB: u64 = 1024;

/// The speed of work on [`FIRST_MIB`], counting the daemon and the programs that it waits for.
struct Speed {
    mib_per_cpu_second: f64,
    mib_per_second: f64,
    /// How many cores were busy on average.
    n_cores: f64,
}

fn measure_speed(
    fixture: &GuestCluster,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Speed> {
    let before_us = fixture.0.cpu_us()? + children_cpu_us()?;
    let (wall_us, result) = time_us(work);
    result?;
    let cpu_us = fixture.0.cpu_us()? + children_cpu_us()? - before_us;
    Ok(Speed {
        mib_per_cpu_second: FIRST_MIB as f64 * 1e6 / cpu_us,
        mib_per_second: FIRST_MIB as f64 * 1e6 / wall_us,
        n_cores: cpu_us / wall_us,
    })
}

fn mib_per_cpu_second(
    fixture: &GuestCluster,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    Ok(measure_speed(fixture, work)?.mib_per_cpu_second)
}

/// Restores the first backup with Gantry and with borg, and copies `disk` with `dd`. All flush what
/// they have written.
fn measure_restores(fixture: &GuestCluster, dir: &Path, disk: &Path) -> anyhow::Result<[Speed; 3]> {
    let restore = "backup restore -t file --no-start --ignore-ipolicy --from web copy";
    let ours = measure_speed(fixture, || fixture.run(restore).map(drop))?;
    fixture.run("instance remove -f copy")?;
    let borg = measure_speed(fixture, || {
        run_tool(dir, "borg", "extract borg::first")?;
        run_tool(dir, "sync", "--file-system .")
    })?;
    let copy = format!("if={} of=copy bs=1M oflag=direct conv=fsync", disk.display());
    Ok([ours, borg, measure_speed(fixture, || run_tool(dir, "dd", &copy))?])
}

fn restore_figures(passes: &[[Speed; 3]]) -> [Figure; 3] {
    let figure = |label, unit, (peer, side): (_, usize), value: fn(&Speed) -> f64| {
        let [ours, theirs]: [Vec<f64>; 2] =
            [0, side].map(|side| passes.iter().map(|pass| value(&pass[side])).collect());
        Figure::from_passes(label, unit, &ours, (peer, &theirs))
    };
    [
        figure("restore", "MiB per CPU s", ("borg", 1), |speed| speed.mib_per_cpu_second)
            .with_budget(Budget::RatioMin(1.5)),
        figure("restore, in use", "cores", ("borg", 1), |speed| speed.n_cores)
            .with_budget(Budget::Min(1.5)),
        figure("restore, beside the speed of the disk", "MiB/s", ("dd", 2), |speed| {
            speed.mib_per_second
        }),
    ]
}

fn run_tool(dir: &Path, program: &str, line: &str) -> anyhow::Result<()> {
    let mut peer = command(&Path::new("/usr/bin").join(program));
    peer.args(line.split(' ')).current_dir(dir).env("HOME", dir);
    let output = peer.env("RESTIC_PASSWORD", "bench").env("BORG_PASSPHRASE", "bench").output();
    let output = output.context("install the Debian packages restic and borgbackup")?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Does only what the repository format requires for each MiB of `disk`: read, hash, compress,
/// encrypt and write it. Returns MiB per CPU second.
fn measure_bare_backup(disk: &Path, dir: &Path) -> anyhow::Result<f64> {
    let key = UnboundKey::new(&AES_256_GCM, &[0; 32]).ok().context("create a key")?;
    let key = LessSafeKey::new(key);
    let mut input = File::open(disk)?;
    let mut output = File::create(dir.join("bare"))?;
    let mut content = vec![0; 1 << 20];
    let mut object = vec![0; lz4_flex::block::get_maximum_output_size(content.len())];
    let before_us = cpu_us(std::process::id())?;
    for _ in 0..FIRST_MIB {
        input.read_exact(&mut content)?;
        std::hint::black_box(blake3::hash(&content));
        let n_bytes = lz4_flex::block::compress_into(&content, &mut object).ok();
        let sealed = &mut object[..n_bytes.context("compress")?];
        // Nobody reads the result, so the nonce may repeat.
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::empty(), sealed);
        ensure!(tag.is_ok(), "the encryption failed");
        output.write_all(sealed)?;
    }
    output.sync_all()?;
    Ok(FIRST_MIB as f64 * 1e6 / (cpu_us(std::process::id())? - before_us))
}

fn add_repository(fixture: &GuestCluster, dir: &Path) -> anyhow::Result<String> {
    fixture.run(&format!("repository add --key-file {0}/key main {0}/gantry", dir.display()))
}

fn measure_first_backup(fixture: &GuestCluster, n_passes: usize) -> anyhow::Result<Vec<Figure>> {
    let disk = fixture.add_instance("web", "-t file -s 1G")?.context("no disk")?;
    let mut tar = command(Path::new("/bin/tar"));
    tar.args(["-c", "--sort=name", "-C", "/", "usr"]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut tar = tar.spawn()?;
    let mut file = File::options().write(true).open(&disk)?;
    let mut content = tar.stdout.take().context("no pipe")?.take(FIRST_MIB << 20);
    ensure!(std::io::copy(&mut content, &mut file)? == FIRST_MIB << 20, "/usr is too small");
    drop(content);
    tar.wait().and(file.sync_all())?;
    let mut ours = Vec::new();
    let mut restic = Vec::new();
    let mut borg = Vec::new();
    let mut bounds = Vec::new();
    let mut restores = Vec::new();
    for _ in 0..n_passes {
        let temp_dir = tempfile::tempdir_in(fixture.0.dir())?;
        let dir = temp_dir.path();
        bounds.push(measure_bare_backup(&disk, dir)?);
        let path = disk.display();
        add_repository(fixture, dir)?;
        run_tool(dir, "restic", "-r restic init")?;
        run_tool(dir, "borg", "init -e repokey borg")?;
        ours.push(mib_per_cpu_second(fixture, || fixture.run("backup create web").map(drop))?);
        restic.push(mib_per_cpu_second(fixture, || {
            run_tool(dir, "restic", &format!("-r restic backup {path}"))
        })?);
        borg.push(mib_per_cpu_second(fixture, || {
            run_tool(dir, "borg", &format!("create borg::first {path}"))
        })?);
        restores.push(measure_restores(fixture, dir, &disk)?);
        fixture.run("repository remove -f main")?;
    }
    fixture.run("instance remove -f web")?;
    let figure = |peer| Figure::from_passes("first backup", "MiB per CPU s", &ours, peer);
    let peers = [("restic", &restic[..]), ("borg", &borg[..])];
    let mut figures = peers.map(|peer| figure(peer).with_budget(Budget::RatioMin(1.5))).to_vec();
    let label = "lower bound: LZ4, BLAKE3 and AES in one loop";
    figures.push(Figure::from_passes(label, "MiB per CPU s", &bounds, ("borg", &borg)));
    figures.extend(restore_figures(&restores));
    Ok(figures)
}

/// The running guest `web`, with a full disk and a backup of it.
struct BackedUpGuest<'a> {
    fixture: &'a GuestCluster,
    guest: ChangingGuest,
}

impl<'a> BackedUpGuest<'a> {
    fn start(fixture: &'a GuestCluster, template: &str, mib: u64) -> anyhow::Result<Self> {
        let guest = ChangingGuest::start(fixture, template, mib)?;
        add_repository(fixture, guest.dir())?;
        fixture.run("backup create web")?;
        Ok(Self { fixture, guest })
    }

    async fn change(&mut self) -> anyhow::Result<()> {
        self.guest.change().await
    }

    /// Returns `field` of the latest backup, in percent of the disk.
    fn read_figure(&self, field: &str, label: String) -> anyhow::Result<Figure> {
        let rows = self.fixture.run(&format!("backup catalog --json -o {field}"))?;
        let rows: Value = serde_json::from_str(&rows)?;
        let percent = rows[0][field].as_f64().context("no size")? * 100.0 / self.guest.mib as f64;
        ensure!(percent > 0.5, "the changes are missing");
        Ok(Figure::without_peer(label, "%", percent).with_budget(Budget::Max(3.0)))
    }

    fn remove(self) -> anyhow::Result<()> {
        self.fixture.run("instance remove -f --shutdown-timeout 0 web")?;
        self.fixture.run("repository remove -f main").map(drop)
    }
}

async fn measure_incremental_backup(
    fixture: &GuestCluster,
    mib: u64,
) -> anyhow::Result<Vec<Figure>> {
    let mut guest = BackedUpGuest::start(fixture, "file", mib)?;
    guest.change().await?;
    fixture.run("backup create web")?;
    let figure =
        |field| guest.read_figure(field, format!("{field} after 1 % of {mib} MiB has changed"));
    let figures = ["read", "sent"].into_iter().map(figure).collect();
    guest.remove()?;
    figures
}

async fn measure_after_moves(fixture: &GuestCluster, mib: u64) -> anyhow::Result<Vec<Figure>> {
    let target = format!("-f -n {}", fixture.0.name(1));
    let mut figures = Vec::new();
    for (event, template, command) in [
        ("a stop", "file", "shutdown --timeout 0".to_owned()),
        ("a migration", "sharedfile", format!("migrate {target}")),
        ("a move", "file", format!("move --shutdown-timeout 0 {target}")),
        ("a live move", "file", format!("move --live {target}")),
    ] {
        let mut guest = BackedUpGuest::start(fixture, template, mib)?;
        guest.change().await?;
        fixture.run(&format!("instance {command} web"))?;
        fixture.run("backup create web")?;
        let label = format!("read after 1 % of {mib} MiB has changed, and {event}");
        figures.push(guest.read_figure("read", label)?);
        guest.remove()?;
    }
    Ok(figures)
}

/// Needs 41 GiB of free space, or 6 GiB with `--quick`.
pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let mut fixture = GuestCluster(VoterCluster::start(1).await?);
        let mut figures = measure_first_backup(&fixture, options.passes(3))?;
        let [large_mib, moved_mib] = if options.quick { [512; 2] } else { [20 << 10, MOVED_MIB] };
        figures.extend(measure_incremental_backup(&fixture, large_mib).await?);
        fixture.0.add_member().await?;
        figures.extend(measure_after_moves(&fixture, moved_mib).await?);
        Ok(figures)
    })
}
