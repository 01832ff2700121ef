//! Helper guests, which run an untrusted `create` script or zero the free space of disks.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::fs::durable::remove_dir;
use gantry_host::{Command, Device};
use gantry_hv::{DeadlineState, GuestChange, HvEvent, Hypervisor};
use gantry_model::config::os::find_usable;
use gantry_model::config::{DiskLocation, DiskMode, GuestSpec, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, ImageUuid};
use gantry_model::params::{DiskType, HvParams, SecretParams};
use gantry_model::rpc::calls::{CallOutcome, InstanceRunHelper, InstanceRunOsScript, Recovery};
use gantry_model::units::MiB;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;

use super::{GuestHost, attach_all, refuse_second_guest};
use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::attach::detach_all;
use crate::disk::dump_stream::DUMP_TIMEOUT;
use crate::disk::io::{Canceled, Failure, run_disk_io, transfer_fault};
use crate::env::NodeEnv;
use crate::image::files::ImageFiles;
use crate::network::metadata::{self, GuestMetadata};
use crate::{image, os_script};

const ERROR_CONTEXT: &str = "run the helper guest";

/// How often the guest is checked. A higher value delays cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Timeout for packing the OS definition, which has only a few files.
const PACK_TIMEOUT: Duration = Duration::from_secs(5 * 60);

fn image_files(env: &NodeEnv, spec: &GuestSpec) -> ImageFiles {
    ImageFiles::new(&env.state_dir, ImageUuid(spec.instance.0))
}

/// The directory in which the package is assembled. It contains private OS parameters.
fn package_dir(env: &NodeEnv, spec: &GuestSpec) -> PathBuf {
    env.state_dir.join(format!("helper-{}", spec.instance))
}

/// The paths of the instance's disks inside a Linux helper guest, whose boot disk comes first.
fn disk_paths(spec: &GuestSpec, n_disks: usize) -> Vec<PathBuf> {
    let is_virtio =
        matches!(&spec.hvparams, HvParams::Kvm(kvm) if kvm.disk_type == DiskType::Paravirtual);
    let prefix = if is_virtio { "/dev/vd" } else { "/dev/sd" };
    ('b'..='z').take(n_disks).map(|letter| format!("{prefix}{letter}").into()).collect()
}

/// Packs the OS definition as `os` and its variables as `environment`. Secret parameters are not
/// written to this file; the guest can request them from the metadata service.
async fn pack(
    env: &NodeEnv,
    spec: &GuestSpec,
    script: &InstanceRunOsScript,
) -> Result<PathBuf, Failure> {
    let definitions = os_script::read_definitions(env).await.map_err(|fault| fault.one_line())?;
    let definition = find_usable(&definitions, &script.os)?;
    let script = InstanceRunOsScript { secret: SecretParams::default(), ..script.clone() };
    let paths = disk_paths(spec, script.disks.len());
    let mut variables = os_script::build_environment(&script, definition, &paths, None);
    variables.insert("OS_SCRIPT".into(), "create_untrusted".into());
    let text: String = variables.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let staging_dir = package_dir(env, spec);
    let dir = staging_dir.clone();
    let target = definition.path.clone();
    let fill = move || {
        remove_dir(&dir)?;
        std::fs::DirBuilder::new().mode(0o700).create(&dir)?;
        std::os::unix::fs::symlink(target, dir.join("os"))?;
        std::fs::write(dir.join("environment"), text)
    };
    run_disk_io(env, fill).await?;
    let package = image_files(env, spec).path("package");
    let tar = Command::new("/bin/tar").args(["--dereference", "-czf"]).arg(&package);
    let tar = tar.args(["./environment", "./os"]).env("PATH", "/usr/bin:/bin").cwd(&staging_dir);
    env.programs.run(tar.timeout(PACK_TIMEOUT)).await?;
    Ok(package)
}

fn with_boot_disk(spec: &GuestSpec, image: &Path) -> GuestSpec {
    let boot_disk = Volume {
        uuid: DiskUuid(spec.instance.0),
        instance: spec.instance,
        index: 0,
        size: MiB(1),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location: DiskLocation::File { path: image.display().to_string() },
    };
    let others = spec.disks.iter().map(|disk| Volume { index: disk.index + 1, ..disk.clone() });
    let disks = [boot_disk].into_iter().chain(others).collect();
    // The helper is another machine, which finds the disks by their order.
    GuestSpec { disks, machine: Default::default(), ..spec.clone() }
}

/// Returns when the guest has shut itself down.
async fn await_shutdown(
    call: &InstanceRunHelper,
    mut events: Receiver<HvEvent>,
    guest_data: Option<&GuestMetadata>,
) -> Result<(), Failure> {
    let started_at = Instant::now();
    let spec = &call.spec;
    let mut deadline = call_deadline(DUMP_TIMEOUT);
    let has_fetched = || guest_data.is_none_or(GuestMetadata::was_fetched);
    loop {
        match tokio::time::timeout(POLL_INTERVAL, events.recv()).await {
            Ok(Ok(event)) if (event.instance, event.epoch) == (spec.instance, spec.epoch) => {
                match event.change {
                    GuestChange::Shutdown { guest: true, requested: false } if has_fetched() => {
                        return Ok(());
                    }
                    GuestChange::Shutdown { guest: true, requested: false } => {
                        return Err("it shut down without asking the metadata service".into());
                    }
                    GuestChange::Exited { .. } => return Err("it crashed or was stopped".into()),
                    _ => {}
                }
            }
            Ok(Err(RecvError::Closed)) => return Err("its hypervisor is gone".into()),
            _ => {}
        }
        gantry_host::stall::report_progress();
        let startup_timeout =
            call.script.as_ref().map(|(_, timeout)| *timeout).filter(|_| !has_fetched());
        if deadline.state() == DeadlineState::Canceled {
            return Err(Canceled.into());
        } else if let Some(timeout) =
            startup_timeout.filter(|timeout| started_at.elapsed() > Duration::from(*timeout))
        {
            let seconds = timeout.seconds();
            return Err(format!("it did not ask the metadata service within {seconds} s").into());
        } else if started_at.elapsed() > Duration::from(call.timeout) {
            return Err(format!("it did not shut down within {} s", call.timeout.seconds()).into());
        }
    }
}

async fn boot(
    host: &GuestHost,
    hypervisor: &dyn Hypervisor,
    call: &InstanceRunHelper,
    image: PathBuf,
) -> Result<(), Failure> {
    let env = &host.env;
    let spec = with_boot_disk(&call.spec, &image);
    let mut guest_data = None;
    if let Some((script, _)) = &call.script {
        let package = pack(env, &spec, script).await?;
        guest_data = Some(Arc::new(GuestMetadata::for_helper(&spec, &script.secret, package)));
    }
    super::protect_nics(host, &spec).await.map_err(|fault| fault.one_line())?;
    let disks = attach_all(host, &call.spec).await.map_err(|fault| fault.one_line())?;
    let disks: Vec<_> = [Device::Path(image)].into_iter().chain(disks).collect();
    let events = hypervisor.events();
    hypervisor.start(&spec, &disks).await?;
    for warning in crate::disk::record_clients(env, &call.spec.disks).await {
        tracing::warn!(instance = %spec.instance, warning, "a helper guest cannot be fenced");
    }
    if let Some(guest_data) = &guest_data {
        metadata::serve(&host.network, &spec, Arc::clone(guest_data)).await?;
    }
    await_shutdown(call, events, guest_data.as_deref()).await
}

/// Returns the last lines of the guest's console, unless the guest was given private or secret
/// parameters, which it could have printed.
async fn console_tail(hypervisor: &dyn Hypervisor, call: &InstanceRunHelper) -> Vec<String> {
    let has_hidden = call
        .script
        .as_ref()
        .is_some_and(|(script, _)| os_script::hidden_params(script).names().next().is_some());
    let Some(console) = hypervisor.capabilities().console.filter(|_| !has_hidden) else {
        return Vec::new();
    };
    let output = console.last_output(call.spec.instance).await;
    let lines = os_script::last_lines(&String::from_utf8_lossy(&output));
    lines.iter().map(|line| format!("helper: {line}")).collect()
}

/// Kills the guest, removes its files and detaches its disks. Returns warnings.
async fn clean_up(env: &NodeEnv, spec: &GuestSpec) -> Result<Vec<String>, Failure> {
    let hypervisor = env.hypervisors.get(spec.hvparams.kind())?;
    if hypervisor.query(spec.instance).await?.is_some_and(|report| report.epoch == spec.epoch) {
        hypervisor.kill(spec.instance).await?;
    }
    env.resources_changed.notify_one();
    let files = image_files(env, spec);
    let dir = package_dir(env, spec);
    run_disk_io(env, move || remove_dir(&dir).and_then(|()| files.remove_all())).await?;
    Ok(detach_all(env, &spec.disks).await)
}

async fn run_helper(host: &GuestHost, call: &InstanceRunHelper) -> Result<CallOutcome, Fault> {
    let env = &host.env;
    let spec = &call.spec;
    let mut has_booted = false;
    let hypervisor = &*env.hypervisor(spec.hvparams.kind(), ERROR_CONTEXT)?;
    refuse_second_guest(env, spec, ERROR_CONTEXT).await?;
    let run = async |image| {
        has_booted = true;
        boot(host, hypervisor, call, image).await
    };
    let image = ImageUuid(spec.instance.0);
    let result =
        image::with_raw_image(&host.images, image, call.image.as_str(), spec.instance, run).await;
    let cleanup = clean_up(env, spec).await;
    let notes = if has_booted { console_tail(hypervisor, call).await } else { Vec::new() };
    match result.and(cleanup) {
        Ok(warnings) => Ok(CallOutcome { warnings, ..CallOutcome::with_notes(notes) }),
        Err(error) => {
            let code = transfer_fault(&error, ERROR_CONTEXT).code;
            let message = [vec![gantry_wire::ErrorChain(&*error).to_string()], notes].concat();
            Err(Fault::new(code, message.join("\n")).context(ERROR_CONTEXT))
        }
    }
}

impl CallHandler for InstanceRunHelper {
    type Env = GuestHost;

    fn execute<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        run_helper(host, self).boxed()
    }

    /// Kills the guest: the rollback must not start while it runs, and nothing else would stop it.
    fn recover<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Recovery> {
        async move {
            Recovery::Unknown(match clean_up(&host.env, &self.spec).await {
                Ok(_) => "the helper guest was interrupted by a restart of the daemon".to_owned(),
                Err(error) => {
                    transfer_fault(&error, "stop the interrupted helper guest").one_line()
                }
            })
        }
        .boxed()
    }
}
