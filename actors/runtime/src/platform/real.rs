//! The real platform: actix arbiters, one thread each.

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use super::blocking::Pools;
use super::clock::Clock;
use super::random::Random;
use super::watchdog::{Listeners, Watchdog};
use super::{Executor, ExecutorKind, Inner, Platform};

/// Maximum number of worker threads, to catch typos. Actors do no heavy work themselves, so more
/// threads than cores only add thread hops.
const WORKERS_MAX: usize = 256;

/// Maximum number of threads for `spawn_blocking`, per event loop. They start on demand. Callers
/// limit their own use, but a thread on hung storage never returns, so with tokio's default of 512
/// a few such callers could leave none for the others.
const BLOCKING_THREADS_MAX: usize = 4096;

/// The thread configuration of a real platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RealConfig {
    /// Name of the control thread, as shown by the operating system.
    pub control: String,
    /// Number of worker threads. With 0, all actors run on the control thread.
    pub workers: usize,
    /// Whether the network gets a thread of its own. A busy control actor then cannot delay it,
    /// but messages between them need a thread hop.
    pub has_network_thread: bool,
}

impl Default for RealConfig {
    fn default() -> Self {
        Self { control: "gantry-control".into(), workers: 1, has_network_thread: false }
    }
}

/// Why a real platform could not be started.
#[derive(Debug, thiserror::Error)]
pub enum PlatformError {
    /// A thread could not be spawned.
    #[error("cannot start thread {name}")]
    Thread {
        /// The name of the thread.
        name: String,
        /// The error from the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The tokio runtime of a thread could not be created.
    #[error("cannot make the event loop of thread {name}")]
    EventLoop {
        /// The name of the thread.
        name: String,
        /// The error from the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The number of workers exceeds the limit.
    #[error("{workers} worker threads asked for, at most {WORKERS_MAX} are possible")]
    TooManyWorkers {
        /// The requested number of workers.
        workers: usize,
    },
}

/// The threads of a real platform. Dropping this stops them.
pub(super) struct RealThreads {
    system: actix_rt::System,
    control: Option<JoinHandle<()>>,
    control_runtime: tokio::runtime::Handle,
    network_runtime: Option<tokio::runtime::Handle>,
    /// The watchdog thread exits when this is dropped.
    _watchdog: mpsc::Sender<()>,
}

impl RealThreads {
    /// Returns the tokio runtime of the control thread.
    pub(super) fn control_runtime(&self) -> &tokio::runtime::Handle {
        &self.control_runtime
    }

    /// Returns the network thread's tokio runtime, or the control thread's if there is none.
    pub(super) fn network_runtime(&self) -> &tokio::runtime::Handle {
        self.network_runtime.as_ref().unwrap_or(&self.control_runtime)
    }

    pub(super) fn stop(&self) {
        self.system.stop();
    }
}

impl Drop for RealThreads {
    fn drop(&mut self) {
        self.stop();
        // Do not join: the last handle may be dropped on the control thread itself.
        drop(self.control.take());
    }
}

struct ThreadHandles {
    system: actix_rt::System,
    control_runtime: tokio::runtime::Handle,
    control: actix_rt::ArbiterHandle,
    workers: Vec<actix_rt::ArbiterHandle>,
    network: Option<NetworkThread>,
}

struct NetworkThread {
    arbiter: actix_rt::ArbiterHandle,
    runtime: tokio::runtime::Handle,
}

impl NetworkThread {
    fn start() -> std::io::Result<Self> {
        let event_loop = build_event_loop()?;
        let runtime = event_loop.handle().clone();
        let arbiter = actix_rt::Arbiter::try_with_tokio_rt(move || Ok(event_loop))?.handle();
        Ok(Self { arbiter, runtime })
    }
}

impl Platform {
    /// Starts a platform with real threads, real time and the operating system's randomness.
    ///
    /// # Errors
    /// [`PlatformError::Thread`] or [`PlatformError::EventLoop`] if a thread or its runtime cannot
    /// be created, and [`PlatformError::TooManyWorkers`] if there are more than 256 workers.
    pub fn real(config: RealConfig) -> Result<Self, PlatformError> {
        let RealConfig { control: name, workers, has_network_thread } = config;
        if workers > WORKERS_MAX {
            return Err(PlatformError::TooManyWorkers { workers });
        }
        let (started_tx, started_rx) = mpsc::channel();
        let thread = std::thread::Builder::new().name(name.clone());
        let control = thread
            .spawn({
                let name = name.clone();
                move || run_control_thread(&name, workers, has_network_thread, &started_tx)
            })
            .map_err(|source| PlatformError::Thread { name: name.clone(), source })?;
        let ThreadHandles { system, control_runtime, control: control_arbiter, workers, network } =
            started_rx.recv().unwrap_or_else(|_| {
                let source = std::io::Error::other("the thread ended while it started");
                Err(PlatformError::EventLoop { name, source })
            })?;
        let executor = |arbiter| Executor::new(ExecutorKind::Arbiter(arbiter));
        let control_executor = executor(control_arbiter);
        let workers: Vec<Executor> = workers.into_iter().map(executor).collect();
        let network_runtime = network.as_ref().map(|thread| thread.runtime.clone());
        let network = network.map(|thread| executor(thread.arbiter));
        let executors = std::iter::once(&control_executor).chain(&workers).chain(&network);
        let heartbeats = executors.map(|executor| executor.heartbeat().clone()).collect();
        let pools = Pools::real()?;
        let listeners = Arc::new(Listeners::default());
        let watchdog =
            Watchdog { heartbeats, blocking: pools.watchdog(), listeners: listeners.clone() };
        let watchdog_guard = watchdog.start()?;
        let threads = RealThreads {
            system,
            control: Some(control),
            control_runtime,
            network_runtime,
            _watchdog: watchdog_guard,
        };
        let inner = Inner {
            control: control_executor,
            workers,
            network,
            clock: Clock::real(),
            random: Random::Real,
            pools,
            listeners,
            threads: Some(threads),
            run_state: None,
        };
        Ok(Self { inner: Arc::new(inner) })
    }
}

fn build_event_loop() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .build()
}

/// Runs the actix system and its own arbiter until the platform is dropped.
fn run_control_thread(
    name: &str,
    n_workers: usize,
    has_network_thread: bool,
    started_tx: &mpsc::Sender<Result<ThreadHandles, PlatformError>>,
) {
    let runtime = match build_event_loop() {
        Ok(runtime) => runtime,
        Err(source) => {
            let error = PlatformError::EventLoop { name: name.to_owned(), source };
            return drop(started_tx.send(Err(error)));
        }
    };
    let control_runtime = runtime.handle().clone();
    let runner = actix_rt::System::with_tokio_rt(|| runtime);
    let system = actix_rt::System::current();
    let workers: std::io::Result<Vec<_>> = (0..n_workers)
        .map(|_| {
            actix_rt::Arbiter::try_with_tokio_rt(build_event_loop).map(|arbiter| arbiter.handle())
        })
        .collect();
    let network = has_network_thread.then(NetworkThread::start).transpose();
    let control = system.arbiter().clone();
    let started = match (workers, network) {
        (Ok(workers), Ok(network)) => {
            Ok(ThreadHandles { system, control_runtime, control, workers, network })
        }
        (Err(source), _) => Err(PlatformError::Thread { name: "worker".into(), source }),
        (_, Err(source)) => Err(PlatformError::Thread { name: "network".into(), source }),
    };
    let failed = started.is_err();
    if started_tx.send(started).is_err() || failed {
        return;
    }
    if let Err(error) = runner.run() {
        tracing::error!(%error, "the control thread ended with an error");
    }
}
