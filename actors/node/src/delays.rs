//! Sockets that interrupt test delays, as in `gnt-debug delay`. A client ends the delay by
//! connecting and then sending a byte or closing the connection.
//!
//! The listener is created when the delay is planned, so that it exists before the job log names
//! it. The delay then takes it over. In between, the actor at `/node/<uuid>/delays` owns it. If
//! that actor or the daemon has restarted, the listener is created again at the same path.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{CallOutcome, CallWithAnswer, DelaySocket, NodeDelay, Recovery};
use gantry_runtime::{Actor, Protocol};
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::calls::CallHandler;
use crate::services::handle::ActorHandle;

/// How long a listener waits for its delay, which starts within milliseconds once its job is in the
/// Raft log. A lower value makes a slow master's delay bind its socket again; a higher one only
/// keeps unused sockets, such as those from `--plan`, for longer.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(60);

/// The mode of a socket's directory, which only the owner may enter.
const DIRECTORY_MODE: u32 = 0o700;

/// The listeners that no delay has taken yet, by path.
#[derive(Default)]
pub(crate) struct DelaySockets(BTreeMap<String, IdleListener>);

struct IdleListener {
    listener: UnixListener,
    since: Instant,
}

impl DelaySockets {
    fn open(&mut self, id: Uuid) -> Result<String, Fault> {
        // Short, because the path of a socket has at most 108 bytes.
        let directory = std::env::temp_dir().join(format!("gantry-delay-{}", id.simple()));
        let path = directory.join("sock").to_string_lossy().into_owned();
        let listener = bind(&path)?;
        self.drop_unused();
        self.put(path.clone(), listener);
        Ok(path)
    }

    fn take(&mut self, path: &str) -> Result<UnixListener, Fault> {
        self.0.remove(path).map_or_else(|| bind(path), |waiting| Ok(waiting.listener))
    }

    fn put(&mut self, path: String, listener: UnixListener) {
        self.0.insert(path, IdleListener { listener, since: Instant::now() });
    }

    fn drop_unused(&mut self) {
        self.0.retain(|path, waiting| {
            let is_recent = waiting.since.elapsed() < UNUSED_TIMEOUT;
            if !is_recent {
                unbind(path);
            }
            is_recent
        });
    }
}

impl Actor for DelaySockets {
    const KIND: &'static str = "delays";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

impl ActorHandle<DelaySockets> {
    /// Creates a socket whose path `id` makes unique, and returns the path.
    pub(crate) async fn open(&self, id: Uuid) -> Result<String, Fault> {
        let opened = self.ask(move |sockets, _| sockets.open(id)).await;
        opened.map_err(|error| error.to_fault("make the socket of a delay"))?
    }

    /// Waits for `duration`, or until a client interrupts the delay.
    pub(crate) async fn wait(
        &self,
        socket: &DelaySocket,
        duration: Duration,
    ) -> Result<CallOutcome, Fault> {
        let path = socket.path.clone();
        let taken = self.ask(move |sockets, _| sockets.take(&path)).await;
        let listener = taken.map_err(|error| error.to_fault("take the socket of a delay"))??;
        let attempted = format!("accept a connection at {}", socket.path);
        // A tokio socket is tied to the thread that registers it, so the actor keeps plain ones.
        let registered = listener.try_clone().and_then(tokio::net::UnixListener::from_std);
        let registered = registered.map_err(|error| io_fault(&attempted, &error))?;
        let started_at = Instant::now();
        let end = started_at + duration;
        let accepted = timeout_at(end, registered.accept()).await;
        let Ok(accepted) = accepted else {
            if socket.keep {
                self.put(socket.path.clone(), listener);
            } else {
                unbind(&socket.path);
            }
            return Ok(CallOutcome::default());
        };
        let (mut connection, _) = accepted.map_err(|error| io_fault(&attempted, &error))?;
        let left = end.saturating_duration_since(Instant::now()).as_secs();
        let mut notes = vec![format!("Received connection, time to go is {left}")];
        // Either data or EOF interrupts the delay. A client that crashes causes EOF.
        let interrupted = timeout_at(end, connection.read(&mut [0])).await.is_ok();
        if interrupted {
            let waited = started_at.elapsed().as_secs();
            notes.push(format!("Interrupted, time spent waiting: {waited}"));
        }
        if socket.keep && !interrupted {
            self.put(socket.path.clone(), listener);
        } else {
            unbind(&socket.path);
        }
        Ok(CallOutcome { notes, ..NodeDelay::outcome(interrupted) })
    }

    fn put(&self, path: String, listener: UnixListener) {
        self.tell(move |sockets, _| sockets.put(path, listener));
    }
}

/// Removes the sockets when the actor stops or fails.
impl Drop for DelaySockets {
    fn drop(&mut self) {
        for path in self.0.keys() {
            unbind(path);
        }
    }
}

fn io_fault(attempted: &str, error: &io::Error) -> Fault {
    Fault::from_error(FaultCode::EnvironmentError, attempted, error)
}

fn bind(path: &str) -> Result<UnixListener, Fault> {
    let attempted = format!("make the socket {path}");
    // A daemon that crashed may have left the socket behind.
    unbind(path);
    let created = match Path::new(path).parent() {
        Some(directory) => std::fs::DirBuilder::new().mode(DIRECTORY_MODE).create(directory),
        None => Ok(()),
    };
    let bound = created.and_then(|()| UnixListener::bind(path));
    let listener = bound.and_then(|listener| listener.set_nonblocking(true).map(|()| listener));
    listener.map_err(|error| io_fault(&attempted, &error))
}

fn unbind(path: &str) {
    for removed in [std::fs::remove_file(path), remove_parent(path)] {
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path, %error, "could not remove the socket of a delay");
            }
            Ok(()) | Err(_) => {}
        }
    }
}

fn remove_parent(path: &str) -> io::Result<()> {
    match Path::new(path).parent() {
        Some(directory) => std::fs::remove_dir(directory),
        None => Ok(()),
    }
}

impl CallHandler for NodeDelay {
    type Env = ActorHandle<DelaySockets>;

    fn execute<'a>(&'a self, sockets: &'a Self::Env) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            if let Some(socket) = &self.socket {
                return sockets.wait(socket, self.duration.into()).await;
            }
            tokio::time::sleep(self.duration.into()).await;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    /// A delay has no side effects, so an interrupted one is repeated in full.
    fn recover<'a>(&'a self, _sockets: &'a Self::Env) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::net::UnixStream;
    use std::sync::atomic::{AtomicU32, Ordering};

    use gantry_runtime::{Platform, RealConfig, System};

    use super::*;
    use crate::services::testing::kill;
    use crate::services::testing::new_system;
    use crate::services::testing::path;

    const LONG: Duration = Duration::from_secs(600);

    /// Returns a unique ID, even across tests that run in parallel.
    fn id() -> Uuid {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let next = NEXT.fetch_add(1, Ordering::Relaxed);
        Uuid::from_u64_pair(std::process::id().into(), next.into())
    }

    /// Starts the actor on real threads, because a simulation has no sockets.
    fn start() -> (System, ActorHandle<DelaySockets>) {
        let system = new_system(Platform::real(RealConfig::default()).expect("threads"));
        let sockets = ActorHandle::<DelaySockets>::default();
        sockets.spawn(&system, &path("/node"), "delays", DelaySockets::default).expect("spawned");
        (system, sockets)
    }

    fn socket_at(path: &str, keep: bool) -> DelaySocket {
        DelaySocket { path: path.to_owned(), keep }
    }

    fn exists(path: &str) -> bool {
        Path::new(path).parent().is_some_and(Path::exists)
    }

    // covers: C33
    #[tokio::test]
    async fn a_byte_or_the_end_of_the_connection_ends_the_wait() {
        for sends in [true, false] {
            let (_system, sockets) = start();
            let path = sockets.open(id()).await.expect("a socket");
            let mut connection = UnixStream::connect(&path).expect("it listens before the wait");
            if sends {
                connection.write_all(b"x").expect("somebody reads");
            } else {
                drop(connection);
            }
            let outcome = sockets.wait(&socket_at(&path, true), LONG).await.expect("waits");
            assert_eq!(NodeDelay::answer(&outcome), Some(&true));
            assert_eq!(outcome.notes.len(), 2, "{outcome:?}");
            assert!(!exists(&path));
        }
    }

    // covers: C33
    #[tokio::test]
    async fn a_silent_connection_does_not_end_the_wait() {
        let (_system, sockets) = start();
        let path = sockets.open(id()).await.expect("a socket");
        let connection = UnixStream::connect(&path).expect("connects");
        let short = Duration::from_millis(20);
        let outcome = sockets.wait(&socket_at(&path, true), short).await.expect("waits");
        assert_eq!(outcome.notes, ["Received connection, time to go is 0"]);
        assert!(NodeDelay::answer(&outcome) != Some(&true) && exists(&path));
        drop(connection);
        assert_eq!(sockets.wait(&socket_at(&path, false), short).await, Ok(CallOutcome::default()));
        assert!(!exists(&path));
    }

    #[tokio::test]
    async fn a_socket_lost_with_its_actor_is_recreated_at_the_same_path() {
        let (system, sockets) = start();
        let path = sockets.open(id()).await.expect("a socket");
        kill(&system, "/node/delays").await;
        assert!(!exists(&path));
        let socket = socket_at(&path, false);
        let wait = sockets.wait(&socket, LONG);
        let interrupt = async {
            let mut connection = loop {
                match UnixStream::connect(&path) {
                    Ok(connection) => break connection,
                    Err(_) => tokio::task::yield_now().await,
                }
            };
            connection.write_all(b"x").expect("somebody reads");
        };
        let (outcome, ()) = tokio::join!(wait, interrupt);
        assert_eq!(NodeDelay::answer(&outcome.expect("waits")), Some(&true));
    }

    #[tokio::test]
    async fn unused_sockets_are_removed() {
        let mut sockets = DelaySockets::default();
        let old = sockets.open(id()).expect("a socket");
        tokio::time::pause();
        tokio::time::advance(UNUSED_TIMEOUT).await;
        let new = sockets.open(id()).expect("a socket");
        assert!(!exists(&old) && exists(&new));
        drop(sockets);
        assert!(!exists(&new));
    }
}
