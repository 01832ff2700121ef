//! Fuzz tests for the QMP parser: any input yields JSON objects or an error, and never a panic.

use super::*;

/// Parses input that arrives in these chunks. Returns the lines, and whether parsing failed.
fn read<'a>(chunks: impl Iterator<Item = &'a [u8]>) -> (Vec<Value>, bool) {
    let mut lines = LineBuffer::default();
    let mut parsed = Vec::new();
    for chunk in chunks {
        lines.received.extend_from_slice(chunk);
        loop {
            match lines.next_line() {
                Ok(Some(line)) => parsed.push(line),
                Ok(None) => break,
                Err(_) => return (parsed, true),
            }
        }
    }
    (parsed, false)
}

/// The first byte chooses the chunk size, and the rest is QEMU's output.
#[test]
fn any_bytes_are_the_same_lines_in_any_pieces() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let Some((chunk_size, output)) = bytes.split_first() else { return };
        let whole = read(std::iter::once(output));
        assert_eq!(whole, read(output.chunks(usize::from(*chunk_size) + 1)));
        assert!(whole.0.iter().all(Value::is_object));
    });
}

/// Feeds one line to a connection that has one pending request.
#[test]
fn any_line_is_an_event_an_answer_or_nothing() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    bolero::check!().for_each(|bytes: &[u8]| {
        let Ok(line @ Value::Object(_)) = serde_json::from_slice::<Value>(bytes) else { return };
        runtime.block_on(async {
            let (socket, _other_end) = UnixStream::pair().expect("a pair of sockets");
            let (_requests, requests) = mpsc::channel(1);
            let (events, mut event_receiver) = mpsc::channel(1);
            let (answer, mut answered) = oneshot::channel();
            let pending = BTreeMap::from([(1, answer)]);
            let wire = JsonStream::new(socket);
            let migration_completed = watch::Sender::new(false);
            let mut task =
                ConnectionTask { wire, requests, events, migration_completed, pending, next_id: 2 };
            let taken = task.handle_line(line.clone()).await;
            let event = event_receiver.try_recv().is_ok();
            let answer = answered.try_recv().is_ok();
            assert!(!(event && answer), "both: {line}");
            assert!(!answer || line["id"] == 1, "an answer to another request: {line}");
            assert!(taken.is_ok() || line.get("error").is_some(), "ended by {line}");
        });
    });
}
