//! The actor at `/node/<uuid>/downloads`, which has a child for each image that is being
//! downloaded.
//!
//! A download outlives the call that starts it. It starts over after a failure of either actor, and
//! after a restart of the daemon, because a power loss may have damaged the end of the file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use gantry_host::stall::{ProgressFlag, WorkLock};
use gantry_http::DownloadProgress;
use gantry_model::config::images::{ImageSource, is_download};
use gantry_model::ids::ImageUuid;
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_runtime::{Actor, Context, Protocol, SpawnError};
use gantry_storage::Content;
use tokio::sync::watch;

use super::Images;
use super::download::{DownloadStatus, ImageDownloadError, download_files};
use super::files::ImageFiles;
use crate::disk::io::Failure;
use crate::env::NodeEnv;
use crate::services::handle::{ActorError, ActorHandle, unused_child_path};
use crate::services::task::{Task, spawn_task};
use crate::services::work_locks::WorkLocks;

/// Longer than any download takes. A download that stalls fails much earlier.
const DOWNLOAD_DAYS_MAX: u64 = 7;

/// Watches a download. The download is canceled when its last handle is dropped.
type DownloadHandle = watch::Receiver<DownloadStatus>;

/// Owns the downloads that are running, or whose result no call has fetched yet.
pub(crate) struct DownloadsActor {
    env: Arc<NodeEnv>,
    downloads: BTreeMap<ImageUuid, DownloadHandle>,
    locks: WorkLocks<ImageUuid>,
}

impl DownloadsActor {
    pub(super) fn factory(env: Arc<NodeEnv>) -> impl Fn() -> Self + Send + 'static {
        let locks = WorkLocks::<ImageUuid>::new();
        move || Self { env: Arc::clone(&env), downloads: BTreeMap::new(), locks: locks.clone() }
    }

    fn get_or_start(
        &mut self,
        image: ImageUuid,
        source: ImageSource,
        ctx: &Context<Self>,
    ) -> Result<DownloadHandle, SpawnError> {
        if let Some(handle) = self.downloads.get(&image) {
            return Ok(handle.clone());
        }
        let (status, handle) = watch::channel(DownloadStatus::default());
        let download = DownloadTask {
            content: self.env.content.clone(),
            files: ImageFiles::new(&self.env.state_dir, image),
            source,
            status,
            lock: self.locks.get(image),
        };
        spawn_task(ctx, unused_child_path(ctx, &image.to_string()), download)?;
        self.downloads.insert(image, handle.clone());
        Ok(handle)
    }
}

impl Actor for DownloadsActor {
    const KIND: &'static str = "downloads";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

impl ActorHandle<DownloadsActor> {
    /// Returns the download of an image, and starts it if there is none.
    pub(crate) async fn get_or_start(
        &self,
        image: ImageUuid,
        source: ImageSource,
    ) -> Result<DownloadHandle, ActorError> {
        let started = self.ask(move |actor, ctx| actor.get_or_start(image, source, ctx)).await?;
        Ok(started?)
    }

    /// Forgets a download, which cancels it once no call waits for it.
    pub(crate) fn end(&self, image: ImageUuid) {
        self.tell(move |actor, _| {
            actor.downloads.remove(&image);
        });
    }
}

struct DownloadTask {
    content: Content,
    files: ImageFiles,
    source: ImageSource,
    status: watch::Sender<DownloadStatus>,
    /// Keeps a thread of an earlier attempt from replacing the files of this one.
    lock: WorkLock,
}

impl DownloadTask {
    async fn download(&self) {
        let content = self.content.clone();
        let work = download_files(content, self.files.clone(), self.source.clone(), &self.status);
        let timeout = Duration::from_secs(DOWNLOAD_DAYS_MAX * 24 * 60 * 60);
        let result = tokio::select! {
            biased;
            () = self.status.closed() => return,
            result = self.lock.clone().run(ProgressFlag::default(), work) => result,
            () = tokio::time::sleep(timeout) => {
                Err(ImageDownloadError::TimedOut { days: DOWNLOAD_DAYS_MAX })
            }
        };
        self.status.send_modify(|status| status.result = Some(result.map_err(Arc::new)));
    }
}

impl Task for DownloadTask {
    const KIND: &'static str = "download";

    fn run(self: Arc<Self>) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move { self.download().await })
    }
}

/// Waits for a download, starting it if necessary. Returns its progress if it is still running
/// after `timeout`.
pub(crate) async fn wait(
    images: &Images,
    image: ImageUuid,
    source: &ImageSource,
    timeout: Duration,
) -> Result<Option<Progress>, Failure> {
    let locations = [Some(&source.image), source.checksums.as_ref(), source.signature.as_ref()];
    if !locations.into_iter().flatten().any(|location| is_download(location)) {
        return Ok(None);
    }
    if !images.can_download {
        return Err(ImageDownloadError::Simulated.into());
    }
    let mut handle = images.downloads.get_or_start(image, source.clone()).await?;
    let ended = handle.wait_for(|status| status.result.is_some());
    let is_running = tokio::time::timeout(timeout, ended).await.is_err();
    let status = handle.borrow().clone();
    if is_running {
        let DownloadProgress { done, total } = status.progress;
        return Ok(Some(Progress {
            activity: Activity::Download,
            done,
            total,
            remaining: None,
            seconds_left: None,
        }));
    }
    images.downloads.end(image);
    // There is no result if the actor has failed too often, or has stopped with the node.
    status.result.ok_or(ImageDownloadError::Stopped)??;
    Ok(None)
}
