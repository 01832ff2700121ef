//! Creates, distributes and uses this node's copies of the cluster's images.
//!
//! Every node may read every copy, because any node may have to install an instance from it.

pub(crate) mod download;
pub(crate) mod downloads;
pub(crate) mod files;
pub(crate) mod uploads;
mod write;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::ImagePaths;
use gantry_host::fs::durable;
use gantry_link::{BulkError, BulkStream};
use gantry_model::config::BulkAddress;
use gantry_model::config::Volume;
use gantry_model::config::images::{ImageContent, ImageSource, strip_query};
use gantry_model::errors::Fault;
use gantry_model::ids::{ImageUuid, InstanceUuid, NodeUuid};
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, ImageAction, ImageAnswer, NodeImage, Recovery, node_path,
};
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_model::units::MiB;
use gantry_runtime::{BulkKind, SpawnError, System};
use gantry_storage::{DumpReader, DumpTarget, DumpWriter, ImageFile};
use gantry_wire::{Access, ErrorChain};

use self::downloads::DownloadsActor;
use self::files::ImageFiles;
use super::disk::{
    await_closed, ensure_not_in_use, recover_by_repeating, storage_of, track_disk_writes,
    write_raw_image,
};
use crate::call_output::Reporter;
use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::attach::detach_all;
use crate::disk::dump_stream::{
    DUMP_TIMEOUT, Sink, Source, TransferControl, copy_dump, read_status, send_status,
};
use crate::disk::io::{
    Canceled, Failure, attach_as_device, is_interruption, run_disk_io, transfer_fault,
};
use crate::env::NodeEnv;
use crate::services::handle::ActorHandle;
use crate::streams::{accept, connect};
use crate::transfers::{StreamWork, Subject};

/// How often a node is asked for an image again after an interruption, and how long apart. This
/// covers a restart of its daemon. More would delay the error if the node is dead.
const FETCH_RETRIES_MAX: u32 = 4;
const FETCH_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The file that becomes the first copy of an image.
const NEW_FILE: &str = "new";

/// A downloaded image that waits to be written to a single disk.
const PREFETCHED_FILE: &str = "prefetched";

/// The contents of a compressed file, if they still have to be converted.
const UNPACKED_FILE: &str = "inner";

/// How often free space is checked. A higher value lets a fast download use up the reserve between
/// checks.
const SPACE_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);

/// The handles of the calls that may download an image.
pub(crate) struct Images {
    env: Arc<NodeEnv>,
    /// False for a simulated node, which has no real network.
    can_download: bool,
    downloads: ActorHandle<DownloadsActor>,
}

impl Images {
    pub(crate) fn new(env: Arc<NodeEnv>, can_download: bool) -> Self {
        Self { env, can_download, downloads: ActorHandle::default() }
    }

    pub(crate) fn start(&self, system: &System) -> Result<(), SpawnError> {
        let make = DownloadsActor::factory(Arc::clone(&self.env));
        self.downloads.spawn(system, &node_path(self.env.node), "downloads", make)
    }
}

/// The bulk stream that sends an image to another node, in dump format.
pub(crate) struct ImageCopy;

impl BulkKind for ImageCopy {
    const KIND: &'static str = "image";
    const ACCESS: Access = Access::Peer;
    type Header = ImageUuid;
}

/// Sends this node's copy of an image.
async fn serve(env: Arc<NodeEnv>, image: ImageUuid, mut stream: BulkStream) {
    let path = ImageFiles::new(&env.state_dir, image).copy_path();
    let stream = &mut stream;
    let served = async {
        let opened = run_disk_io(&env, move || File::open(path)).await;
        send_status(stream, opened.as_ref().err()).await?;
        let Ok(file) = opened else { return Ok(stream.writer.finish().await?) };
        let source = Source::Local(DumpReader::new(file, u64::MAX, 0));
        copy_dump(&env, source, Sink::Stream(stream), TransferControl::without_call()).await
    };
    if let Err(error) = served.await {
        tracing::info!(%image, error = %ErrorChain(&*error), "sending an image was interrupted");
    }
}

/// Stores the first copy of an image. Runs `make`, which writes the file [`NEW_FILE`], unless an
/// earlier attempt has already succeeded.
async fn store_first_copy(
    env: &NodeEnv,
    files: ImageFiles,
    make: impl Future<Output = Result<CallOutcome, Failure>>,
) -> Result<CallOutcome, Failure> {
    let copy = files.copy_path();
    let existing = run_disk_io(env, move || ImageFiles::checksum_file(&copy)).await?;
    let outcome = if existing.is_none() { make.await? } else { CallOutcome::default() };
    let keep = move || {
        let content = existing.map_or_else(|| files.commit(NEW_FILE, None), Ok)?;
        files.remove_temporary()?;
        if files.is_iso()? {
            return Ok(ImageAnswer::StoredIso(content));
        }
        Ok(ImageAnswer::Stored(content))
    };
    let answer = NodeImage::outcome(run_disk_io(env, keep).await?).answer;
    Ok(CallOutcome { answer, ..outcome })
}

async fn verify_and_convert(
    env: &NodeEnv,
    files: ImageFiles,
    source: &ImageSource,
) -> Result<CallOutcome, Failure> {
    let (path, notes) = download::verify(env, &files, source).await?;
    let [new, inner] = [NEW_FILE, UNPACKED_FILE].map(|name| files.path(name));
    let create = move || Ok((files.create(NEW_FILE)?, files.create(UNPACKED_FILE)?));
    let (raw, unpacked) = run_disk_io(env, create).await?;
    // Errors name our local file, which means nothing to the user, so `explain` replaces the name.
    let [local_path, local_inner] = [&path, &inner].map(|path| path.display().to_string());
    let convert = move || {
        let image = if ImageFile::decompress_nested_image(&path, &unpacked, &inner)? {
            inner
        } else {
            path
        };
        ImageFile::open(&image, &ImagePaths::allow_all())?.convert_to_raw(&raw, &new)
    };
    let converted = env.content.run_blocking("convert an image", convert).await;
    let source_name = strip_query(&source.image);
    let explain = |error| {
        ErrorChain(&error)
            .to_string()
            .replace(&local_path, source_name)
            .replace(&local_inner, source_name)
    };
    converted.map_err(explain)?;
    Ok(CallOutcome::with_notes(notes))
}

/// Calls `work` with a temporary raw copy of an image that the cluster does not store. `location`
/// is a path or a URL.
pub(crate) async fn with_raw_image<T>(
    images: &Images,
    image: ImageUuid,
    location: &str,
    instance: InstanceUuid,
    work: impl AsyncFnOnce(std::path::PathBuf) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let env = &images.env;
    let files = ImageFiles::new(&env.state_dir, image);
    let run = async {
        let prefetched = files.path(PREFETCHED_FILE);
        if run_disk_io(env, move || prefetched.try_exists()).await? {
            return work(files.path(PREFETCHED_FILE)).await;
        }
        make_raw(images, image, location, instance).await?;
        work(files.path(NEW_FILE)).await
    };
    let result = run.await;
    let removed = run_disk_io(env, move || files.remove_all()).await;
    result.and_then(|value| removed.map(|()| value))
}

/// Downloads an image and converts it to the raw file [`NEW_FILE`].
async fn make_raw(
    images: &Images,
    image: ImageUuid,
    location: &str,
    instance: InstanceUuid,
) -> Result<(), Failure> {
    let env = &images.env;
    let (checksum, checksums, signature, keyring) = Default::default();
    let source =
        ImageSource { image: location.to_owned(), checksum, checksums, signature, keyring };
    let mut deadline = call_deadline(DUMP_TIMEOUT);
    let make = async {
        let mut reporter = Reporter::new(&env.call_output, instance);
        while let Some(progress) =
            downloads::wait(images, image, &source, SPACE_CHECK_INTERVAL).await?
        {
            reporter.report(progress);
            if deadline.state() == gantry_hv::DeadlineState::Canceled {
                return Err(Canceled.into());
            }
            // A download has its own stall timeout.
            gantry_host::stall::report_progress();
        }
        verify_and_convert(env, ImageFiles::new(&env.state_dir, image), &source).await.map(drop)
    };
    let result = tokio::select! {
        biased;
        result = make => result,
        Err(error) = watch_space(env, image) => Err(error),
    };
    images.downloads.end(image);
    result
}

/// Writes the file [`PREFETCHED_FILE`]. After a failure, removes all files of the image.
async fn prefetch(
    images: &Images,
    image: ImageUuid,
    url: &str,
    instance: InstanceUuid,
    size_max: MiB,
) -> Result<(), Failure> {
    let env = &images.env;
    let files = ImageFiles::new(&env.state_dir, image);
    let [new, prefetched] = [NEW_FILE, PREFETCHED_FILE].map(|part| files.path(part));
    let keep = move || {
        let size = MiB(new.metadata()?.len().div_ceil(MiB(1).bytes()));
        if size > size_max {
            return Err(io::Error::other(format!("it has {size}, but disk 0 only {size_max}")));
        }
        durable::rename(&new, &prefetched)
    };
    let fetched = async {
        make_raw(images, image, url, instance).await?;
        run_disk_io(env, keep).await
    };
    let fetched = fetched.await;
    if fetched.is_err() {
        run_disk_io(env, move || files.remove_all()).await?;
    }
    fetched
}

async fn capture(env: &NodeEnv, files: ImageFiles, disk: &Volume) -> Result<CallOutcome, Failure> {
    let storage = env.storage.get(disk.template())?;
    let device = attach_as_device(&*storage, disk).await?;
    let copied = async {
        let (from, to) =
            run_disk_io(env, move || Ok((File::open(device)?, files.create(NEW_FILE)?))).await?;
        let source = Source::Local(DumpReader::new(from, u64::MAX, 0));
        let copy = to.try_clone()?;
        let sink = Sink::Local(DumpWriter::new(to, DumpTarget::File));
        copy_dump(env, source, sink, call_deadline(DUMP_TIMEOUT).into()).await?;
        // The size of an image is a whole number of MiB.
        run_disk_io(env, move || {
            copy.set_len(copy.metadata()?.len().next_multiple_of(MiB(1).bytes()))?;
            copy.sync_all()
        })
        .await
    };
    let copied = copied.await;
    // If the device stays open, detaching it produces a warning.
    let _open = await_closed(&*storage, disk).await;
    let warnings = detach_all(env, std::slice::from_ref(disk)).await;
    copied.map(|()| CallOutcome { warnings, ..CallOutcome::default() })
}

/// The file that a fetch writes to. Each instance has its own, because they fetch concurrently.
fn fetched_part(instance: Option<InstanceUuid>) -> String {
    instance.map_or_else(|| "fetched".to_owned(), |instance| instance.to_string())
}

/// Copies an image from the first node in `from` that can provide it.
async fn fetch(
    env: &NodeEnv,
    image: ImageUuid,
    content: &ImageContent,
    from: &[(NodeUuid, BulkAddress)],
    instance: Option<InstanceUuid>,
) -> Result<CallOutcome, Failure> {
    let files = ImageFiles::new(&env.state_dir, image);
    let part = fetched_part(instance);
    let copy = files.copy_path();
    let bytes = content.size.bytes();
    if run_disk_io(env, move || Ok(copy.metadata().is_ok_and(|metadata| metadata.len() == bytes)))
        .await?
    {
        return Ok(CallOutcome::default());
    }
    let fetch_from = async |node: NodeUuid, address: &BulkAddress| {
        let mut stream = connect::<ImageCopy>(env.link.get(), node, address, &image).await?;
        let first = read_status(&mut stream).await??;
        let new_files = files.clone();
        let name = part.clone();
        let file = run_disk_io(env, move || {
            new_files.create(&name).and_then(|file| file.set_len(bytes).map(|()| file))
        });
        let sink = DumpWriter::new(file.await?, DumpTarget::Disk { bytes, is_blank: true });
        let source = Source::Stream(&mut stream, Some(first));
        copy_dump(env, source, Sink::Local(sink), call_deadline(DUMP_TIMEOUT).into()).await?;
        let files = files.clone();
        let name = part.clone();
        let content = content.clone();
        run_disk_io(env, move || files.commit(&name, Some(&content))).await
    };
    let mut warnings = Vec::new();
    let mut sources: VecDeque<_> =
        from.iter().map(|(node, address)| (*node, address.clone(), 0)).collect();
    while let Some((node, address, n_retries)) = sources.pop_front() {
        if n_retries > 0 {
            tokio::time::sleep(FETCH_RETRY_DELAY).await;
            gantry_host::stall::report_progress();
        }
        let Err(error) = fetch_from(node, &address).await else {
            return Ok(CallOutcome { warnings, ..CallOutcome::default() });
        };
        if error.is::<Canceled>() {
            return Err(error);
        }
        if is_interruption(&error) && n_retries < FETCH_RETRIES_MAX {
            sources.push_back((node, address, n_retries + 1));
        } else {
            warnings.push(format!("No image from {}: {}", address.daemon, ErrorChain(&*error)));
        }
    }
    if from.is_empty() {
        warnings.push("this node has lost its copy, and no online node has another".into());
    }
    Err(warnings.join("; ").into())
}

/// Returns an error once the file system is nearly full. Neither downloads nor other nodes check
/// the free space.
async fn watch_space(env: &NodeEnv, image: ImageUuid) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
        let files = ImageFiles::new(&env.state_dir, image);
        run_disk_io(env, move || files.check_reserve()).await?;
    }
}

async fn perform(images: &Images, call: &NodeImage) -> Result<CallOutcome, Failure> {
    let env = &images.env;
    let image = call.image;
    let files = ImageFiles::new(&env.state_dir, call.image);
    match &call.action {
        ImageAction::Download { source, report_after } => {
            Ok(match downloads::wait(images, image, source, (*report_after).into()).await? {
                Some(progress) => {
                    NodeImage::outcome(ImageAnswer::Downloading).with_progress(progress)
                }
                None => CallOutcome::default(),
            })
        }
        ImageAction::Prefetch { url, instance, size_max } => {
            prefetch(images, image, url, *instance, *size_max).await?;
            Ok(CallOutcome::default())
        }
        ImageAction::Store { source } => {
            store_first_copy(env, files.clone(), verify_and_convert(env, files, source)).await
        }
        ImageAction::Capture { disk } => {
            let start = Progress::new(Activity::Dump { disk: disk.index }, 0, disk.size.bytes());
            let copy = track_disk_writes(env, disk, start, capture(env, files.clone(), disk));
            store_first_copy(env, files, copy).await
        }
        ImageAction::Fetch { content, from, instance } => {
            let fetched = fetch(env, image, content, from, *instance);
            let Some(instance) = instance else { return fetched.await };
            let start = Progress::new(Activity::Download, 0, content.size.bytes());
            Reporter::new(&env.call_output, *instance).track_writes(start, fetched).await
        }
        ImageAction::Write { disk } => {
            let storage = env.storage.get(disk.template())?;
            write_raw_image(env, &*storage, disk, files.copy_path()).await?;
            Ok(CallOutcome::default())
        }
        ImageAction::Remove => {
            images.downloads.end(image);
            run_disk_io(env, move || files.remove_all().map(|()| CallOutcome::default())).await
        }
    }
}

impl CallHandler for NodeImage {
    type Env = Images;

    fn execute<'a>(&'a self, images: &'a Images) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &images.env;
        async move {
            let (attempted, disk) = match &self.action {
                ImageAction::Download { .. } | ImageAction::Prefetch { .. } => {
                    ("download the image", None)
                }
                ImageAction::Store { .. } => ("verify and store the image", None),
                ImageAction::Capture { disk } => ("make an image of disk 0", Some(disk)),
                ImageAction::Fetch { .. } => ("get the image from another node", None),
                ImageAction::Write { disk } => ("write the image to disk 0", Some(disk)),
                ImageAction::Remove => ("remove the image", None),
            };
            // A prefetch monitors free space and removes its own files.
            let takes_space = !matches!(
                self.action,
                ImageAction::Write { .. } | ImageAction::Prefetch { .. } | ImageAction::Remove
            );
            if let Some(disk) = disk {
                storage_of(env, disk, attempted)?;
                ensure_not_in_use(env, disk, attempted).await?;
            }
            let result = tokio::select! {
                biased;
                result = perform(images, self) => result,
                Err(error) = watch_space(env, self.image), if takes_space => Err(error),
            };
            // A partial copy must not keep the file system full.
            if let (Err(_), ImageAction::Fetch { instance, .. }) = (&result, &self.action) {
                let part =
                    ImageFiles::new(&env.state_dir, self.image).path(&fetched_part(*instance));
                let removed = run_disk_io(env, move || durable::remove(&part)).await;
                removed.map_err(|error| transfer_fault(&error, attempted))?;
            }
            result.map_err(|error| transfer_fault(&error, attempted))
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _images: &'a Images) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

/// Serves the copies of images to all nodes of the cluster.
pub(crate) fn accept_streams(system: &System, env: &Arc<NodeEnv>) -> Result<(), BulkError> {
    accept::<ImageCopy, (), Infallible>(
        system,
        env,
        |_, _, _| Ok(()),
        |env, peer, image, stream| {
            let future = serve(Arc::clone(env), image, stream).boxed();
            let work = StreamWork { subject: Subject::Image(image), writes_here: false, future };
            env.transfers.serve(peer.node.into(), move |_| Ok(work));
        },
    )
}
