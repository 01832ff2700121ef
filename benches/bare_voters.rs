//! The lower bound of a commit: three redb files and UDP datagrams, without Gantry and openraft.
//!
//! The harness is the leader, and each follower is a child process. There are no elections, no
//! encryption, no encoding and no state machine.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;

use anyhow::Context as _;
use gantry_store::PAGE_CACHE_BYTES;
use redb::{Database, ReadableTableMetadata as _, TableDefinition};
use tempfile::TempDir;

use crate::child::{PeerProcess, cpu_us, print_to_parent, wait_for_parent};
use crate::daemon_fixture::create_bench_dir;
use crate::udp_peer::READ_TIMEOUT;

const RECORDS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("records");

/// The largest payload of a UDP datagram, and thus the most that one commit can hold.
const DATAGRAM_BYTES_MAX: usize = 65_507;

/// A redb file of equally long records, written like the log and the node's journal.
pub(crate) struct RecordFile {
    database: Database,
    record_bytes: usize,
}

impl RecordFile {
    pub(crate) fn create(path: &Path, record_bytes: usize) -> anyhow::Result<Self> {
        let database = Database::builder().set_cache_size(PAGE_CACHE_BYTES).create(path);
        let database = database.with_context(|| format!("create {}", path.display()))?;
        Ok(Self { database, record_bytes })
    }

    /// Splits `records` into single records, and appends them with one two-phase commit.
    pub(crate) fn append(&self, records: &[u8]) -> anyhow::Result<()> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_two_phase_commit(true);
        {
            let mut table = transaction.open_table(RECORDS)?;
            let first_index = table.len()?;
            for (index, record) in (first_index..).zip(records.chunks(self.record_bytes)) {
                table.insert(index, record)?;
            }
        }
        Ok(transaction.commit()?)
    }
}

/// Runs a follower that writes to the file `path`.
pub(crate) fn serve(path: &Path, record_bytes: usize) -> anyhow::Result<()> {
    let log = RecordFile::create(path, record_bytes)?;
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    print_to_parent(&socket.local_addr()?.to_string())?;
    std::thread::spawn(move || follow(&socket, &log).expect("a follower has failed"));
    wait_for_parent();
    Ok(())
}

/// Flushes and acknowledges one datagram after the other.
fn follow(socket: &UdpSocket, log: &RecordFile) -> anyhow::Result<()> {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let (n_bytes, leader) = socket.recv_from(&mut buffer)?;
        log.append(&buffer[..n_bytes])?;
        socket.send_to(&[1], leader)?;
    }
}

struct Follower {
    process: PeerProcess,
    address: SocketAddr,
    n_flushed: u64,
}

/// A leader and two followers.
pub(crate) struct BareVoters {
    log: RecordFile,
    socket: UdpSocket,
    followers: Vec<Follower>,
    n_commits: u64,
    /// Declared last, so that it is removed after the followers have ended.
    _dir: TempDir,
}

impl BareVoters {
    /// Starts three voters with empty logs, whose records have `record_bytes` bytes each.
    pub(crate) fn start(record_bytes: usize) -> anyhow::Result<Self> {
        let dir = create_bench_dir()?;
        let mut followers = Vec::new();
        for name in ["follower1", "follower2"] {
            let path = dir.path().join(name);
            let path = path.to_str().context("the path is not UTF-8")?;
            let process = PeerProcess::start(&["follower", path, &record_bytes.to_string()])?;
            let address = process.first_line.parse()?;
            followers.push(Follower { process, address, n_flushed: 0 });
        }
        let log = RecordFile::create(&dir.path().join("leader"), record_bytes)?;
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self { log, socket, followers, n_commits: 0, _dir: dir })
    }

    /// Returns when the leader and one follower have flushed `n_records` new records.
    pub(crate) fn commit(&mut self, n_records: usize) -> anyhow::Result<()> {
        // The slower follower may be one commit behind. More could overflow its socket's buffer.
        while self.followers.iter().any(|follower| follower.n_flushed + 1 < self.n_commits) {
            self.receive_acknowledgement()?;
        }
        let records = vec![7; n_records * self.log.record_bytes];
        for follower in &self.followers {
            self.socket.send_to(&records, follower.address)?;
        }
        self.n_commits += 1;
        self.log.append(&records)?;
        while self.followers.iter().all(|follower| follower.n_flushed < self.n_commits) {
            self.receive_acknowledgement()?;
        }
        Ok(())
    }

    /// Waits until both followers have flushed everything, and returns the CPU time of all voters.
    pub(crate) fn settled_cpu_us(&mut self) -> anyhow::Result<f64> {
        while self.followers.iter().any(|follower| follower.n_flushed < self.n_commits) {
            self.receive_acknowledgement()?;
        }
        let mut used_us = cpu_us(std::process::id())?;
        for follower in &self.followers {
            used_us += follower.process.cpu_us()?;
        }
        Ok(used_us)
    }

    fn receive_acknowledgement(&mut self) -> anyhow::Result<()> {
        let (_, sender) = self.socket.recv_from(&mut [0]).context("wait for a follower")?;
        let follower = self.followers.iter_mut().find(|follower| follower.address == sender);
        follower.with_context(|| format!("{sender} is not a follower"))?.n_flushed += 1;
        Ok(())
    }
}
