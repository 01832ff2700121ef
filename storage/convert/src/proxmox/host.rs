//! A guest on a Proxmox host, which is this machine or is reached over ssh.
//!
//! The host's own tools find the volumes, and its `qemu-nbd` reads them. So every kind of storage
//! works, linked clones and chains of snapshots are resolved there, and only raw content arrives.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::time::Duration;

use gantry_host::nbd::NbdClient;
use gantry_host::{BulkWriter, tail};
use serde::Deserialize;

use super::board::parse_version;
use super::disks::Volume;
use super::{Guest, Origin};
use crate::error::ConvertError;
use crate::import::dumps::Dumps;
use crate::import::{DiskSource, report_start};
use crate::machine::Machine;
use crate::{EventCallback, files};

const SCRIPT: &str = include_str!("host.sh");

/// How long the host may be silent. It includes the time to type a password.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);

/// The longest answer other than a disk. A thousand tasks take a quarter of it.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// The size of one read, and how many are in flight. Together they must fill a fast link with a few
/// milliseconds of delay; an interruption repeats little either way.
const READ_BYTES: usize = 1 << 20;
const READS_AT_ONCE: usize = 16;

/// The kinds of tasks that write to no disk of a stopped guest.
const HARMLESS_TASKS: [&str; 4] = ["spiceproxy", "termproxy", "vncproxy", "vzdump"];

/// How the script is started on a host.
struct Host {
    /// ssh with its arguments and the destination; empty for this machine.
    prefix: Vec<String>,
    name: String,
}

/// One run of the script. Its standard input and output are the socket.
struct Session {
    child: Child,
    socket: UnixStream,
    messages: File,
}

#[derive(Deserialize)]
struct Task {
    upid: String,
    #[serde(rename = "type")]
    kind: String,
    starttime: u64,
}

pub(crate) struct HostGuest {
    host: Host,
    vmid: String,
    config: String,
    volumes: Vec<Volume>,
}

impl Host {
    fn new(ssh: &[String], destination: Option<&str>) -> Self {
        let Some(destination) = destination else {
            return Self { prefix: Vec::new(), name: "this machine".to_owned() };
        };
        let mut prefix = if ssh.is_empty() { vec!["ssh".to_owned()] } else { ssh.to_vec() };
        let options = ["-T", "-oConnectTimeout=20", "-oServerAliveInterval=15", "--", destination];
        prefix.extend(options.map(str::to_owned));
        Self { prefix, name: destination.to_owned() }
    }

    fn start(&self, arguments: &[&str]) -> io::Result<Session> {
        let words = [&["sh", "-c", SCRIPT, "gantry"], arguments].concat();
        let line = shlex::try_join(words).map_err(io::Error::other)?;
        let local = ["/bin/sh".to_owned(), "-c".to_owned()];
        let prefix = if self.prefix.is_empty() { &local[..] } else { &self.prefix };
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let messages = tempfile::tempfile()?;
        #[expect(
            clippy::disallowed_methods,
            reason = "ssh needs the user's terminal and agent; the socket has the deadline"
        )]
        let mut command = std::process::Command::new(&prefix[0]);
        command.args(&prefix[1..]).arg(line).stderr(messages.try_clone()?);
        command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs));
        let child = command.spawn();
        let child = child.map_err(|error| io::Error::other(format!("{}: {error}", prefix[0])))?;
        Ok(Session { child, socket, messages })
    }

    fn error(&self, attempt: &str, reason: impl ToString) -> ConvertError {
        let reason = reason.to_string();
        ConvertError::Host { attempt: attempt.to_owned(), host: self.name.clone(), reason }
    }

    /// Returns what the script prints.
    fn ask(&self, attempt: &str, arguments: &[&str]) -> Result<String, ConvertError> {
        let session = self.start(arguments).map_err(|error| self.error(attempt, error))?;
        let mut answer = Vec::new();
        let read = (&session.socket).take(ANSWER_BYTES_MAX).read_to_end(&mut answer);
        let read = read.and_then(|n_bytes| match n_bytes as u64 {
            ANSWER_BYTES_MAX => Err(io::Error::other("its answer is too long")),
            _ => Ok(()),
        });
        session.finish(read).map_err(|reason| self.error(attempt, reason))?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }
}

impl Session {
    /// Ends the script. `outcome` is how the conversation went. Returns why either has failed.
    fn finish(mut self, outcome: io::Result<()>) -> Result<(), String> {
        // The script ends with its input, and closes its output once it has cleaned up.
        let _closed = self.socket.shutdown(Shutdown::Write);
        let is_silent =
            outcome.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        let rest = (READ_BYTES * (READS_AT_ONCE + 1)) as u64;
        let has_ended = !is_silent
            && io::copy(&mut (&self.socket).take(rest), &mut io::sink()).is_ok_and(|n| n < rest);
        if !has_ended {
            let _gone = self.child.kill();
        }
        let status = self.child.wait().map_err(|error| error.to_string())?;
        let mut messages = vec![0; 8192];
        let n_bytes = self.messages.read_at(&mut messages, 0).unwrap_or_default();
        let messages = tail(&messages[..n_bytes]).lines().collect::<Vec<_>>().join(" ");
        match outcome {
            Ok(()) if status.success() => Ok(()),
            _ if is_silent => Err(format!("no answer for {} seconds", ANSWER_TIMEOUT.as_secs())),
            _ if !status.success() && !messages.trim().is_empty() => {
                Err(messages.trim().to_owned())
            }
            Ok(()) => Err(format!("the command ended with {status}")),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err("the connection was closed".to_owned())
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

impl HostGuest {
    pub(crate) fn open(
        ssh: &[String],
        destination: Option<&str>,
        vmid: u32,
    ) -> Result<(Machine, Self), ConvertError> {
        let host = Host::new(ssh, destination);
        let vmid = vmid.to_string();
        let config = host.ask(&format!("read guest {vmid}"), &["config", &vmid])?;
        let version = host.ask("find the version of QEMU", &["version"])?;
        let qemu = version.split_whitespace().find_map(parse_version);
        let guest = super::read(&config, &Origin { qemu, saved_drives: None });
        let Guest { mut machine, volumes } =
            guest.map_err(|error| ConvertError::invalid(format!("{vmid}.conf"), error))?;
        if machine.name.is_empty() {
            machine.name = format!("vm{vmid}");
        }
        Ok((machine, Self { host, vmid, config, volumes }))
    }

    fn copy_disk(
        &self,
        index: usize,
        dumps: &mut Dumps,
        report: EventCallback<'_>,
    ) -> Result<(), ConvertError> {
        let volume = &self.volumes[index];
        let attempt = format!("read {}", volume.id);
        let session = self.host.start(&["serve", &volume.id, volume.format]);
        let session = session.map_err(|error| self.host.error(&attempt, error))?;
        let (read, written) = match receive_disk(&session.socket, index, dumps, report) {
            Ok(()) => (Ok(()), Ok(())),
            Err(CopyError::Read(error)) => (Err(error), Ok(())),
            Err(CopyError::Write(error)) => (Ok(()), Err(error)),
        };
        let finished = session.finish(read).map_err(|reason| self.host.error(&attempt, reason));
        written.and(finished)
    }
}

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Write(#[from] ConvertError),
}

fn receive_disk(
    socket: &UnixStream,
    index: usize,
    dumps: &mut Dumps,
    report: EventCallback<'_>,
) -> Result<(), CopyError> {
    let mut disk = NbdClient::negotiate(socket.try_clone()?, "", None)?;
    report_start(index, disk.length(), report);
    let dump = dumps.open_dump(index)?;
    let writer = BulkWriter::sparse(&dump.file);
    let mut buffer = vec![0; READ_BYTES * READS_AT_ONCE];
    let mut done = dumps.offset();
    while done < disk.length() {
        let mut reads = Vec::new();
        for piece in buffer.chunks_mut(READ_BYTES) {
            let Some(part) = disk.next_part(done)? else {
                done = disk.length();
                break;
            };
            let start = part.start.max(done);
            done = part.end.min(start + READ_BYTES as u64);
            reads.push((start, &mut piece[..(done - start) as usize]));
        }
        disk.read_scattered(
            reads.iter_mut().map(|(start, bytes)| (*start, &mut **bytes)).collect(),
        )?;
        for (start, bytes) in reads {
            files::write_nonzero(&writer, start, bytes).map_err(dump.write_error())?;
        }
        dumps.advance(done, [&dump])?;
    }
    dump.set_length(disk.length())?;
    Ok(dump.flush()?)
}

impl DiskSource for HostGuest {
    /// Block devices do not show when they were written. But a start, a rollback or a move of a
    /// disk is a task, which the host remembers.
    fn stamp(&self, _: &Machine) -> Result<String, ConvertError> {
        let Self { host, vmid, .. } = self;
        let attempt = format!("check guest {vmid}");
        if host.ask(&attempt, &["status", vmid])?.trim() != "status: stopped" {
            let text = format!("guest {vmid} is running; stop it with `qm shutdown {vmid}` first");
            return Err(ConvertError::NotStopped(text));
        }
        if host.ask(&attempt, &["config", vmid])? != self.config {
            return Err(ConvertError::SourceChanged);
        }
        let tasks = host.ask(&attempt, &["tasks", vmid])?;
        let tasks: Vec<Task> =
            serde_json::from_str(&tasks).map_err(|error| host.error(&attempt, error))?;
        let writing =
            tasks.into_iter().filter(|task| !HARMLESS_TASKS.contains(&task.kind.as_str()));
        let last_task = writing.map(|task| (task.starttime, task.upid)).max();
        let mut arguments = vec!["stat"];
        arguments.extend(self.volumes.iter().map(|volume| volume.id.as_str()));
        let files = host.ask(&attempt, &arguments)?;
        let config = ring::digest::digest(&ring::digest::SHA256, self.config.as_bytes());
        Ok(format!("{config:?} {last_task:?} {files}"))
    }

    fn copy(
        &self,
        _: &Machine,
        dumps: &mut Dumps,
        report: EventCallback<'_>,
    ) -> Result<(), ConvertError> {
        for index in 0..self.volumes.len() {
            if !dumps.is_complete(index) {
                self.copy_disk(index, dumps, report)?;
                dumps.complete([index])?;
            }
        }
        Ok(())
    }
}
