//! Keeps requests that take effect late from damaging the work of later operations.
//!
//! An S3 request that timed out or got a server error may still be on its way, even after a retry
//! has succeeded. It can take effect until its signature expires. So a *pending marker* is written
//! before each change that would do harm if it came late, and is removed only if the server has
//! confirmed all requests. After a failure or a crash it stays, and the operations that the change
//! could harm are refused until it expires.
//!
//! No two markers have the same name, so a late request for one marker cannot affect another one.

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use gantry_model::units::{CLOCK_SKEW_MAX, Timestamp};
use serde::Serialize;
use uuid::Uuid;

use crate::error::{BackupError, io_error};
use crate::repository::OpenRepository;

const MINUTE_US: u64 = 60_000_000;

/// For how long a marker allows new requests. With a lower value, a slow server could use up this
/// time to write the marker; a higher one refuses other operations for longer.
const SENDING_US_MAX: u64 = 5 * MINUTE_US;

/// For how long S3 accepts a signed request. Retries reuse the signature.
const SIGNATURE_LIFETIME_US: u64 = 15 * MINUTE_US;

/// The reader of a marker may have a clock that is ahead of the server's.
const MARKER_LIFETIME_US: u64 = SENDING_US_MAX + SIGNATURE_LIFETIME_US + CLOCK_SKEW_MAX.0 * 1000;

/// A kind of change that must not take effect late.
#[derive(Clone, Copy)]
pub(crate) enum Change {
    /// The removal of blobs, which a later backup may store again. It holds up backups.
    Sweep,
    /// The last write of a backup or a prune. A late header could name blobs that are gone, and a
    /// late prune marker could hide the next prune from a backup. It holds up prunes.
    Commit,
    /// A write of the keyring, which would drop the keys of a newer one. It holds up the next one.
    Keyring,
}

impl Change {
    fn marker_prefix(self) -> &'static str {
        match self {
            Self::Sweep => "pending-sweep-",
            Self::Commit => "pending-commit-",
            Self::Keyring => "pending-keyring-",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Sweep => "removal of unused blobs",
            Self::Commit => "write at the end of a backup or a prune",
            Self::Keyring => "write of the repository's keys",
        }
    }
}

/// The time after which a marker does not cover new requests; `None` if the store needs no marker.
#[derive(Clone, Copy)]
pub(crate) struct SendDeadline(Option<Timestamp>);

impl SendDeadline {
    pub(crate) fn has_passed(self) -> bool {
        self.0.is_some_and(|deadline| read_clock() > deadline)
    }
}

#[expect(clippy::disallowed_methods, reason = "S3 requests are signed with this clock")]
pub(crate) fn read_clock() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(since_epoch.as_micros() as u64)
}

fn parse_expiry(name: &str, change: Change) -> Option<Timestamp> {
    let (expiry, _unique) = name.strip_prefix(change.marker_prefix())?.split_once('-')?;
    expiry.parse().ok().map(Timestamp)
}

impl OpenRepository {
    /// Runs `send` under a pending marker. It must not start a request after its deadline.
    pub(crate) fn run_as_pending(
        &self,
        change: Change,
        send: impl FnOnce(SendDeadline) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        if self.store.n_unconfirmed().is_none() {
            return send(SendDeadline(None));
        }
        let now = read_clock();
        let expiry = now.0 + MARKER_LIFETIME_US;
        let marker = format!("{}{expiry}-{}", change.marker_prefix(), Uuid::new_v4());
        self.write(&marker, &())?;
        let n_unconfirmed = self.store.n_unconfirmed();
        let result = send(SendDeadline(Some(Timestamp(now.0 + SENDING_US_MAX))));
        if self.store.n_unconfirmed() == n_unconfirmed {
            // If the marker cannot be removed, it expires.
            let _removed = self.store.remove(&marker);
        }
        result
    }

    /// Writes an object durably, under a pending marker.
    pub(crate) fn write_as_pending(
        &self,
        change: Change,
        name: &str,
        value: &impl Serialize,
    ) -> Result<(), BackupError> {
        self.run_as_pending(change, |deadline| {
            if deadline.has_passed() {
                return Err(io_error("write", name)(io::ErrorKind::TimedOut.into()));
            }
            self.write(name, value)
        })
    }

    /// Fails if an earlier `change` may still take effect. Removes its expired markers.
    pub(crate) fn check_not_pending(&self, change: Change) -> Result<(), BackupError> {
        if self.store.n_unconfirmed().is_none() {
            return Ok(());
        }
        let now = read_clock();
        let names = self.store.list("", change.marker_prefix());
        let mut latest_expiry = None;
        for name in names.map_err(io_error("list", "the pending changes"))? {
            let Some(expiry) = parse_expiry(&name, change) else { continue };
            if expiry > now {
                latest_expiry = latest_expiry.max(Some(expiry));
            } else {
                self.store.remove(&name).map_err(io_error("remove", &name))?;
            }
        }
        match latest_expiry {
            Some(until) => Err(BackupError::Unconfirmed { change: change.description(), until }),
            None => Ok(()),
        }
    }
}
