//! A simulated page cache, which holds the unflushed writes to a file.

use std::collections::BTreeMap;

/// Page size of the simulated page cache.
pub(super) const PAGE_BYTES: u64 = 4096;

/// The unit of atomic writes: in a torn page, each sector is either old or new.
pub(super) const SECTOR_BYTES: usize = 512;

pub(super) type Page = Box<[u8; PAGE_BYTES as usize]>;

/// The unflushed pages of a file, as an overlay on its flushed content.
#[derive(Debug, Default)]
pub(super) struct DirtyPages {
    pages: BTreeMap<u64, Page>,
}

impl DirtyPages {
    /// Writes `bytes` at `offset`. `load` returns the flushed content of a page.
    pub(super) fn write<E>(
        &mut self,
        offset: u64,
        bytes: &[u8],
        mut load: impl FnMut(u64) -> Result<Page, E>,
    ) -> Result<(), E> {
        for (number, in_page, range) in split_at_pages(offset, bytes.len()) {
            let page = match self.pages.entry(number) {
                std::collections::btree_map::Entry::Occupied(page) => page.into_mut(),
                std::collections::btree_map::Entry::Vacant(vacant) => vacant.insert(load(number)?),
            };
            let n_bytes = range.len();
            page[in_page..in_page + n_bytes].copy_from_slice(&bytes[range]);
        }
        Ok(())
    }

    /// Fills `out` from `offset`. `load` returns the flushed content of a page.
    pub(super) fn read<E>(
        &self,
        offset: u64,
        out: &mut [u8],
        mut load: impl FnMut(u64) -> Result<Page, E>,
    ) -> Result<(), E> {
        for (number, in_page, range) in split_at_pages(offset, out.len()) {
            let n_bytes = range.len();
            let piece = in_page..in_page + n_bytes;
            match self.pages.get(&number) {
                Some(page) => out[range].copy_from_slice(&page[piece]),
                None => out[range].copy_from_slice(&load(number)?[piece]),
            }
        }
        Ok(())
    }

    /// Drops the pages beyond `len`, and zeroes the rest of the last page.
    pub(super) fn truncate(&mut self, len: u64) {
        let n_full_pages = len / PAGE_BYTES;
        let rest = (len % PAGE_BYTES) as usize;
        self.pages
            .retain(|number, _| *number < n_full_pages || (*number == n_full_pages && rest > 0));
        if let Some(page) = self.pages.get_mut(&n_full_pages) {
            page[rest..].fill(0);
        }
    }

    /// Removes and returns all pages, by page number.
    pub(super) fn take(&mut self) -> BTreeMap<u64, Page> {
        std::mem::take(&mut self.pages)
    }
}

/// Splits a file range at page boundaries. Yields the page number, the offset within the page and
/// the range within the buffer.
fn split_at_pages(
    offset: u64,
    len: usize,
) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        if done >= len {
            return None;
        }
        let at = offset + done as u64;
        let in_page = (at % PAGE_BYTES) as usize;
        let n_bytes = (PAGE_BYTES as usize - in_page).min(len - done);
        let range = done..done + n_bytes;
        done += n_bytes;
        Some((at / PAGE_BYTES, in_page, range))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blank_page(_number: u64) -> Result<Page, ()> {
        Ok(Box::new([0; PAGE_BYTES as usize]))
    }

    #[test]
    fn a_write_across_pages_is_read_back_whole() {
        let mut dirty = DirtyPages::default();
        let bytes: Vec<u8> = (0..9000_u32).map(|i| i as u8).collect();
        dirty.write(4000, &bytes, blank_page).expect("writes");
        let mut out = vec![0; 9000];
        dirty.read(4000, &mut out, blank_page).expect("reads");
        assert_eq!(out, bytes);
    }

    #[test]
    fn truncation_zeroes_the_bytes_beyond_the_new_length() {
        let mut dirty = DirtyPages::default();
        dirty.write(0, &[7; 10_000], blank_page).expect("writes");
        dirty.truncate(5000);
        let mut out = vec![1; 10_000];
        dirty.read(0, &mut out, blank_page).expect("reads");
        assert!(
            out[..5000].iter().all(|byte| *byte == 7) && out[5000..].iter().all(|byte| *byte == 0)
        );
    }
}
