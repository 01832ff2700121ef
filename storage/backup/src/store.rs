//! The interface to the storage that holds a repository's objects.

use std::io;

use gantry_host::stall::inherit_watchdog;
use gantry_model::units::Timestamp;
use parking_lot::Mutex;

/// The maximum size of an object. The header of an instance with the largest disks takes 1 MiB.
pub(crate) const OBJECT_BYTES_MAX: u64 = 8 << 20;

/// An object store. Names are relative paths. Readers see an object completely or not at all.
pub(crate) trait Store: Send + Sync {
    /// Prepares the location for a new repository. Returns false if it has other content.
    fn create(&self) -> io::Result<bool>;

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    fn has(&self, name: &str) -> io::Result<bool>;

    /// Creates or replaces an object. It is durable after the next [`Store::flush`].
    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Removes an object. Succeeds if there is no such object.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Lists the names in `directory` that start with `prefix`, without the directory. An empty
    /// `directory` is the top level.
    fn list(&self, directory: &str, prefix: &str) -> io::Result<Vec<String>>;

    /// Makes all changes in a directory durable, including those of other processes.
    fn flush(&self, directory: &str) -> io::Result<()>;

    /// Removes temporary files that interrupted writers have left, and versions that have expired.
    fn clean(&self) -> io::Result<()>;

    /// How many attempts to write or remove an object have ended with an unknown outcome, even if a
    /// retry has succeeded. `None` if no change can take effect after its call has returned.
    fn n_unconfirmed(&self) -> Option<u64>;

    /// How many requests should be in flight at once.
    fn n_workers(&self) -> usize;

    /// Set if [`Store::put`] locks objects.
    fn object_lock(&self) -> Option<Box<dyn ObjectLock + '_>> {
        None
    }
}

/// The locks that keep anybody from destroying the current version of an object.
pub(crate) trait ObjectLock: Sync {
    /// When new and extended locks end.
    fn until(&self) -> Timestamp;

    /// Fails unless the server enforces locks. Another one could ignore them, or take the request
    /// of [`Self::extend`] for new content.
    fn check_enabled(&self) -> io::Result<()>;

    /// Locks an object until then. Succeeds if it is locked for longer, or is gone.
    fn extend(&self, name: &str) -> io::Result<()>;
}

pub(crate) fn blob_directories() -> impl Iterator<Item = String> + Send {
    (0..=u8::MAX).map(|first| format!("blobs/{first:02x}"))
}

/// A pool of reusable buffers, because zeroing new ones takes time. It holds at most as many as
/// were in use at once.
#[derive(Default)]
pub(crate) struct BufferPool(Mutex<Vec<Vec<u8>>>);

impl BufferPool {
    /// Returns a buffer with arbitrary length and content.
    pub(crate) fn take(&self) -> Vec<u8> {
        self.0.lock().pop().unwrap_or_default()
    }

    pub(crate) fn recycle(&self, buffer: Vec<u8>) {
        self.0.lock().push(buffer);
    }
}

/// Applies `work` to the items on several threads. The results are in no particular order. If the
/// caller's work is abandoned, the writes of these threads fail too.
pub(crate) fn map_in_parallel<I: Iterator + Send, T: Send, E: Send>(
    n_workers: usize,
    items: I,
    work: impl Fn(I::Item) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    let items = Mutex::new(Some(items));
    let lock = || items.lock();
    let worker = || {
        let results: Result<Vec<T>, E> =
            std::iter::from_fn(|| lock().as_mut()?.next()).map(&work).collect();
        results.inspect_err(|_| *lock() = None)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..n_workers).map(|_| scope.spawn(inherit_watchdog(worker))).collect();
        let mut results = Vec::new();
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(results)
    })
}
