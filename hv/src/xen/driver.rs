//! The Xen driver, which creates, observes and destroys domains with `xl`.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::fs::durable;
use gantry_host::process::terminal::Terminal;
use gantry_host::{
    Command, CommandRunner, ImagePaths, Meter, PathList, find_by_arguments, may_execute,
};
use gantry_model::config::{DiskMode, GuestSpec, NICS_MAX};
use gantry_model::params::{HvParams, HypervisorKind, XenDiskType};
use gantry_model::units::MiB;
use gantry_wire::ErrorChain;
use tokio::sync::OnceCell;

use super::config::{self, ConfigInputs, text_param};
use super::nic_files;
use super::xl::{self, Domain, Info};
use crate::blocking::run_path_io;
use crate::console::ConsoleHub;
use crate::error::{HvError, invalid};
use crate::managed::{
    ConsolePump, Driver, DriverFeatures, DriverState, Guest, ManagedConfig, poll_until,
    pump_terminal,
};
use crate::network::{NicSetup, find_program, reject_vlans};
use crate::resources::{KernelView, Resources};

const XL: [&str; 2] = ["/usr/sbin/xl", "/usr/local/sbin/xl"];
const XENSTORE: [&str; 2] = ["/usr/bin/xenstore", "/usr/local/bin/xenstore"];

/// A script that connects interfaces instead of the daemon. It gets the environment of Ganeti's
/// network scripts.
const NETWORK_SCRIPT: &str = "/etc/gantry/xen-vif-bridge";

/// A custom hotplug script. Ganeti's own vif script delegates to this path.
const CUSTOM_VIF_SCRIPT: &str = "/etc/xen/scripts/vif-custom";

/// Path prefixes of Xen's own programs and firmware.
const XEN_PATH_PREFIXES: [&str; 5] = [
    "/usr/lib/xen",
    "/usr/libexec/xen",
    "/usr/lib/grub-xen/",
    "/etc/xen/scripts/",
    "/usr/bin/pygrub",
];

/// A file in the state directory that lists further programs that parameters may name.
const PROGRAMS_FILE: &str = "xen-programs";

/// The timeout for creating a domain. Scrubbing the memory of a large guest takes minutes, and the
/// whole call times out after five minutes.
const BUILD_TIMEOUT: Duration = Duration::from_secs(240);

/// How long a guest may take to reach its balloon target, get its terminal or leave suspension.
const GUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// How far a guest's memory may be from its balloon target. `xl list` rounds, and a guest's drivers
/// may hold a few pages more or less.
const BALLOON_TOLERANCE_MIB: u64 = 2;

pub(super) struct Xen {
    kind: HypervisorKind,
    pub(super) config: ManagedConfig,
    is_dom0: bool,
    /// Cached `xl info`, for values that only a reboot changes.
    cached_info: OnceCell<Info>,
}

pub(super) fn find_xl_program(runner: &dyn CommandRunner) -> Result<PathBuf, HvError> {
    find_program(runner, &XL, "xen-utils")
}

pub(super) fn config_path(guest: &Guest) -> PathBuf {
    guest.dir.join("xl.cfg")
}

impl Xen {
    pub(super) fn new(kind: HypervisorKind, config: ManagedConfig) -> Self {
        let is_dom0 = gantry_host::is_xen_dom0(&*config.runner);
        Self { kind, config, is_dom0, cached_info: OnceCell::new() }
    }

    pub(super) async fn xl(&self, attempt: &'static str, args: &[&str]) -> Result<String, HvError> {
        let mut command = Command::new(find_xl_program(&*self.config.runner)?).args(args);
        if matches!(args, ["create" | "destroy", ..]) {
            command = command.timeout(BUILD_TIMEOUT);
        }
        Ok(self.config.run(attempt, command).await?.text())
    }

    async fn xenstore(&self, args: &[&str]) -> Result<String, HvError> {
        let command =
            Command::new(find_program(&*self.config.runner, &XENSTORE, "xenstore-utils")?)
                .args(args);
        Ok(self.config.run("use Xenstore", command).await?.text().trim().to_owned())
    }

    async fn query_info(&self) -> Result<Info, HvError> {
        if !self.is_dom0 {
            return Err(HvError::Unexpected {
                reason: "this node was not booted under Xen".into(),
            });
        }
        Ok(Info::new(&self.xl("ask Xen about the node", &["info"]).await?))
    }

    pub(super) async fn cached_info(&self) -> Result<&Info, HvError> {
        self.cached_info.get_or_try_init(|| self.query_info()).await
    }

    async fn list_domains(&self) -> Result<Vec<Domain>, HvError> {
        if self.is_dom0 {
            xl::parse_domains(&self.xl("list Xen's domains", &["list", "-v"]).await?)
        } else {
            Ok(Vec::new())
        }
    }

    async fn find_domain(&self, guest: &Guest) -> Result<Option<Domain>, HvError> {
        Ok(self.list_domains().await?.into_iter().find(|domain| domain.uuid == guest.instance().0))
    }

    pub(super) async fn require_domain(&self, guest: &Guest) -> Result<Domain, HvError> {
        self.find_domain(guest).await?.ok_or(HvError::NotRunning { instance: guest.instance() })
    }

    fn nic_setup(&self) -> NicSetup<'_> {
        let script = Some(Path::new(NETWORK_SCRIPT)).filter(|script| may_execute(script));
        NicSetup { runner: &*self.config.runner, script }
    }

    async fn check_spec(&self, spec: &GuestSpec) -> Result<(), HvError> {
        if !self.cached_info().await?.supports(if config::is_pv(spec) { "pv" } else { "hvm" }) {
            let what = "run this type of guest on this node; see virt_caps in `xl info`";
            return Err(HvError::Unsupported { kind: self.kind, what });
        }
        if spec.nics.len() > NICS_MAX {
            let accepted = format!("at most {NICS_MAX}");
            return Err(invalid("number of interfaces", spec.nics.len(), &accepted));
        }
        let is_emulated = |disk: &&gantry_model::config::Volume| disk.index < 4;
        let mut emulated = spec.disks.iter().filter(is_emulated);
        if self.kind == HypervisorKind::XenHvm && emulated.any(|disk| disk.mode == DiskMode::Ro) {
            return Err(invalid("mode", "ro", "rw for the first four disks, which are IDE disks"));
        }
        for (index, nic) in spec.nics.iter().enumerate() {
            match (vif_script(spec), nic.nicparams.mode) {
                (Some(_), Some(mode)) if !mode.link_kind().is_external() => {
                    let accepted = "another one, because a vif_script does not know this mode";
                    return Err(invalid("mode", mode, accepted));
                }
                (None, Some(mode)) => self.nic_setup().check_link(index, nic, mode).await?,
                (Some(script), _) if Path::new(&script).ends_with("vif-bridge") => {
                    reject_vlans(nic, "Xen's script vif-bridge ignores it")?;
                }
                _ => {}
            }
        }
        let pool = text_param(spec, "cpu_pool");
        if !pool.is_empty() {
            let pools = self.xl("list Xen's CPU pools", &["cpupool-list"]).await?;
            if !pools.lines().skip(1).any(|line| line.split(' ').next() == Some(pool)) {
                return Err(invalid("cpu_pool", pool, "one that `xl cpupool-list` shows"));
            }
        }
        let spec = spec.clone();
        run_path_io("check", self.config.base.clone(), move |base| Ok(check_files(&spec, base)))
            .await?
    }

    /// Writes the configuration of the domain and what its scripts need.
    pub(super) async fn write_files(&self, guest: &Guest) -> Result<(), HvError> {
        let guest = guest.clone();
        run_path_io("write", config_path(&guest), move |path| {
            let block_script = guest.dir.join("block");
            durable::write(&block_script, include_bytes!("block.sh"))?;
            std::fs::set_permissions(&block_script, PermissionsExt::from_mode(0o700))?;
            if vif_script(&guest.spec).is_some() {
                nic_files::write(&guest.spec, &nic_files::dir(&guest.spec))?;
            }
            let password = read_vnc_password(&guest.spec).map_err(io::Error::other)?;
            let file = config::render(&ConfigInputs {
                spec: &guest.spec,
                disks: &guest.disks,
                memory: guest.memory,
                block_script: &block_script,
                vif_script: vif_script(&guest.spec),
                vnc_password: password.as_deref(),
                display_socket: &guest.display_socket(),
            });
            std::fs::set_permissions(&guest.dir, PermissionsExt::from_mode(0o700))?;
            std::fs::write(path, file)
        })
        .await
    }

    /// Connects the interfaces of a domain that is still paused.
    pub(super) async fn connect_nics(&self, guest: &Guest) -> Result<(), HvError> {
        let spec = &guest.spec;
        if spec.nics.is_empty() || vif_script(spec).is_some() {
            return Ok(());
        }
        let id = self.require_domain(guest).await?.id;
        for (index, nic) in spec.nics.iter().enumerate() {
            for name in interface_names(spec, id, index) {
                self.nic_setup().connect(&name, spec, index, nic).await?;
            }
            let status = format!("/local/domain/0/backend/vif/{id}/{index}/hotplug-status");
            self.xenstore(&["write", &status, "connected"]).await?;
        }
        Ok(())
    }

    async fn build_domain(&self, guest: &Guest) -> Result<(), HvError> {
        self.write_files(guest).await?;
        let file = config_path(guest);
        match self
            .xl("create a domain", &["create", "-q", "-e", "-p", &file.to_string_lossy()])
            .await
        {
            Ok(_) => self.connect_nics(guest).await,
            // `xl` only reports that QEMU has exited; the reason is in QEMU's log.
            Err(HvError::Tool { source, .. }) if self.kind == HypervisorKind::XenHvm => {
                let log = format!("/var/log/xen/qemu-dm-{}.log", guest.spec.name);
                let log = run_path_io("read", log.into(), |path| std::fs::read(path)).await;
                let log_tail = gantry_host::tail(&log.unwrap_or_default());
                Err(HvError::StartFailed {
                    instance: guest.instance(),
                    log_tail,
                    source: Some(source),
                })
            }
            Err(error) => Err(error),
        }
    }

    async fn remove(&self, guest: &Guest) -> Result<(), HvError> {
        if !self.is_dom0 {
            return Ok(());
        }
        // An `xl` left over from an earlier daemon could create the domain after the check below.
        let kill_creators = || async {
            let n_creators = run_path_io("end the users of", config_path(guest), |path| {
                let creators =
                    find_by_arguments(&[&path.to_string_lossy()]).map_err(io::Error::other)?;
                for process in &creators {
                    process.kill().map_err(io::Error::other)?;
                }
                Ok(creators.len())
            });
            Ok((n_creators.await? == 0).then_some(()))
        };
        poll_until(GUEST_TIMEOUT, kill_creators).await?.ok_or_else(|| HvError::Unexpected {
            reason: "an `xl` that creates the guest does not end".to_owned(),
        })?;
        if let Some(domain) = self.find_domain(guest).await? {
            let destroyed = self.xl("destroy a domain", &["destroy", &domain.id.to_string()]).await;
            // `xl destroy` also fails if just a script or the device model was already gone.
            if self.find_domain(guest).await?.is_some() {
                destroyed?;
                return Err(HvError::Unexpected {
                    reason: "the domain survived `xl destroy`".into(),
                });
            }
            for (index, nic) in guest.spec.nics.iter().enumerate() {
                for name in interface_names(&guest.spec, domain.id, index) {
                    self.nic_setup().disconnect(&name, nic).await?;
                }
            }
        }
        for file in guest.disks.iter().filter(|path| !path.starts_with("/dev")) {
            self.config.for_each_loop_device(file, "--detach").await?;
        }
        run_path_io("remove", nic_files::dir(&guest.spec), durable::remove_dir).await
    }

    async fn unpause(&self, guest: &Guest) -> Result<(), HvError> {
        // Pauses are counted, and only the `xl` that has suspended a domain ends its suspension.
        let poll = || async {
            let domain = self.require_domain(guest).await?;
            match domain.state {
                DriverState::Suspended => Ok(None),
                DriverState::Paused => {
                    self.xl("unpause a domain", &["unpause", &domain.id.to_string()]).await?;
                    Ok(None)
                }
                _ => Ok(Some(())),
            }
        };
        poll_until(GUEST_TIMEOUT, poll).await?.ok_or_else(|| HvError::Unexpected {
            reason: "the domain stays suspended; shut the instance down and start it again".into(),
        })
    }

    async fn balloon(&self, guest: &Guest, wanted: MiB) -> Result<(), HvError> {
        let before = self.require_domain(guest).await?;
        let id = before.id.to_string();
        let set = async |memory: MiB| {
            self.xl("set the memory of a domain", &["mem-set", &id, &format!("{}m", memory.0)])
                .await
        };
        set(wanted).await?;
        let poll = || async {
            let current = self.require_domain(guest).await?.memory;
            Ok((current.0.abs_diff(wanted.0) <= BALLOON_TOLERANCE_MIB).then_some(()))
        };
        if poll_until(GUEST_TIMEOUT, poll).await?.is_some() {
            return Ok(());
        }
        let has = self.require_domain(guest).await?.memory;
        set(guest.memory).await?;
        Err(HvError::NotResized { has, wanted, seconds: GUEST_TIMEOUT.as_secs() })
    }

    async fn open_terminal(&self, guest: &Guest) -> Result<Terminal, HvError> {
        let device = if self.kind == HypervisorKind::XenHvm { "serial/0" } else { "console" };
        let key = format!("/local/domain/{}/{device}/tty", self.require_domain(guest).await?.id);
        let poll = || async {
            Ok(self.xenstore(&["read", &key]).await.ok().filter(|path| !path.is_empty()))
        };
        let path =
            poll_until(GUEST_TIMEOUT / 12, poll).await?.ok_or_else(|| HvError::Unexpected {
                reason: "Xen offers no terminal for it; check that xenconsoled runs".to_owned(),
            })?;
        run_path_io("open", path.into(), Terminal::open).await
    }

    async fn query_node_resources(&self, kernel: &KernelView) -> Result<Resources, HvError> {
        let info = self.query_info().await?;
        let domains = self.list_domains().await?;
        let memory_of = |uuid| {
            domains.iter().find(|domain| domain.uuid == uuid).map_or(0, |domain| domain.memory.0)
        };
        let memory_guests = kernel.resources().memory_guests;
        // A guest that is migrating in or being built has only part of its memory so far.
        let reserved: u64 =
            memory_guests.iter().map(|(id, memory)| memory.0.saturating_sub(memory_of(id.0))).sum();
        let cpus = info.number("nr_cpus")?;
        let per_socket = info.number("cores_per_socket")? * info.number("threads_per_core")?;
        Ok(Resources {
            memory_total: MiB(info.number("total_memory")?.into()),
            memory_free: MiB(u64::from(info.number("free_memory")?).saturating_sub(reserved)),
            memory_node: domains
                .iter()
                .find(|domain| domain.id == 0)
                .map_or(MiB(0), |domain| domain.memory),
            memory_guests,
            cpus,
            cpu_sockets: cpus.checked_div(per_socket).unwrap_or_default(),
            numa_nodes: info.number("nr_nodes")?,
        })
    }
}

/// The host-side interfaces of a NIC. A route can only lead to the last of them, so the interface
/// that the guest finally uses comes last.
fn interface_names(spec: &GuestSpec, domain: u32, index: usize) -> Vec<String> {
    let paravirtual = format!("vif{domain}.{index}");
    let emulated = format!("vif{domain}.{index}-emu");
    match &spec.hvparams {
        HvParams::XenHvm(params) if params.disk_type == XenDiskType::Ioemu => {
            vec![paravirtual, emulated]
        }
        HvParams::XenHvm(params) if params.emulates_nics() => vec![emulated, paravirtual],
        _ => vec![paravirtual],
    }
}

fn vif_script(spec: &GuestSpec) -> Option<&str> {
    let custom = || Some(CUSTOM_VIF_SCRIPT).filter(|script| may_execute(Path::new(script)));
    Some(text_param(spec, "vif_script")).filter(|script| !script.is_empty()).or_else(custom)
}

fn read_vnc_password(spec: &GuestSpec) -> Result<Option<String>, HvError> {
    let path = text_param(spec, "vnc_password_file");
    crate::password::read("vnc_password_file", path)
}

/// Checks the files that parameters name. A user must not be able to run arbitrary programs as root
/// or read the node's files.
fn check_files(spec: &GuestSpec, base: &Path) -> Result<(), HvError> {
    let files = spec.hvparams.node_files().into_iter();
    for (field, path) in files.filter(|(field, _)| *field != "vnc_password_file") {
        if !Path::new(path).exists() || Path::new(path).is_dir() {
            return Err(invalid(field, path, "a file on this node"));
        }
        if field == "vif_script" && path.contains(',') {
            return Err(invalid(field, path, "a path without commas"));
        }
        if XEN_PATH_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            continue;
        }
        if matches!(field, "bootloader_path" | "device_model" | "vif_script") {
            let list = PathList::new(base.join(PROGRAMS_FILE));
            let allowed = list.read().ok().flatten().unwrap_or_default();
            if !allowed.iter().any(|entry| entry == Path::new(path)) {
                let accepted = format!("one of Xen's own, or listed in {}", list.file().display());
                return Err(invalid(field, path, &accepted));
            }
        } else if let Err(error) = ImagePaths::for_node(base).check(Path::new(path)) {
            return Err(invalid(field, path, &ErrorChain(&error).to_string()));
        }
    }
    read_vnc_password(spec).map(drop)
}

impl Driver for Xen {
    fn kind(&self) -> HypervisorKind {
        self.kind
    }

    fn features(&self) -> DriverFeatures<'_> {
        DriverFeatures { console: true, pause: true, migrator: Some(self) }
    }

    fn version(&self) -> BoxFuture<'_, Result<String, HvError>> {
        Box::pin(async {
            let info = self.cached_info().await?;
            Ok(format!("Xen {}.{}", info.number("xen_major")?, info.number("xen_minor")?))
        })
    }

    fn accelerator(&self) -> &'static str {
        "xen"
    }

    fn resources<'a>(
        &'a self,
        kernel: &'a KernelView,
    ) -> BoxFuture<'a, Result<Resources, HvError>> {
        Box::pin(self.query_node_resources(kernel))
    }

    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        Box::pin(async { self.check_spec(spec).await.map(|()| Vec::new()) })
    }

    fn create<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.build_domain(guest))
    }

    fn run<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.unpause(guest))
    }

    fn meters<'a>(&'a self, guests: &'a [Arc<Guest>]) -> BoxFuture<'a, Vec<Option<Meter>>> {
        Box::pin(async {
            let domains = self.list_domains().await.unwrap_or_default();
            let meter = |guest: &Arc<Guest>| {
                let domain = domains.iter().find(|domain| domain.uuid == guest.instance().0)?;
                let Domain { id, cpu_us, memory, .. } = *domain;
                Some(Meter::Domain { id, cpu_us, memory_bytes: memory.bytes() })
            };
            guests.iter().map(meter).collect()
        })
    }

    fn observe<'a>(
        &'a self,
        guests: &'a [Arc<Guest>],
    ) -> BoxFuture<'a, Result<Vec<DriverState>, HvError>> {
        Box::pin(async {
            let domains = self.list_domains().await?;
            let find = |guest: &Arc<Guest>| {
                domains.iter().find(|domain| domain.uuid == guest.instance().0)
            };
            Ok(guests
                .iter()
                .map(|guest| find(guest).map_or(DriverState::Absent, |domain| domain.state))
                .collect())
        })
    }

    fn request_shutdown<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async {
            let id = self.require_domain(guest).await?.id.to_string();
            // -F presses the power button of a guest without Xen's drivers. Otherwise `xl` waits a
            // minute for the guest to acknowledge, and the guest's lock must not be held that long.
            let args = ["shutdown", "-F", &id];
            let request = self.xl("ask a domain to shut down", &args);
            match tokio::time::timeout(GUEST_TIMEOUT / 12, request).await {
                Ok(result) => result.map(drop),
                Err(_elapsed) => Ok(()),
            }
        })
    }

    fn destroy<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.remove(guest))
    }

    fn set_memory<'a>(
        &'a self,
        guest: &'a Guest,
        target: MiB,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.balloon(guest, target))
    }

    fn attach<'a>(
        &'a self,
        guest: &'a Arc<Guest>,
        hub: Arc<ConsoleHub>,
    ) -> BoxFuture<'a, Result<Option<ConsolePump>, HvError>> {
        Box::pin(async {
            let terminal = self.open_terminal(guest).await?;
            Ok(Some(Box::pin(async move { pump_terminal(terminal, &hub).await }) as ConsolePump))
        })
    }
}
