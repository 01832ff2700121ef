//! Sets up `tracing-subscriber` for the daemon.
//!
//! If stderr is the systemd journal, each line starts with a sd-daemon(3) priority prefix, so that
//! `journalctl -p warning` works. The timestamp is then omitted, because the journal adds its own.

use std::os::fd::AsFd;
use std::{fmt, io};

use gantry_model::ids::replace_uuids;
use gantry_store::Snapshot;
use parking_lot::RwLock;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{self, FormatEvent, FormatFields, Writer};
use tracing_subscriber::fmt::{FmtContext, Layer, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry, registry};

/// systemd sets this to the device and inode of the stream that is connected to the journal.
const JOURNAL_VARIABLE: &str = "JOURNAL_STREAM";

/// A layer that sends spans to a collector of traces.
pub struct TraceSink {
    pub layer: Box<dyn tracing_subscriber::Layer<Registry> + Send + Sync>,
    /// The target of the spans that it needs at level DEBUG.
    pub target: &'static str,
}

/// Logs to stderr at level INFO and above, unless `level`, `debug` or `GANTRY_LOG` (in the syntax
/// of tracing's `Targets`) says otherwise. Later calls do nothing.
pub fn init(json: bool, level: Option<&str>, debug: u8, traces: Option<TraceSink>) {
    let from_env = std::env::var("GANTRY_LOG").ok().and_then(|text| text.parse().ok());
    let mut filter = from_env.unwrap_or_else(|| default_filter(level, debug));
    if let Some(traces) = &traces {
        filter = filter.with_target(traces.target, Level::DEBUG);
    }
    let export = traces.map(|traces| traces.layer);
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(|| NameWriter(std::io::stderr()))
        // Internal errors are printed with `eprintln!`, which panics if stderr is not writable. A
        // full disk under the log file would then kill the daemon's threads.
        .log_internal_errors(false)
        .with_target(false);
    let journal = std::env::var(JOURNAL_VARIABLE).ok();
    let is_journal = journal.is_some_and(|stream_id| is_stream(&stream_id, std::io::stderr()));
    let layer = match (json, is_journal) {
        // JSON is read by programs, so it keeps the IDs.
        (true, true) => {
            layer.with_writer(std::io::stderr).json().map_event_format(PriorityPrefix).boxed()
        }
        (true, false) => layer.with_writer(std::io::stderr).json().boxed(),
        (false, true) => format_for_journal(layer).boxed(),
        (false, false) => layer.with_ansi(false).boxed(),
    };
    // If an embedder has installed a subscriber, keep it.
    let _already_set = registry().with(export).with(layer).with(filter).try_init();
}

/// Builds the filter for the command-line options. openraft's details are of no use to operators.
/// Its API also logs the errors that it returns, such as one per request during shutdown; the store
/// reports those where it handles them.
fn default_filter(level: Option<&str>, debug: u8) -> Targets {
    const RAFT: &str = "openraft=error,openraft::raft=off";
    let text = match (level, debug) {
        (Some("debug"), _) | (None, 1) => "debug,openraft=warn".to_owned(),
        (Some("info"), _) | (None, 0) => format!("info,{RAFT}"),
        (Some(level @ ("warn" | "error")), _) => format!("{level},{RAFT}"),
        (Some(level), _) => level.to_owned(),
        (None, _) => "trace".to_owned(),
    };
    text.parse().unwrap_or_else(|_| Targets::new().with_default(Level::INFO))
}

/// The state in which the names of nodes and instances are looked up for log lines.
static NAME_SOURCE: RwLock<Option<Snapshot>> = RwLock::new(None);

/// Makes log lines use the node and instance names in `state`.
pub(crate) fn set_name_source(state: Snapshot) {
    *NAME_SOURCE.write() = Some(state);
}

/// A writer that replaces IDs with names.
struct NameWriter<W>(W);

impl<W: io::Write> io::Write for NameWriter<W> {
    /// Always writes all of `line`, which is one event.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let snapshot = NAME_SOURCE.read().clone();
        let name = |id| snapshot.as_ref().and_then(|state| state.name_of(id));
        self.0.write_all(replace_uuids(&String::from_utf8_lossy(line), name).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Formats lines for the systemd journal.
fn format_for_journal<S, W>(
    layer: Layer<S, format::DefaultFields, format::Format, W>,
) -> Layer<S, format::DefaultFields, PriorityPrefix<format::Format<format::Full, ()>>, W>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'writer> MakeWriter<'writer> + 'static,
{
    layer.with_ansi(false).without_time().map_event_format(PriorityPrefix)
}

/// Whether `file` is the stream with the ID `DEVICE:INODE`. The variable alone proves nothing,
/// because a process whose stderr was redirected still inherits it.
fn is_stream(stream_id: &str, file: impl AsFd) -> bool {
    let Ok(stat) = nix::sys::stat::fstat(file) else { return false };
    stream_id == format!("{}:{}", stat.st_dev, stat.st_ino)
}

/// A format whose lines begin with their priority.
struct PriorityPrefix<F>(F);

impl<S, N, F> FormatEvent<S, N> for PriorityPrefix<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        ctx: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        write!(writer, "<{}>", priority(*event.metadata().level()))?;
        self.0.format_event(ctx, writer, event)
    }
}

/// The syslog(3) priority for `level`.
fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::MetadataExt;
    use std::sync::Arc;

    use parking_lot::Mutex;
    use uuid::Uuid;

    use super::*;

    #[derive(Clone, Default)]
    struct Journal(Arc<Mutex<Vec<u8>>>);

    impl Write for Journal {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn each_line_of_the_journal_begins_with_its_priority_and_has_no_time() {
        let journal = Journal::default();
        let writer = journal.clone();
        let builder =
            tracing_subscriber::fmt::layer().with_target(false).with_writer(move || writer.clone());
        tracing::subscriber::with_default(registry().with(format_for_journal(builder)), || {
            tracing::error!("the disk is gone");
            tracing::warn!(n = 1, "went on");
            tracing::info!("node is up");
            tracing::debug!("a turn");
        });
        let text = journal.0.lock().clone();
        let text = String::from_utf8(text).expect("text");
        let expected = "<3>ERROR the disk is gone\n<4> WARN went on n=1\n\
                        <6> INFO node is up\n<7>DEBUG a turn\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn errors_that_raft_returns_are_not_logged_twice() {
        let journal = Journal::default();
        let writer = journal.clone();
        let builder =
            tracing_subscriber::fmt::layer().with_target(false).with_writer(move || writer.clone());
        tracing::subscriber::with_default(
            registry().with(format_for_journal(builder)).with(default_filter(None, 0)),
            || {
                tracing::error!(target: "openraft::raft::raft_inner", "channel closed");
                tracing::error!(target: "openraft::core::raft_core", "cannot write");
            },
        );
        assert_eq!(*journal.0.lock(), b"<3>ERROR cannot write\n");
    }

    #[test]
    fn known_ids_are_replaced_with_names() {
        let known = Uuid::from_u128(7);
        let name = |id| (id == known).then(|| "node1".to_owned());
        let line = format!("a-b node={known} other={} é-{known}.", Uuid::from_u128(8));
        let expected = format!("a-b node=node1 other={} é-node1.", Uuid::from_u128(8));
        assert_eq!(replace_uuids(&line, name), expected);
    }

    #[test]
    fn a_stream_is_identified_by_device_and_inode() {
        let file = tempfile::tempfile().expect("a file");
        let metadata = file.metadata().expect("known");
        let stream_id = format!("{}:{}", metadata.dev(), metadata.ino());
        assert!(is_stream(&stream_id, &file));
        let other = tempfile::tempfile().expect("a file");
        assert!(!is_stream(&stream_id, &other));
        assert!(!is_stream("", &file));
    }
}
