//! The commands that manage one DRBD 8.4 or 9 resource. Other modules decide when to run them.
//!
//! The resource's name [identifies the disk](super::names), so a minor or a port that something
//! else uses is never mistaken for this disk.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::{Command, CommandError, CommandRunner};
use gantry_model::config::disks::DrbdLink;
use gantry_model::config::{DiskLocation, DiskTemplate, Replica, Volume};
use gantry_model::ids::DiskUuid;
use gantry_model::verify::{Code, HealthCheck, HealthReport, Problem};

use super::fencing::{FENCING_ON, read_configured_helper};
use super::status::{NetworkSettings, Status};
use super::{names, options};
use crate::error::StorageError;
use crate::lvm::tools::VolumeName;

pub(super) const DRBDSETUP: &str = "/sbin/drbdsetup";
const DRBDMETA: &str = "/sbin/drbdmeta";
pub(super) const MODULE_DIR: &str = "/sys/module/drbd";

/// The kernel calls this program before each resync, and disconnects if it fails. The default,
/// `drbdadm`, fails for resources that are not in its own files.
const HELPER: &str = "/bin/true";

const DEFAULT_HELPER: &str = "/sbin/drbdadm";

/// Ganeti uses the first 128 MiB of a metadata volume, and the metadata record that size.
const GANETI_METADATA_INDEX: &str = "0";

/// DRBD 9 requires a name for each connection.
const PEER_NAME: &str = "--_name=peer";

/// Timeout of most commands. Writing the metadata of a large disk can take minutes.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(4 * 60);

/// Timeout for listing all resources. It is short because the node's report waits for the list.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The exit status if the current state forbids a change, for example because the device is open.
pub(super) const EXIT_REFUSED: i32 = 11;
/// The exit status if no replica has up-to-date data.
pub(super) const EXIT_NO_UP_TO_DATE_DISK: i32 = 17;

/// DRBD refuses changes with this message during a handshake. After a split brain, the replicas
/// start new handshakes continually.
const TRANSIENT_MESSAGE: &str = "In transient state";

/// How many times a change is retried during a handshake: for ten seconds in total. A shorter time
/// fails on a busy node; a longer one only delays the error.
const TRANSIENT_RETRIES: u32 = 50;
const TRANSIENT_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Resource<'a> {
    runner: &'a dyn CommandRunner,
    pub(super) disk: &'a Volume,
    pub(super) link: &'a DrbdLink,
    pub(super) data: VolumeName<'a>,
    pub(super) meta: VolumeName<'a>,
    pub(super) name: String,
    minor: String,
    /// The DRBD 9 node ids of this replica and its peer.
    node_ids: [&'static str; 2],
}

fn device_path(volume: VolumeName<'_>) -> String {
    format!("/dev/{volume}")
}

pub(super) fn unusable_error(reason: impl Into<String>) -> StorageError {
    StorageError::DrbdUnusable { reason: reason.into() }
}

pub(super) fn read_module_file(runner: &dyn CommandRunner, file: &str) -> Option<String> {
    let text = runner.read_kernel_file(&Path::new(MODULE_DIR).join(file)).ok()?;
    Some(text.trim().to_owned())
}

/// Whether the loaded module is DRBD 9, which identifies a peer by node id instead of by address.
pub(super) fn is_drbd9(runner: &dyn CommandRunner) -> bool {
    read_module_file(runner, "version").is_some_and(|version| version.starts_with("9."))
}

/// Loads the kernel module if needed, and checks its version and its usermode helper.
pub(super) async fn load(runner: &dyn CommandRunner, helper: &str) -> Result<(), StorageError> {
    if !runner.has_program(Path::new(DRBDSETUP)) {
        return Err(unusable_error("drbdsetup is missing; install the package drbd-utils"));
    }
    if !runner.has_path(Path::new(MODULE_DIR)) {
        let load =
            Command::new("/sbin/modprobe").args(["drbd", &format!("usermode_helper={HELPER}")]);
        runner
            .run(load.timeout(COMMAND_TIMEOUT))
            .await
            .map_err(|error| unusable_error(error.to_string()))?;
    }
    let version = read_module_file(runner, "version").unwrap_or_default();
    if !version.starts_with("8.4.") && !is_drbd9(runner) {
        return Err(unusable_error(format!(
            "its module has version {version}, and Gantry supports only 8.4 and 9"
        )));
    }
    let actual = read_configured_helper(runner);
    let expected = helper;
    // If `drbdadm status` loads the module after a boot, it has the default helper and no guest
    // could start. So replace that helper as long as there are no resources.
    let is_unused = async || {
        let output = runner.run(Command::new(DRBDSETUP).arg("show").timeout(LIST_TIMEOUT)).await;
        // Without resources, 8.4 prints nothing and 9 prints a comment.
        output.is_ok_and(|output| !output.text().lines().any(|line| line.starts_with("resource")))
    };
    if actual != expected && actual == DEFAULT_HELPER && is_unused().await {
        let set =
            std::fs::write(Path::new(MODULE_DIR).join("parameters/usermode_helper"), expected);
        return set.map_err(|error| unusable_error(format!("its helper cannot be set: {error}")));
    }
    if actual != expected {
        return Err(unusable_error(format!(
            "its usermode helper is {actual} instead of {expected}; write that into \
             {MODULE_DIR}/parameters/usermode_helper, and `options drbd \
             usermode_helper={expected}` into /etc/modprobe.d/drbd.conf"
        )));
    }
    Ok(())
}

/// Reports anything that would make [`load`] fail, and unknown replicas. Does not load the module.
pub(super) async fn check_health(
    runner: &dyn CommandRunner,
    check: &HealthCheck,
    health: &mut HealthReport,
) {
    let mut report =
        |code, text, fix: &str| health.problems.push(Problem::new(code, text, fix.into()));
    if !runner.has_program(Path::new(DRBDSETUP)) {
        return report(
            Code::NodeDrbd,
            "drbdsetup is missing".into(),
            "run `apt install drbd-utils`",
        );
    }
    let Some(version) = read_module_file(runner, "version") else {
        let probe = Command::new("/sbin/modprobe").args(["--dry-run", "drbd"]);
        if let Err(error) = runner.run(probe.timeout(LIST_TIMEOUT)).await {
            let text = format!("DRBD's module cannot be loaded: {error}");
            report(Code::NodeDrbd, text, "install it, and try `modprobe drbd`");
        }
        return;
    };
    if !version.starts_with("8.4.") && !is_drbd9(runner) {
        let text = format!("DRBD {version} is not supported");
        report(Code::NodeDrbd, text, "install version 8.4 or 9, and reboot the node");
    }
    health.drbd_version = Some(version);
    let running = match list_running(runner).await {
        Ok(running) => running,
        Err(error) => return report(Code::NodeDrbd, error.to_string(), "try `drbdsetup status`"),
    };
    let actual = read_configured_helper(runner);
    let expected = check.drbd_helper.as_deref().unwrap_or(HELPER);
    if actual != expected && (actual != DEFAULT_HELPER || !running.is_empty()) {
        let fix = format!(
            "run `printf {expected} >{MODULE_DIR}/parameters/usermode_helper` there, and put \
             `options drbd usermode_helper={expected}` into /etc/modprobe.d/drbd.conf"
        );
        report(Code::NodeDrbdHelper, format!("DRBD's usermode helper is {actual}"), &fix);
    }
    let is_unknown = |disk: &DiskUuid| check.disks.iter().all(|known| known.uuid != *disk);
    health.unknown_replicas.extend(running.into_iter().map(|(disk, _)| disk).filter(is_unknown));
}

/// Lists all replicas that are running on this node.
pub(super) async fn list_running(
    runner: &dyn CommandRunner,
) -> Result<Vec<(DiskUuid, Status)>, StorageError> {
    if !runner.has_path(Path::new(MODULE_DIR)) || !runner.has_program(Path::new(DRBDSETUP)) {
        return Ok(Vec::new());
    }
    let events = Command::new(DRBDSETUP).args(["events2", "all", "--now", "--statistics"]);
    let output = runner.run(events.timeout(LIST_TIMEOUT)).await;
    let all = Status::parse_all(&output.map_err(|error| unusable_error(error.to_string()))?.text());
    let with_owner = |status: Status| Some((names::find_owner(runner, &status.name)?, status));
    Ok(all.into_iter().filter_map(with_owner).collect())
}

pub(super) async fn stop_all(runner: &dyn CommandRunner) -> Result<Vec<DiskUuid>, StorageError> {
    let mut stopped = Vec::new();
    let mut failure = None;
    for (disk, status) in list_running(runner).await? {
        let down = Command::new(DRBDSETUP).args(["down", &status.name]);
        match runner.run(down.timeout(LIST_TIMEOUT)).await {
            Ok(_) => stopped.push(disk),
            Err(error) => failure = Some(unusable_error(error.to_string())),
        }
    }
    match failure {
        Some(error) => Err(error),
        None => Ok(stopped),
    }
}

impl<'a> Resource<'a> {
    pub(super) fn new(
        runner: &'a dyn CommandRunner,
        disk: &'a Volume,
    ) -> Result<Self, StorageError> {
        let DiskLocation::Drbd { group, name, meta_group, meta_name, link } = &disk.location else {
            let expected = DiskTemplate::Drbd;
            let actual = disk.template();
            return Err(StorageError::WrongTemplate { disk: disk.uuid, expected, actual });
        };
        let primary_is_first = link.first.is_none_or(|(_, is_primary)| is_primary);
        let is_first = primary_is_first == (disk.replica == Some(Replica::Primary));
        let minor = link.minors()[usize::from(disk.replica != Some(Replica::Primary))];
        Ok(Self {
            node_ids: if is_first { ["0", "1"] } else { ["1", "0"] },
            runner,
            disk,
            link,
            data: VolumeName { group, volume: name },
            meta: VolumeName { group: meta_group, volume: meta_name },
            name: if link.is_ganeti_style() {
                names::ganeti_name(minor)
            } else {
                disk.uuid.to_string()
            },
            minor: minor.to_string(),
        })
    }

    pub(super) fn device(&self) -> PathBuf {
        format!("/dev/drbd{}", self.minor).into()
    }

    pub(super) fn error(&self, attempt: &'static str, stderr: String) -> StorageError {
        StorageError::Drbd { attempt, disk: self.disk.uuid, status: None, stderr }
    }

    async fn run(&self, attempt: &'static str, command: Command) -> Result<String, StorageError> {
        let (status, stderr) = match self.runner.run(command.timeout(COMMAND_TIMEOUT)).await {
            Ok(output) => return Ok(output.text()),
            Err(CommandError::Failed { status, stderr_tail, .. }) => (status.code(), stderr_tail),
            Err(other) => (None, other.to_string()),
        };
        let stderr = stderr.split_whitespace().collect::<Vec<_>>().join(" ");
        let secret = Some(self.link.shared_secret()).filter(|secret| !secret.is_empty());
        let stderr = secret.map_or(stderr.clone(), |secret| stderr.replace(secret, "SECRET"));
        Err(StorageError::Drbd { attempt, disk: self.disk.uuid, status, stderr })
    }

    async fn drbdsetup(
        &self,
        attempt: &'static str,
        args: &[&str],
        options: Vec<String>,
    ) -> Result<(), StorageError> {
        let command = || Command::new(DRBDSETUP).args(args).args(options.clone());
        for _ in 0..TRANSIENT_RETRIES {
            match self.run(attempt, command()).await {
                Err(StorageError::Drbd { stderr, .. }) if stderr.contains(TRANSIENT_MESSAGE) => {
                    tokio::time::sleep(TRANSIENT_DELAY).await;
                }
                other => return other.map(drop),
            }
        }
        self.run(attempt, command()).await.map(drop)
    }

    async fn drbdmeta(&self, attempt: &'static str, subcommand: &str) -> Result<(), StorageError> {
        let format = if is_drbd9(self.runner) { "v09" } else { "v08" };
        let index =
            if self.link.is_ganeti_style() { GANETI_METADATA_INDEX } else { "flex-external" };
        let args = ["--force", &self.minor, format, &device_path(self.meta), index, subcommand];
        let n_peers = (is_drbd9(self.runner) && subcommand == "create-md").then_some("1");
        self.run(attempt, Command::new(DRBDMETA).args(args).args(n_peers)).await.map(drop)
    }

    /// Runs a DRBD 9 command on the connection to the peer.
    async fn run_peer_command(
        &self,
        subcommand: &str,
        args: Vec<String>,
    ) -> Result<(), StorageError> {
        self.drbdsetup(
            "set up the connection of",
            &[subcommand, &self.name, self.node_ids[1]],
            args,
        )
        .await
    }

    async fn set_resync(&self) -> Result<(), StorageError> {
        let args = [vec!["0".to_owned()], options::resync_options(self.link)].concat();
        self.run_peer_command("peer-device-options", args).await
    }

    /// The peer and the path outlive a connection, so they are only created if they are missing.
    async fn connect_drbd9(
        &self,
        endpoints: &[String; 2],
        two_primaries: bool,
    ) -> Result<(), StorageError> {
        let current = self.query_network().await?;
        if !current.has_peer {
            self.run_peer_command("new-peer", vec![PEER_NAME.to_owned()]).await?;
        }
        self.set_network(endpoints, two_primaries).await?;
        if current.endpoints != *endpoints {
            if current.endpoints.iter().all(|endpoint| !endpoint.is_empty()) {
                self.run_peer_command("del-path", current.endpoints.to_vec()).await?;
            }
            self.run_peer_command("new-path", endpoints.to_vec()).await?;
        }
        self.run_peer_command("connect", Vec::new()).await
    }

    fn disk_options(&self) -> Vec<String> {
        options::disk_options(self.link, !is_drbd9(self.runner))
    }

    pub(super) async fn load_module(&self) -> Result<(), StorageError> {
        load(self.runner, self.link.usermode_helper.as_deref().unwrap_or(HELPER)).await
    }

    /// Returns `None` if the disk has no resource.
    pub(super) async fn query_status(&self) -> Result<Option<Status>, StorageError> {
        if self.owns_name() { self.query_status_by_name().await } else { Ok(None) }
    }

    fn owns_name(&self) -> bool {
        names::find_owner(self.runner, &self.name) == Some(self.disk.uuid)
    }

    /// Reads the status without loading the module, which `drbdsetup` would load with the wrong
    /// helper.
    pub(super) async fn query_status_by_name(&self) -> Result<Option<Status>, StorageError> {
        if !self.runner.has_path(Path::new(MODULE_DIR)) {
            return Ok(None);
        }
        let events = Command::new(DRBDSETUP).args(["events2", &self.name, "--now", "--statistics"]);
        Ok(Status::parse(&self.run("inspect", events).await?))
    }

    pub(super) async fn query_network(&self) -> Result<NetworkSettings, StorageError> {
        let show = Command::new(DRBDSETUP).args(["show", &self.name]);
        Ok(NetworkSettings::parse(&self.run("inspect", show).await?))
    }

    /// Creates the resource and its minor device if they are missing.
    pub(super) async fn define(&self) -> Result<Status, StorageError> {
        self.load_module().await?;
        let existing = self.query_status_by_name().await?;
        if !self.owns_name() {
            if existing.is_some() {
                return Err(self.error("define", format!("something else uses {}", self.name)));
            }
            names::set_owner(&self.name, self.disk.uuid)?;
        }
        if existing.is_none() {
            // Otherwise DRBD 9 promotes a replica whenever a process opens its device.
            let v9_args = [self.node_ids[0], "--auto-promote=no"]
                .into_iter()
                .filter(|_| is_drbd9(self.runner));
            self.drbdsetup(
                "define",
                &["new-resource", &self.name],
                v9_args.map(Into::into).collect(),
            )
            .await?;
        }
        let status = existing.unwrap_or_default();
        match status.minor {
            None => {
                let args = ["new-minor", &self.name, &self.minor, "0"];
                self.drbdsetup("make the device of", &args, Vec::new()).await?;
            }
            Some(minor) if minor.to_string() == self.minor => {}
            Some(other) => {
                let stderr = format!("it runs as /dev/drbd{other}, not as /dev/drbd{}", self.minor);
                return Err(self.error("use", stderr));
            }
        }
        Ok(status)
    }

    /// Creates fresh metadata, so DRBD forgets the state of the data.
    pub(super) async fn create_metadata(&self) -> Result<(), StorageError> {
        self.drbdmeta("create the metadata of", "create-md").await
    }

    pub(super) async fn attach(&self) -> Result<(), StorageError> {
        // After a crash, the activity log records which extents may differ.
        self.drbdmeta("apply the activity log of", "apply-al").await?;
        let data = device_path(self.data);
        let meta = device_path(self.meta);
        let index = if self.link.is_ganeti_style() { GANETI_METADATA_INDEX } else { "flexible" };
        let args = ["attach", &self.minor, &data, &meta, index];
        let mut options = self.disk_options();
        options.push(format!("--size={}m", self.disk.size.0));
        match self.drbdsetup("attach", &args, options).await {
            // The disk has grown beyond `self.disk.size`, and DRBD refuses to truncate it.
            Err(StorageError::Drbd { stderr, .. }) if stderr.contains("too small") => {
                self.drbdsetup("attach", &args, self.disk_options()).await
            }
            attached => attached,
        }
    }

    /// Returns the configured local and remote endpoints.
    pub(super) async fn resolve_endpoints(&self) -> Result<[String; 2], StorageError> {
        let [primary, secondary] = &self.link.addresses;
        let is_primary = self.disk.replica == Some(Replica::Primary);
        let (local, remote) = if is_primary { (primary, secondary) } else { (secondary, primary) };
        Ok([self.resolve_endpoint(local).await?, self.resolve_endpoint(remote).await?])
    }

    async fn resolve_endpoint(&self, host: &str) -> Result<String, StorageError> {
        let resolved = tokio::net::lookup_host((host, self.link.port)).await;
        match resolved
            .ok()
            .and_then(|addresses| addresses.min_by_key(|address| (address.is_ipv6(), *address)))
        {
            Some(SocketAddr::V4(address)) => Ok(format!("ipv4:{address}")),
            Some(SocketAddr::V6(address)) => Ok(format!("ipv6:{address}")),
            None => Err(self.error("connect", format!("the name {host:?} does not resolve"))),
        }
    }

    pub(super) async fn connect(
        &self,
        endpoints @ [local, remote]: &[String; 2],
        two_primaries: bool,
    ) -> Result<(), StorageError> {
        if is_drbd9(self.runner) {
            return self.connect_drbd9(endpoints, two_primaries).await;
        }
        let options = options::net_options(self.link, two_primaries);
        self.drbdsetup("connect", &["connect", &self.name, local, remote], options).await
    }

    pub(super) async fn disconnect(
        &self,
        [local, remote]: &[String; 2],
    ) -> Result<(), StorageError> {
        let v9_args = [&self.name, self.node_ids[1]];
        let [first, second] =
            if is_drbd9(self.runner) { v9_args } else { [local.as_str(), remote] };
        self.drbdsetup("disconnect", &["disconnect", first, second, "--force"], Vec::new()).await
    }

    /// In DRBD 8.4, a connected peer adopts the protocol and the dual-primary setting.
    pub(super) async fn set_network(
        &self,
        [local, remote]: &[String; 2],
        two_primaries: bool,
    ) -> Result<(), StorageError> {
        let options = options::net_options(self.link, two_primaries);
        if is_drbd9(self.runner) {
            let mut base_options = ["--set-defaults", PEER_NAME].map(String::from).to_vec();
            if self.query_network().await?.has_option(FENCING_ON) {
                base_options.push(FENCING_ON.to_owned());
            }
            self.run_peer_command("net-options", [base_options, options].concat()).await?;
            return self.set_resync().await;
        }
        let args = ["net-options", local, remote, "--set-defaults"];
        self.drbdsetup("set the network options of", &args, options).await
    }

    pub(super) async fn set_disk_options(&self) -> Result<(), StorageError> {
        let args = ["disk-options", &self.minor];
        self.drbdsetup("set the options of", &args, self.disk_options()).await
    }

    /// The object that `primary` and `secondary` act on: the resource in DRBD 9, the minor in 8.4.
    fn role_target(&self) -> &str {
        if is_drbd9(self.runner) { &self.name } else { &self.minor }
    }

    pub(super) async fn promote(&self, force: bool) -> Result<(), StorageError> {
        let force = Vec::from_iter(force.then(|| "--force".to_owned()));
        self.drbdsetup("open", &["primary", self.role_target()], force).await
    }

    pub(super) async fn demote(&self) -> Result<(), StorageError> {
        self.drbdsetup("close", &["secondary", self.role_target()], Vec::new()).await
    }

    pub(super) async fn outdate(&self) -> Result<(), StorageError> {
        self.drbdsetup("mark as outdated", &["outdate", &self.minor], Vec::new()).await
    }

    /// DRBD refuses to detach a primary replica unless its peer is up to date.
    pub(super) async fn detach(&self) -> Result<(), StorageError> {
        self.drbdsetup("detach the storage of", &["detach", &self.minor], Vec::new()).await
    }

    /// Forcibly detaches storage that no longer responds.
    pub(super) async fn detach_failed(&self) -> Result<(), StorageError> {
        self.drbdsetup("detach the storage of", &["detach", &self.minor, "--force"], Vec::new())
            .await
    }

    /// Connects a `StandAlone` replica as the loser of a split brain.
    pub(super) async fn connect_discarding(
        &self,
        [local, remote]: &[String; 2],
    ) -> Result<(), StorageError> {
        let mut options = vec!["--discard-my-data".to_owned()];
        if is_drbd9(self.runner) {
            return self.run_peer_command("connect", options).await;
        }
        options.extend(options::net_options(self.link, false));
        self.drbdsetup("connect", &["connect", &self.name, local, remote], options).await
    }

    pub(super) async fn disable_fencing(&self, status: &Status) -> Result<(), StorageError> {
        super::fencing::set_policy(self.runner, self.disk.uuid, status, false).await
    }

    pub(super) async fn resume_io(&self) -> Result<(), StorageError> {
        self.drbdsetup("resume", &["resume-io", &self.minor], Vec::new()).await
    }

    pub(super) async fn resize(&self) -> Result<(), StorageError> {
        let size = vec![format!("--size={}m", self.disk.size.0)];
        self.drbdsetup("resize", &["resize", &self.minor], size).await
    }

    pub(super) async fn down(&self) -> Result<(), StorageError> {
        self.drbdsetup("stop", &["down", &self.name], Vec::new()).await
    }
}
