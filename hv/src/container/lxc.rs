//! The LXC hypervisor.
//!
//! `lxc-start` runs in the foreground inside the sandbox, so its exit code shows how the container
//! ended.

use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{Cgroup, Command, Meter, SocketChild};
use gantry_model::config::GuestSpec;
use gantry_model::params::{HvParams, HypervisorKind, LxcParams};
use gantry_model::units::MiB;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::sync::OnceCell;

use super::sandbox;
use super::sandbox::{build_start_error, cgroup, cgroup_name, run_cgroup_io};
use super::veth::{self, Veths};
use crate::blocking::run_path_io;
use crate::console::ConsoleHub;
use crate::error::{HvError, invalid};
use crate::managed::{
    BASE_POLL_INTERVAL, ConsolePump, Driver, DriverFeatures, DriverState, Guest, ManagedConfig,
    SHELL, poll_until,
};
use crate::network::{find_program, parse_vlans, tag_uplinks};
use crate::socket_reader::read_chunk;

/// The oldest supported LXC version: the first in which the cgroups of a container and of its
/// monitor are configurable.
const VERSION_MIN: u32 = 4;

/// The seccomp policy. It keeps containers from loading modules and kernels, and from opening the
/// node's files by handle.
const SECCOMP_POLICY: &str = "/usr/share/lxc/config/common.seccomp";

/// The exit code of a container that has powered off: the kernel ends its init with SIGINT.
const POWER_OFF_EXIT_CODE: u8 = 128 + 2;

/// Ctrl-a, which `lxc-console` passes on only if it is doubled.
const ESCAPE: u8 = 1;

/// Delay before `lxc-console` is restarted.
const CONSOLE_RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) struct Lxc {
    config: ManagedConfig,
    version: OnceCell<String>,
    veths: Veths,
}

fn params(spec: &GuestSpec) -> Result<&LxcParams, HvError> {
    match &spec.hvparams {
        HvParams::Lxc(params) => Ok(params),
        other => Err(invalid("hypervisor", other.kind(), "lxc")),
    }
}

/// Builds an LXC command for the guest. The container and its directory are named after the UUID.
fn lxc_command(name: &str, guest: &Guest) -> Command {
    let lxc_path = guest.dir.parent().unwrap_or(&guest.dir);
    Command::new(Path::new("/usr/bin").join(name))
        .arg("--lxcpath")
        .arg(lxc_path)
        .args(["--name", &guest.instance().to_string()])
}

fn render_config(guest: &Guest, params: &LxcParams) -> String {
    let spec = &guest.spec;
    let dir = guest.dir.display();
    let cgroup = cgroup_name(guest);
    let mut lines = vec![
        format!("lxc.uts.name = {}", spec.name),
        format!("lxc.rootfs.path = dir:{dir}/root"),
        format!("lxc.cgroup.dir.monitor = {cgroup}/monitor"),
        format!("lxc.cgroup.dir.container = {cgroup}/guest"),
        // The parent cgroup enforces the limit. This setting makes it visible in the container.
        format!("lxc.cgroup2.memory.max = {}", spec.memory.bytes()),
        format!("lxc.console.logfile = {dir}/console"),
        "lxc.console.size = 1MB".to_owned(),
        "lxc.pty.max = 255".to_owned(),
        format!("lxc.tty.max = {}", params.num_ttys),
        // Without CAP_SYS_ADMIN, the container's init cannot mount these itself.
        "lxc.mount.auto = proc:mixed sys:mixed cgroup:rw:force".to_owned(),
        "lxc.mount.entry = tmpfs run tmpfs mode=755,nosuid,nodev,optional 0 0".to_owned(),
        "lxc.mount.entry = tmpfs run/lock tmpfs nosuid,nodev,create=dir,optional 0 0".to_owned(),
        "lxc.mount.entry = tmpfs dev/shm tmpfs nosuid,nodev,create=dir 0 0".to_owned(),
        format!("lxc.seccomp.profile = {SECCOMP_POLICY}"),
        "lxc.cgroup2.devices.deny = a".to_owned(),
    ];
    let mut push_items = |key: &str, list| {
        lines.extend(LxcParams::split_list(list).map(|item| format!("{key} = {item}")));
    };
    push_items("lxc.cgroup2.devices.allow", &params.devices);
    push_items("lxc.cap.drop", &params.drop_capabilities);
    if !params.cpu_mask.is_empty() {
        lines.push(format!("lxc.cgroup2.cpuset.cpus = {}", params.cpu_mask));
    }
    // Without a network entry, the container would share the node's network.
    if spec.nics.is_empty() {
        lines.push("lxc.net.0.type = empty".to_owned());
    }
    for (index, nic) in spec.nics.iter().enumerate() {
        let link = nic.nicparams.link.as_deref().unwrap_or_default();
        let own_name = veth::veth_name(nic);
        let peer = own_name.as_deref().map_or(("link", link), |name| ("veth.pair", name));
        let mac = nic.mac.to_string();
        let values = [("type", "veth"), peer, ("hwaddr", &mac), ("flags", "up")];
        lines.extend(values.map(|(key, value)| format!("lxc.net.{index}.{key} = {value}")));
        lines.extend(nic.mtu.map(|mtu| format!("lxc.net.{index}.mtu = {mtu}")));
        // LXC itself gives the host end a high MAC address and the MTU of the bridge.
        let vlans = parse_vlans(nic).unwrap_or_default();
        if own_name.is_none() && !vlans.is_empty() {
            let untagged = vlans.untagged.map_or("none".to_owned(), |id| id.to_string());
            lines.push(format!("lxc.net.{index}.veth.vlan.id = {untagged}"));
            lines.extend(
                vlans.tagged.iter().map(|id| format!("lxc.net.{index}.veth.vlan.tagged.id = {id}")),
            );
        }
    }
    lines.extend(LxcParams::split_list(&params.extra_config).map(str::to_owned));
    lines.join("\n") + "\n"
}

impl Lxc {
    pub(super) fn new(config: ManagedConfig) -> Self {
        let veths = Veths::new(Arc::clone(&config.runner));
        Self { config, version: OnceCell::new(), veths }
    }

    async fn installed_version(&self) -> Result<String, HvError> {
        let command =
            Command::new(find_program(&*self.config.runner, &["/usr/bin/lxc-start"], "lxc")?)
                .arg("--version");
        let version = self.config.run("ask LXC for its version", command).await?.text();
        let version = version.trim();
        match version.split('.').next().and_then(|major| major.parse::<u32>().ok()) {
            Some(VERSION_MIN..) => Ok(format!("LXC {version}")),
            _ => Err(invalid("version of LXC", version, &format!("{VERSION_MIN} or later"))),
        }
    }

    async fn check(&self, spec: &GuestSpec) -> Result<(), HvError> {
        for (index, nic) in spec.nics.iter().enumerate() {
            let Some(mode) = nic.nicparams.mode else {
                return Err(invalid("mode", "", "bridged, routed or openvswitch"));
            };
            self.veths.nic_setup().check_link(index, nic, mode).await?;
            // LXC gives both ends this MTU, and the bridge would adopt a lower one.
            if veth::veth_name(nic).is_none() {
                crate::network::check_mtu(nic, true).await?;
            }
        }
        let available = Cgroup::controllers();
        let mut required = LxcParams::split_list(&params(spec)?.extra_cgroups);
        match required.find(|name| !available.iter().any(|controller| controller == name)) {
            Some(name) => {
                Err(invalid("extra_cgroups", name, &format!("among {}", available.join(", "))))
            }
            None => Ok(()),
        }
    }

    async fn start(&self, guest: &Guest) -> Result<(), HvError> {
        sandbox::launch(&self.config, guest, lxc_command("lxc-start", guest).arg("--foreground"))
            .await?;
        let seconds = params(&guest.spec)?.startup_timeout;
        let startup_timeout = Duration::from_secs(seconds.into());
        let poll = || async {
            let owned_guest = guest.clone();
            let status = run_path_io("read", guest.dir.clone(), move |_| {
                Ok(sandbox::exit_code(&owned_guest))
            });
            if status.await?.is_some() {
                return Ok(Some(false));
            }
            let state = lxc_command("lxc-info", guest).args(["--state", "--no-humanize"]);
            // `lxc-info` does not answer while a hook is running.
            let state = self.config.runner.run(state.timeout(startup_timeout)).await;
            Ok(state.is_ok_and(|state| state.text().contains("RUNNING")).then_some(true))
        };
        let reason = match poll_until(startup_timeout, poll).await? {
            Some(true) => return self.veths.connect(guest).await,
            Some(false) => {
                "the disk could not be mounted, or the container has ended at once".into()
            }
            None => format!("the container does not run after {seconds} s (startup_timeout)"),
        };
        Err(build_start_error(guest, &reason).await)
    }
}

/// Feeds the console hub. Output comes from LXC's log, which also covers the time when no daemon
/// was running. `lxc-console` carries the input and signals new output.
async fn pump_console(guest: Arc<Guest>, hub: Arc<ConsoleHub>) {
    let mut log = ConsoleLog { path: guest.dir.join("console"), offset: 0 };
    loop {
        let is_gone =
            run_cgroup_io("read", cgroup(&guest), |cgroup| Ok(!cgroup.path().exists())).await;
        log.forward_output(&hub).await;
        if is_gone.unwrap_or(true) {
            return;
        }
        if let Err(error) = run_lxc_console(&guest, &hub, &mut log).await {
            tracing::debug!(instance = %guest.spec.name, %error, "lxc-console has ended");
        }
        log.forward_output(&hub).await;
        tokio::time::sleep(CONSOLE_RETRY_DELAY).await;
    }
}

async fn run_lxc_console(
    guest: &Guest,
    hub: &ConsoleHub,
    log: &mut ConsoleLog,
) -> std::io::Result<()> {
    // Use a socket: on a terminal, `lxc-console` discards input that arrives during its setup.
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    let (mut output, mut input) = UnixStream::from_std(ours)?.into_split();
    let console = lxc_command("lxc-console", guest).args(["--tty", "0"]);
    let command = Command::new(SHELL).args(["-c", r#"exec "$0" "$@" 2>&1"#]);
    let command = command.arg(console.program()).args(console.arguments());
    let _ends_with_its_socket = SocketChild::start(&command, theirs.into(), Path::new("/dev/null"))
        .map_err(std::io::Error::other)?;
    let reading = async {
        let mut delay = BASE_POLL_INTERVAL;
        loop {
            // LXC writes its log after signalling output, so reread it with exponential backoff.
            delay = match tokio::time::timeout(delay, read_chunk(&mut output, |_| {})).await {
                Ok(Ok(true)) => BASE_POLL_INTERVAL / 10,
                Ok(ended) => return ended.map(drop),
                Err(_) => (delay * 2).min(CONSOLE_RETRY_DELAY * 10),
            };
            log.forward_output(hub).await;
        }
    };
    let writing = async {
        loop {
            let escape = |byte| std::iter::repeat_n(byte, if byte == ESCAPE { 2 } else { 1 });
            let bytes: Vec<u8> = hub.take_input().await.into_iter().flat_map(escape).collect();
            input.write_all(&bytes).await?;
        }
    };
    tokio::select! {
        biased;
        ended = reading => ended,
        ended = writing => ended,
    }
}

struct ConsoleLog {
    path: PathBuf,
    offset: u64,
}

impl ConsoleLog {
    async fn forward_output(&mut self, hub: &ConsoleHub) {
        let offset = self.offset;
        let read = run_path_io("read", self.path.clone(), move |path| {
            let mut file = std::fs::File::open(path)?;
            let mut bytes = Vec::new();
            // LXC truncates the log when it is full.
            let offset = if file.metadata()?.len() < offset { 0 } else { offset };
            file.seek(SeekFrom::Start(offset))?;
            Ok((offset + file.read_to_end(&mut bytes)? as u64, bytes))
        });
        if let Ok((offset, bytes)) = read.await {
            self.offset = offset;
            hub.push_output(&bytes);
        }
    }
}

impl Driver for Lxc {
    fn kind(&self) -> HypervisorKind {
        HypervisorKind::Lxc
    }

    fn features(&self) -> DriverFeatures<'_> {
        DriverFeatures { console: true, pause: false, migrator: None }
    }

    fn version(&self) -> BoxFuture<'_, Result<String, HvError>> {
        let probe = || async {
            let version = self.installed_version().await?;
            sandbox::check_node(&self.config).map(|()| version)
        };
        Box::pin(async move { self.version.get_or_try_init(probe).await.cloned() })
    }

    fn accelerator(&self) -> &'static str {
        "native"
    }

    fn occupied_bytes(&self, guest: &Guest) -> u64 {
        cgroup(guest).used_memory_bytes().unwrap_or_default()
    }

    fn meters<'a>(&'a self, guests: &'a [Arc<Guest>]) -> BoxFuture<'a, Vec<Option<Meter>>> {
        Box::pin(async { guests.iter().map(|guest| Some(Meter::Cgroup(cgroup(guest)))).collect() })
    }

    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        Box::pin(async { self.check(spec).await.map(|()| Vec::new()) })
    }

    fn create<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async {
            let params = params(&guest.spec)?;
            for nic in &guest.spec.nics {
                if nic.is_on_linux_bridge() {
                    tag_uplinks(nic).await?;
                }
            }
            let file = render_config(guest, params);
            run_path_io("write", guest.dir.join("config"), |path| std::fs::write(path, file))
                .await?;
            let controllers =
                LxcParams::split_list(&params.extra_cgroups).map(str::to_owned).collect();
            sandbox::create(guest, controllers).await
        })
    }

    fn run<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.start(guest))
    }

    fn observe<'a>(
        &'a self,
        guests: &'a [Arc<Guest>],
    ) -> BoxFuture<'a, Result<Vec<DriverState>, HvError>> {
        Box::pin(async move {
            for guest in guests {
                if let Err(error) = self.veths.connect(guest).await {
                    let instance = &guest.spec.name;
                    tracing::warn!(%instance, %error, "an interface could not be connected");
                }
            }
            let classify_exit = |status| match status {
                0 | POWER_OFF_EXIT_CODE => DriverState::PoweredOff,
                _ => DriverState::Crashed,
            };
            sandbox::observe(guests, classify_exit).await
        })
    }

    fn request_shutdown<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        let stop = lxc_command("lxc-stop", guest).args(["--nokill", "--nowait"]);
        Box::pin(async { self.config.run("ask a container to shut down", stop).await.map(drop) })
    }

    fn destroy<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async {
            sandbox::destroy(guest).await?;
            self.veths.remove(guest).await
        })
    }

    fn set_memory<'a>(&'a self, guest: &'a Guest, to: MiB) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(sandbox::set_memory(guest, to))
    }

    fn attach<'a>(
        &'a self,
        guest: &'a Arc<Guest>,
        hub: Arc<ConsoleHub>,
    ) -> BoxFuture<'a, Result<Option<ConsolePump>, HvError>> {
        Box::pin(async { Ok(Some(Box::pin(pump_console(Arc::clone(guest), hub)) as ConsolePump)) })
    }
}

/// Tests the driver against a recording of the real LXC; see `gantry_replay`. Cgroup operations are
/// not recorded, so only the lab tests cover them.
#[cfg(test)]
mod replay {
    use gantry_replay::Session;

    use super::*;
    use crate::managed::sample;

    #[tokio::test]
    async fn a_container_starts_and_shuts_down() {
        let session = Session::start("lxc", &["lxc"]).await;
        let lxc = Lxc::new(sample::config(&session));
        let params = LxcParams::default();
        let guests = [sample::guest(&session, params.clone().into())];
        let guest = &guests[0];
        let config = guest.dir.join("config");

        assert_eq!(lxc.installed_version().await.expect("is installed"), "LXC 5.0.2");
        if session.is_recording() {
            lxc.create(guest).await.expect("created");
        } else {
            std::fs::write(&config, render_config(guest, &params)).expect("written");
        }
        session.check_file(&config);
        lxc.run(guest).await.expect("runs");
        session.check_file(&guest.dir.join("enter"));
        if session.is_recording() {
            // An init ignores the signal until it has a handler, and this test sends only one.
            let is_up = || async {
                let console = std::fs::read_to_string(guest.dir.join("console"));
                Ok(console.is_ok_and(|text| text.contains("GUEST UP")).then_some(()))
            };
            poll_until(Duration::from_secs(60), is_up).await.expect("seen").expect("it boots");
        }
        lxc.request_shutdown(guest).await.expect("asked");
        if session.is_recording() {
            let is_off = || async {
                Ok((lxc.observe(&guests).await? == [DriverState::PoweredOff]).then_some(()))
            };
            poll_until(Duration::from_secs(60), is_off)
                .await
                .expect("seen")
                .expect("it shuts down");
            lxc.destroy(guest).await.expect("destroyed");
        }
        session.finish();
    }
}
