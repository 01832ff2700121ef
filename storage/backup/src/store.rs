//! What a place promises that keeps the objects of a repository.

use std::io;
use std::sync::{Mutex, PoisonError};

/// Largest object. The header of an instance with the largest disks has 1 MiB.
pub(crate) const OBJECT_BYTES_MAX: u64 = 8 << 20;

/// Names are relative paths. Readers see an object completely or not at all.
pub(crate) trait Store: Send + Sync {
    /// Prepares the place for a new repository. False if it contains something else.
    fn create(&self) -> io::Result<bool>;

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    fn has(&self, name: &str) -> io::Result<bool>;

    /// Replaces an object of that name. It is durable after the next [`Store::flush`].
    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Succeeds if there is no such object.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// The names in a directory that begin like this, without the directory.
    fn list(&self, directory: &str, prefix: &str) -> io::Result<Vec<String>>;

    /// Makes all changes in a directory durable, including those of other processes.
    fn flush(&self, directory: &str) -> io::Result<()>;

    /// Removes what interrupted writers have left.
    fn clean(&self) -> io::Result<()>;

    /// How many requests should be under way at once.
    fn n_workers(&self) -> usize;
}

pub(crate) fn blob_directories() -> impl Iterator<Item = String> + Send {
    (0..=u8::MAX).map(|first| format!("blobs/{first:02x}"))
}

/// Buffers that are used again, because clearing new ones takes time. There are at most as many as
/// were in use at once.
#[derive(Default)]
pub(crate) struct Buffers(Mutex<Vec<Vec<u8>>>);

impl Buffers {
    /// With any length and content.
    pub(crate) fn take(&self) -> Vec<u8> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).pop().unwrap_or_default()
    }

    pub(crate) fn give(&self, buffer: Vec<u8>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(buffer);
    }
}

/// Works on the items in several threads. The results are in no particular order.
pub(crate) fn in_parallel<I: Iterator + Send, T: Send, E: Send>(
    n_workers: usize,
    items: I,
    work: impl Fn(I::Item) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    let items = Mutex::new(Some(items));
    let lock = || items.lock().unwrap_or_else(PoisonError::into_inner);
    let worker = || {
        let all: Result<Vec<T>, E> =
            std::iter::from_fn(|| lock().as_mut()?.next()).map(&work).collect();
        all.inspect_err(|_| *lock() = None)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..n_workers).map(|_| scope.spawn(worker)).collect();
        let mut all = Vec::new();
        for thread in threads {
            all.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(all)
    })
}
