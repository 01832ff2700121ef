//! What a hypervisor's programs must be able to do.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::Meter;
use gantry_host::process::terminal::Terminal;
use gantry_model::config::GuestSpec;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::facts::FittingVersions;
use gantry_model::units::MiB;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;

use super::record::Guest;
use crate::console::ConsoleHub;
use crate::contract::HvFacts;
use crate::contract::migration::Departure;
use crate::error::HvError;
use crate::resources::{KernelView, Resources};
use crate::socket_reader::read_quietly;

/// The state of a guest as its hypervisor reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    Absent,
    /// It was prepared, and its start has not got any further.
    NeverRan,
    Running,
    Paused,
    /// Stopped for a migration.
    Suspended,
    PoweredOff,
    Rebooted,
    Crashed,
}

/// What not every driver can do.
#[derive(Clone, Copy)]
pub(crate) struct Abilities<'a> {
    pub(crate) console: bool,
    /// [`Driver::observe`] sees a guest that was created and has not run.
    pub(crate) pause: bool,
    pub(crate) mover: Option<&'a dyn Mover>,
}

/// Carries a console in both directions, and ends soon after the guest.
pub(crate) type Pump = BoxFuture<'static, ()>;

/// Calls for one guest never overlap, except for `observe`.
pub(crate) trait Driver: Send + Sync + 'static {
    fn kind(&self) -> HypervisorKind;

    fn abilities(&self) -> Abilities<'_>;

    /// Name and version, or why guests cannot be started.
    fn version(&self) -> BoxFuture<'_, Result<String, HvError>>;

    /// For [`gantry_model::rpc::report::GuestReport::accelerator`].
    fn accelerator(&self) -> &'static str;

    fn resources<'a>(
        &'a self,
        kernel: &'a KernelView,
    ) -> BoxFuture<'a, Result<Resources, HvError>> {
        Box::pin(async { Ok(kernel.resources()) })
    }

    /// See [`crate::Hypervisor::occupied_bytes`].
    fn occupied_bytes(&self, _guest: &Guest) -> u64 {
        0
    }

    /// Where the usage of each guest is counted; `None` for one that has ended.
    fn meters<'a>(&'a self, guests: &'a [Arc<Guest>]) -> BoxFuture<'a, Vec<Option<Meter>>>;

    /// Beyond the rules of the parameters themselves, which have been checked. Gives warnings.
    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>>;

    /// Makes a guest that does not execute yet.
    fn create<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>>;

    /// Lets a guest execute that was created or is paused.
    fn run<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>>;

    /// One answer per guest.
    fn observe<'a>(&'a self, guests: &'a [Arc<Guest>])
    -> BoxFuture<'a, Result<Vec<Seen>, HvError>>;

    /// Asks a guest to shut down. The future may be dropped when time is up.
    fn ask_to_stop<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>>;

    /// Removes whatever there is of a guest, also of half a one, and releases its disks.
    fn destroy<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>>;

    /// Returns when the guest has this much; otherwise it keeps what it had.
    fn set_memory<'a>(&'a self, guest: &'a Guest, to: MiB) -> BoxFuture<'a, Result<(), HvError>>;

    /// Connects to the console of a guest that was created; nothing if it has none.
    fn attach<'a>(
        &'a self,
        _guest: &'a Arc<Guest>,
        _hub: Arc<ConsoleHub>,
    ) -> BoxFuture<'a, Result<Option<Pump>, HvError>> {
        Box::pin(async { Ok(None) })
    }
}

/// Keeps a guest that was sent from changing. After it is dropped, [`Driver::run`] works.
pub(crate) type Sent = Box<dyn Send + Sync>;

/// Moves running guests.
pub(crate) trait Mover: Send + Sync {
    /// Where the guest can go, and why not while it executes. Fails if it cannot become
    /// `configured` on another node.
    fn fits<'a>(
        &'a self,
        guest: &'a Guest,
        configured: &'a GuestSpec,
    ) -> BoxFuture<'a, Result<(FittingVersions, Option<String>), HvError>>;

    /// Returns when all is sent and the guest is paused, also if the daemon dies then.
    fn send<'a>(
        &'a self,
        guest: &'a Guest,
        departure: Departure,
        to: UnixStream,
    ) -> BoxFuture<'a, Result<Sent, HvError>>;

    /// Like [`Driver::create`], from what was sent.
    fn receive<'a>(
        &'a self,
        guest: &'a Guest,
        from: UnixStream,
    ) -> BoxFuture<'a, Result<(), HvError>>;
}

pub(crate) async fn facts_of(driver: &dyn Driver) -> HvFacts {
    let (usable, version, accelerator) = match driver.version().await {
        Ok(version) => (true, version, driver.accelerator()),
        Err(error) => (false, gantry_wire::ErrorChain(&error).to_string(), ""),
    };
    HvFacts { usable, version, accelerator: accelerator.to_owned(), notes: Vec::new() }
}

/// Joins a terminal and a hub until the other end of the terminal is closed.
pub(crate) async fn pump_terminal(Terminal { mut output, mut input }: Terminal, hub: &ConsoleHub) {
    let reading = async {
        while let Ok(true) = read_quietly(&mut output, |bytes| hub.push_output(bytes)).await {}
    };
    let writing = async {
        while input.write_all(&hub.take_input().await).await.is_ok() {}
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = reading => {}
        () = writing => {}
    }
}
