//! Runs shell commands and stores files for administrators.
//!
//! The commands and files are not checked. The link has checked the sender's role, and an
//! administrator is root on all nodes anyway (`docs/security.md`).

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_host::fs::durable;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{PutFile, RunShell, UploadImage};
use gantry_model::rpc::calls::ProgramResult;
use gantry_runtime::{Context, Handler, Reply};

use super::NodeActor;
use crate::commands::shell::run;
use crate::env::pool_fault;
use crate::image::uploads;

impl Handler<RunShell> for NodeActor {
    fn handle(
        &mut self,
        message: RunShell,
        reply: Reply<Result<ProgramResult, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        tracing::info!(command = message.command, "running a command for an administrator");
        let env = Arc::clone(&self.env);
        let running = async move {
            run(&env, &["/bin/sh", "-c", &message.command], message.timeout.into()).await
        };
        ctx.spawn_then(running, |_, result, _| reply.send(result));
    }
}

impl Handler<PutFile> for NodeActor {
    fn handle(&mut self, chunk: PutFile, reply: Reply<Result<(), Fault>>, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let attempted = format!("write {}", chunk.path);
        let writing = async move {
            let written = env.run_on_disk_pool("store a file", move || store_chunk(&chunk)).await;
            let written = written.map_err(|error| pool_fault(&error, &attempted))?;
            written
                .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, &attempted, &error))
        };
        ctx.spawn_then(writing, |_, written, _| reply.send(written));
    }
}

impl Handler<UploadImage> for NodeActor {
    fn handle(
        &mut self,
        message: UploadImage,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        const ATTEMPTED: &str = "store the upload";
        let env = Arc::clone(&self.env);
        let state_dir = env.state_dir.clone();
        let writing = async move {
            let write = move || uploads::execute(&state_dir, &message);
            let written = env.run_on_disk_pool(ATTEMPTED, write).await;
            let written = written.map_err(|error| pool_fault(&error, ATTEMPTED))?;
            written
                .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, ATTEMPTED, &error))
        };
        ctx.spawn_then(writing, |_, written, _| reply.send(written));
    }
}

fn store_chunk(chunk: &PutFile) -> io::Result<()> {
    // Replace the target of a symbolic link, not the link itself.
    let path = std::fs::canonicalize(&chunk.path).unwrap_or_else(|_| PathBuf::from(&chunk.path));
    let is_file = path.is_absolute() && (path.is_file() || !path.exists());
    let Some((dir, name)) = path.parent().zip(path.file_name()).filter(|_| is_file) else {
        return Err(io::Error::other("it is not the absolute path of a regular file"));
    };
    let prefix = format!(".{}.gantry-", name.to_string_lossy());
    let partial = dir.join(format!("{prefix}{}", chunk.transfer.simple()));
    if chunk.offset == 0 {
        let entries = std::fs::read_dir(dir)?.flatten();
        for stale in
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))
        {
            durable::remove(&stale.path())?;
        }
    }
    append_chunk(chunk, &partial, &path).inspect_err(|_| drop(std::fs::remove_file(&partial)))
}

fn append_chunk(chunk: &PutFile, partial: &Path, path: &Path) -> io::Result<()> {
    let mut file: File = OpenOptions::new()
        .append(true)
        .create_new(chunk.offset == 0)
        .mode(0o600)
        .custom_flags(nix::libc::O_NOFOLLOW)
        .open(partial)?;
    if file.metadata()?.len() != chunk.offset {
        return Err(io::Error::other("a part of the file was lost on the way"));
    }
    file.write_all(&chunk.bytes)?;
    let Some(mode) = chunk.mode else { return Ok(()) };
    if let Ok(old) = path.metadata() {
        // The target may be the source of this copy, so leave an identical file untouched.
        let same_size_and_mode =
            old.len() == file.metadata()?.len() && (old.mode() ^ mode) & 0o777 == 0;
        if same_size_and_mode && has_same_content(path, partial)? {
            return durable::remove(partial);
        }
        fchown(&file, Some(old.uid()), Some(old.gid()))?;
    }
    file.set_permissions(Permissions::from_mode(mode & 0o777))?;
    file.sync_all()?;
    durable::rename(partial, path)?;
    tracing::info!(path = chunk.path, "stored a file for an administrator");
    Ok(())
}

/// Compares two files, which must have the same length.
fn has_same_content(left: &Path, right: &Path) -> io::Result<bool> {
    let mut left = BufReader::new(File::open(left)?);
    let mut right = File::open(right)?;
    loop {
        let left_bytes = left.fill_buf()?;
        let mut right_bytes = vec![0; left_bytes.len()];
        right.read_exact(&mut right_bytes)?;
        if left_bytes.is_empty() || left_bytes != right_bytes {
            return Ok(left_bytes.is_empty());
        }
        left.consume(right_bytes.len());
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn chunk(path: &Path, transfer: u128, offset: u64, mode: Option<u32>) -> PutFile {
        let path = path.display().to_string();
        let transfer = Uuid::from_u128(transfer);
        PutFile { path, transfer, offset, bytes: b"ab".to_vec(), mode }
    }

    // covers: S164
    #[test]
    fn a_file_is_replaced_only_by_its_last_chunk() {
        let dir = tempfile::tempdir().expect("made");
        let path = dir.path().join("hosts");
        let link = dir.path().join("link");
        std::fs::write(&path, "old").expect("written");
        std::os::unix::fs::symlink(&path, &link).expect("made");
        store_chunk(&chunk(&link, 1, 0, None)).expect("stored");
        assert_eq!(std::fs::read(&path).expect("read"), b"old");
        store_chunk(&chunk(&link, 1, 2, Some(0o640))).expect("stored");
        assert_eq!(std::fs::read(&path).expect("read"), b"abab");
        assert_eq!(path.metadata().expect("there").mode() & 0o777, 0o640);
        assert!(link.is_symlink());
    }

    #[test]
    fn a_new_transfer_aborts_and_cleans_up_an_unfinished_one() {
        let dir = tempfile::tempdir().expect("made");
        let path = dir.path().join("hosts");
        store_chunk(&chunk(&path, 1, 0, None)).expect("stored");
        store_chunk(&chunk(&path, 2, 0, Some(0o644))).expect("stored");
        store_chunk(&chunk(&path, 1, 2, Some(0o644))).expect_err("its beginning is gone");
        assert_eq!(std::fs::read(&path).expect("read"), b"ab");
        assert_eq!(std::fs::read_dir(dir.path()).expect("listed").count(), 1);
    }

    #[test]
    fn only_regular_files_are_replaced() {
        let dir = tempfile::tempdir().expect("made");
        for path in [dir.path(), Path::new("relative")] {
            store_chunk(&chunk(path, 1, 0, Some(0o644))).expect_err("refused");
        }
    }
}
