//! The sources whose disks are image files: in a folder, or in an OVA.

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use gantry_host::BulkWriter;
use gantry_host::fs::{durable, sparse};

use super::dumps::{Dump, Dumps};
use super::{DiskSource, report_start};
use crate::error::ConvertError;
use crate::machine::{Disk, Extent, Image, Machine};
use crate::{Event, EventCallback, archive, disks, files, package, vmware};

/// How much of a raw image is copied between two chances to record the progress.
const STEP_BYTES: u64 = 64 << 20;

/// The files of a machine, which are beside the one that describes it.
pub(super) struct Folder {
    pub(super) dir: PathBuf,
    /// The name of the file that describes the machine.
    pub(super) description: String,
}

pub(super) struct Ova(pub(super) PathBuf);

/// A text that changes when the file is written to or replaced. A device has no such sign.
pub(crate) fn stamp_file(file: &File, name: &Path) -> Result<String, ConvertError> {
    let stat = file.metadata().map_err(ConvertError::io("read", name))?;
    if !stat.is_file() {
        return Ok(format!("device {}\n", stat.rdev()));
    }
    // `cp -p` over a damaged copy keeps the inode and the mtime, but not the ctime.
    let times = [stat.mtime(), stat.mtime_nsec(), stat.ctime(), stat.ctime_nsec()];
    Ok(format!("{} {} {times:?}\n", stat.ino(), stat.len()))
}

fn images(machine: &Machine) -> impl Iterator<Item = &Image> {
    machine.disks.iter().filter_map(|disk| disk.image.as_ref())
}

impl DiskSource for Folder {
    fn stamp(&self, machine: &Machine) -> Result<String, ConvertError> {
        let description = files::open_in(&self.dir, &self.description)?;
        let mut stamp = stamp_file(&description, Path::new(&self.description))?;
        for image in images(machine) {
            stamp += &stamp_file(&image.open(&self.dir)?, Path::new(&image.file))?;
            for extent in &image.extents {
                stamp += &stamp_file(&extent.open(&self.dir)?, Path::new(&extent.file))?;
            }
        }
        Ok(stamp)
    }

    fn may_continue(&self, machine: &Machine) -> bool {
        images(machine).all(|image| image.host_path.as_deref().is_none_or(Path::is_file))
    }

    fn copy(
        &self,
        machine: &Machine,
        dumps: &mut Dumps,
        report: EventCallback<'_>,
    ) -> Result<(), ConvertError> {
        if self.description.to_ascii_lowercase().ends_with(".ovf") {
            package::verify(&self.dir, &self.description, machine, report)?;
        }
        for (index, disk) in machine.disks.iter().enumerate() {
            if !dumps.is_complete(index) {
                report_start(index, disk.capacity_bytes, report);
                self.copy_disk(index, disk, dumps)?;
                dumps.complete([index])?;
            }
        }
        Ok(())
    }
}

impl Folder {
    fn copy_disk(&self, index: usize, disk: &Disk, dumps: &mut Dumps) -> Result<(), ConvertError> {
        let raw = disk.image.as_ref().filter(|image| image.is_raw() && !image.is_gzip);
        let Some(image) = raw else {
            let path = dumps.path(index);
            durable::remove(&path).map_err(ConvertError::io("remove", &path))?;
            return disks::convert_to_dump(&self.dir, disk, &path).map(drop);
        };
        let dump = dumps.open_dump(index)?;
        let mut end = 0;
        if image.extents.is_empty() {
            end = disks::measure(&self.dir, disk)?;
            copy_raw(&image.open(&self.dir)?, 0..end, 0, &dump, dumps)?;
        }
        for extent in &image.extents {
            let file = extent.open(&self.dir)?;
            if let Some(offset) = extent.offset {
                copy_raw(&file, offset..offset + extent.length, end, &dump, dumps)?;
            } else if end + extent.length > dumps.offset() {
                vmware::copy_sparse_extent(&file, extent, &dump, end)?;
                dumps.advance(end + extent.length, [&dump])?;
            }
            end += extent.length;
        }
        // Only its real length shows whether the content of a firmware disk is complete.
        dump.set_length(if disk.firmware().is_some() {
            end
        } else {
            end.max(disk.capacity_bytes)
        })?;
        dump.flush()
    }
}

impl Extent {
    pub(crate) fn open(&self, dir: &Path) -> Result<File, ConvertError> {
        Image { file: self.file.clone(), ..Image::default() }.open(dir)
    }
}

/// Copies a range of `source` to the offset `to`, without its holes and without what the dump has.
fn copy_raw(
    mut source: &File,
    range: Range<u64>,
    to: u64,
    dump: &Dump,
    dumps: &mut Dumps,
) -> Result<(), ConvertError> {
    let writer = BulkWriter::sparse(&dump.file);
    let in_dump = |offset: u64| offset - range.start + to;
    let mut done = range.start + dumps.offset().saturating_sub(to);
    let is_device = source.metadata().is_ok_and(|stat| !stat.is_file());
    let mut buffer = Vec::new();
    while done < range.end {
        let Some(data) = sparse::find_next_data(source, done).map_err(dump.write_error())? else {
            break;
        };
        let start = data.start.min(range.end);
        done = data.end.min(range.end).min(start + STEP_BYTES);
        let copied = if is_device {
            // A device has no holes, but most of a thin volume is zeros.
            buffer.resize((done - start) as usize, 0);
            let read = source.read_exact_at(&mut buffer, start);
            read.and_then(|()| files::write_nonzero(&writer, in_dump(start), &buffer))
        } else {
            let sought = source.seek(SeekFrom::Start(start));
            sought.and_then(|_| writer.fill(in_dump(start)..in_dump(done), source))
        };
        copied.map_err(ConvertError::io("copy a disk to", &dump.path))?;
        dumps.advance(in_dump(done), [dump])?;
    }
    Ok(())
}

impl DiskSource for Ova {
    fn stamp(&self, _: &Machine) -> Result<String, ConvertError> {
        stamp_file(&File::open(&self.0).map_err(ConvertError::io("open", &self.0))?, &self.0)
    }

    fn copy(
        &self,
        machine: &Machine,
        dumps: &mut Dumps,
        report: EventCallback<'_>,
    ) -> Result<(), ConvertError> {
        let dir = dumps.dir().join("package");
        let remove = || durable::remove_dir(&dir).map_err(ConvertError::io("remove", &dir));
        remove()?;
        if (0..machine.disks.len()).all(|index| dumps.is_complete(index)) {
            return Ok(());
        }
        report(Event::Progress(format!("Unpacking {:?}", self.0)));
        package::create_dir(&dir)?;
        let description = archive::unpack(&self.0, &dir)?;
        Folder { dir: dir.clone(), description }.copy(machine, dumps, report)?;
        remove()
    }
}
