//! Finds the end of a saved domain in a stream of bytes.
//!
//! `xl migrate` does not close its output; it waits for the other side's answer. The guest's memory
//! is in the stream, so only the framing can be trusted. Source: Xen's specifications
//! libxl-migration-stream and libxc-migration-stream, version 2 and 3, on a little-endian machine.

/// The size of `xl`'s own header. Its last four bytes are the length of the configuration that
/// follows.
const FILE_HEADER_BYTES: usize = 48;
const MAGIC: &[u8] = b"Xen saved domain, xl format\n";
const LIBXL_HEADER_BYTES: u64 = 16;

/// The combined size of the image header and the domain header.
const LIBXC_HEADERS_BYTES: u64 = 24 + 16;

/// The size of a record header, which consists of a type and a length.
const RECORD_HEADER_BYTES: usize = 8;
const RECORD_END: u32 = 0;
const RECORD_LIBXC_CONTEXT: u32 = 1;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum StreamSection {
    #[default]
    File,
    Libxl,
    /// The libxc stream, which is embedded in the libxl stream.
    Libxc,
    Done,
}

/// The stream does not have the format that `xl` writes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotAnImage;

#[derive(Debug, Default)]
pub(super) struct ImageParser {
    part: StreamSection,
    header: Vec<u8>,
    /// Bytes until the next header.
    skip: u64,
}

impl ImageParser {
    /// Consumes the next bytes. Returns true once the image is complete.
    pub(super) fn feed(&mut self, mut bytes: &[u8]) -> Result<bool, NotAnImage> {
        while !bytes.is_empty() && self.part != StreamSection::Done {
            let n_skipped = self.skip.min(bytes.len() as u64);
            self.skip -= n_skipped;
            bytes = &bytes[n_skipped as usize..];
            let size = if self.part == StreamSection::File {
                FILE_HEADER_BYTES
            } else {
                RECORD_HEADER_BYTES
            };
            let (header, rest) = bytes.split_at(bytes.len().min(size - self.header.len()));
            self.header.extend(header);
            bytes = rest;
            if self.header.len() == size {
                self.read_header()?;
                self.header.clear();
            }
        }
        Ok(self.part == StreamSection::Done)
    }

    fn read_header(&mut self) -> Result<(), NotAnImage> {
        let word =
            |bytes: Option<&[u8; 4]>| bytes.map(|word| u32::from_le_bytes(*word)).ok_or(NotAnImage);
        let kind = word(self.header.first_chunk())?;
        let length = word(self.header.last_chunk())?;
        let length = u64::from(length);
        (self.part, self.skip) = match (self.part, kind) {
            (StreamSection::File, _) if !self.header.starts_with(MAGIC) => return Err(NotAnImage),
            (StreamSection::File, _) => (StreamSection::Libxl, length + LIBXL_HEADER_BYTES),
            (StreamSection::Libxl, RECORD_END) => (StreamSection::Done, 0),
            (StreamSection::Libxl, RECORD_LIBXC_CONTEXT) => {
                (StreamSection::Libxc, LIBXC_HEADERS_BYTES)
            }
            (StreamSection::Libxc, RECORD_END) => (StreamSection::Libxl, 0),
            (part, _) => (part, length.next_multiple_of(8)),
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Record bodies are zeros, which look like an end record to a parser that is out of step.
    fn image() -> Vec<u8> {
        let record = |kind: u32, length: u32, n_bytes: usize| {
            [&kind.to_le_bytes()[..], &length.to_le_bytes(), &vec![0; n_bytes]].concat()
        };
        let mut file = MAGIC.to_vec();
        file.resize(FILE_HEADER_BYTES - 8, 0);
        let config = record(0, 5, 5 + 16);
        let libxc = record(RECORD_LIBXC_CONTEXT, 0, 40);
        let pages = record(1, 4_100, 4_104);
        let emulator = record(3, 9, 16);
        let end = record(RECORD_END, 0, 0);
        [file, config, libxc, pages, end.clone(), emulator, end].concat()
    }

    #[test]
    fn the_end_is_found_with_any_chunk_size() {
        for size in [1, 3, 8, 47, 4_096, 9_999] {
            let bytes = image();
            let mut image = ImageParser::default();
            let mut ends: Vec<_> = bytes.chunks(size).map(|chunk| image.feed(chunk)).collect();
            assert_eq!(ends.pop(), Some(Ok(true)), "{size}");
            assert!(ends.iter().all(|end| *end == Ok(false)), "{size}");
        }
    }

    #[test]
    fn another_format_is_refused() {
        assert_eq!(ImageParser::default().feed(&[b'x'; 64]), Err(NotAnImage));
    }
}
