//! The format of what the target node sends back on the stream of a guest's memory.
//!
//! First comes the output of its hypervisor, such as QEMU's return path, in pieces that each begin
//! with their length in one byte. A zero byte says that the hypervisor has closed its socket. The
//! rest of the stream is text: the reason why it has rejected the guest, if it has.

/// The longest piece, whose length must fit into one byte.
pub(super) const PIECE_BYTES_MAX: usize = u8::MAX as usize;

/// The maximum number of bytes that are kept of the reason for a rejection.
const REASON_BYTES_MAX: usize = 4096;

/// Encodes at most [`PIECE_BYTES_MAX`] bytes of the hypervisor's output. An empty piece ends it.
pub(super) fn encode_piece(output: &[u8]) -> Vec<u8> {
    let length = u8::try_from(output.len()).expect("a piece is short");
    [&[length][..], output].concat()
}

/// Separates the hypervisor's output from the reason.
#[derive(Debug, Default)]
pub(super) struct ReplyDecoder {
    /// The bytes that are missing from the current piece.
    n_missing: u8,
    has_output_ended: bool,
    reason: Vec<u8>,
}

impl ReplyDecoder {
    /// Takes the next bytes of the stream, and returns the hypervisor's output among them.
    pub(super) fn decode(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        for &byte in bytes {
            if self.has_output_ended {
                if !self.is_reason_full() {
                    self.reason.push(byte);
                }
            } else if self.n_missing > 0 {
                self.n_missing -= 1;
                output.push(byte);
            } else {
                self.n_missing = byte;
                self.has_output_ended = byte == 0;
            }
        }
        output
    }

    pub(super) fn has_output_ended(&self) -> bool {
        self.has_output_ended
    }

    pub(super) fn is_reason_full(&self) -> bool {
        self.reason.len() >= REASON_BYTES_MAX
    }

    /// The reason so far, if there is one.
    pub(super) fn reason(&self) -> Option<String> {
        (!self.reason.is_empty()).then(|| String::from_utf8_lossy(&self.reason).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_and_reason_are_separated_however_the_stream_is_split() {
        let parts =
            [encode_piece(&[0, 1, 0]), encode_piece(&[7]), encode_piece(&[]), b"why".to_vec()];
        let stream = parts.concat();
        for n_bytes in 1..=stream.len() {
            let mut decoder = ReplyDecoder::default();
            let output: Vec<u8> =
                stream.chunks(n_bytes).flat_map(|chunk| decoder.decode(chunk)).collect();
            assert_eq!(output, [0, 1, 0, 7]);
            assert_eq!(decoder.reason().as_deref(), Some("why"));
        }
    }

    #[test]
    fn a_long_reason_is_truncated() {
        let mut decoder = ReplyDecoder::default();
        decoder.decode(&encode_piece(&[]));
        decoder.decode(&[b'x'; 2 * REASON_BYTES_MAX]);
        assert_eq!(decoder.reason().map(|reason| reason.len()), Some(REASON_BYTES_MAX));
    }
}
