//! Writes to stderr or stdout without blocking the caller. The reader of a pipe may stall: a log shipper, systemd's
//! journal during a slow flush, or a terminal after Ctrl-S. A dedicated thread therefore does the writing, fed by a
//! bounded queue. Lines that do not fit are counted and dropped.
//!
//! Critical lines, which are the audit log and panics, have their own queue, so other messages never displace them.
//!
//! If the output is a regular file, the caller writes directly. That does not wait for a reader, and the line is in the
//! file when the call returns.
//!
//! **Not here**: what a line looks like ([`super::logging`]).

#![expect(clippy::disallowed_methods, reason = "this is where the thread is made")]

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io::Write;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

/// Upper bound for the lines that wait, in bytes: ordinary ones, and critical ones.
const BYTES_MAX: [usize; 2] = [1 << 20, 16 << 20];

#[derive(Clone)]
pub(crate) struct OutputWriter {
    out: Arc<Mutex<dyn Write + Send>>,
    /// `None` if callers write by themselves.
    queue: Option<Arc<Queue>>,
}

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    has_lines: Condvar,
    is_empty: Condvar,
}

#[derive(Default)]
struct State {
    /// The lines, each with its kind (`is_critical`).
    lines: VecDeque<(bool, String)>,
    bytes: [usize; 2],
    dropped: [u64; 2],
    is_writing: bool,
    is_closed: bool,
}

impl OutputWriter {
    pub(crate) fn new(out: impl Write + AsFd + Send + 'static) -> OutputWriter {
        let is_file =
            rustix::fs::fstat(&out).is_ok_and(|stat| rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file());
        let direct = OutputWriter { out: Arc::new(Mutex::new(out)), queue: None };
        if is_file {
            return direct;
        }

        let queue = Arc::new(Queue::default());
        let own = queue.clone();
        let writer = direct.clone();
        let thread = std::thread::Builder::new().name("log-lines".to_owned()).spawn(move || {
            while let Some(line) = own.next() {
                writer.write(false, line);
            }
        });
        OutputWriter { queue: thread.is_ok().then_some(queue), ..direct }
    }

    /// Writes a line, now or soon.
    pub(crate) fn write(&self, is_critical: bool, line: String) {
        match &self.queue {
            Some(queue) => queue.push(is_critical, line),
            None => _ = self.out.lock().write_all(line.as_bytes()),
        }
    }

    /// The number of lines of this kind that were dropped since the last call, if the queue has capacity again.
    pub(crate) fn take_dropped(&self, is_critical: bool) -> Option<u64> {
        let mut state = self.queue.as_ref()?.state.lock();
        let kind = usize::from(is_critical);
        let has_capacity = state.bytes[kind] < BYTES_MAX[kind] / 2;
        if !has_capacity || state.dropped[kind] == 0 {
            return None;
        }
        Some(std::mem::take(&mut state.dropped[kind]))
    }

    /// Lets the thread end once it has written all lines.
    pub(crate) fn close(self) {
        let Some(queue) = &self.queue else { return };
        queue.state.lock().is_closed = true;
        queue.has_lines.notify_one();
    }

    /// Waits until all lines are written, but no longer than this.
    pub(crate) fn flush(&self, timeout: Duration) {
        let Some(queue) = &self.queue else { return };
        let mut state = queue.state.lock();
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        queue.is_empty.wait_while_for(&mut state, is_busy, timeout);
    }
}

impl Queue {
    fn push(&self, is_critical: bool, line: String) {
        let mut state = self.state.lock();
        let kind = usize::from(is_critical);
        if state.bytes[kind] + line.len() > BYTES_MAX[kind] {
            state.dropped[kind] += 1;
            return;
        }

        state.bytes[kind] += line.len();
        state.lines.push_back((is_critical, line));
        self.has_lines.notify_one();
    }

    /// The next line, as soon as there is one, or `None` after the last. The line before it is written.
    fn next(&self) -> Option<String> {
        let mut state = self.state.lock();
        state.is_writing = false;
        loop {
            if let Some((is_critical, line)) = state.lines.pop_front() {
                state.bytes[usize::from(is_critical)] -= line.len();
                state.is_writing = true;
                return Some(line);
            }
            self.is_empty.notify_all();
            if state.is_closed {
                return None;
            }
            self.has_lines.wait(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, pipe};

    #[test]
    fn nobody_waits_for_a_reader_and_what_is_left_out_is_counted() {
        let (reader, out) = pipe().unwrap();
        let writer = OutputWriter::new(out);
        let line = format!("{}\n", "x".repeat(999));
        for _ in 0..3000 {
            writer.write(false, line.clone());
        }
        writer.write(true, "audit\n".to_owned());
        assert_eq!(writer.take_dropped(false), None, "there is no room for the message that says so");
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let before = lines.by_ref().take_while(|line| line != "audit").count();
        writer.flush(Duration::from_secs(60));
        let dropped = writer.take_dropped(false).expect("there is room again");
        assert_eq!(before as u64 + dropped, 3000);
        assert!(before >= 1000, "only {before} lines had room");
        assert_eq!((writer.take_dropped(false), writer.take_dropped(true)), (None, None));
    }
}
