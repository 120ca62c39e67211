//! Writes the file of a capture in a thread of its own, so that a slow disk does not delay the clients.
//!
//! **Invariants**: at most [`BLOCKS_MAX`] blocks wait for the disk. If more come, the file says how many records
//! are missing. After an error or at the size limit nothing more is written, and the capture goes on forwarding.
//!
//! **Not here**: the format ([`crate::load::replay::record`]).

#![expect(clippy::disallowed_methods, reason = "the thread that writes is made here")]

use crate::load::replay::record::{Record, What, head};
use crate::messages::{cannot_write, print_stderr};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::thread::{self, JoinHandle};

const BLOCK: usize = 64 << 10;
const BLOCKS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Default)]
pub struct Written {
    pub records: u64,
    pub bytes: u64,
    /// Records that were dropped because the disk was too slow.
    pub missing: u64,
}

#[derive(Debug)]
pub struct Log {
    file: PathBuf,
    bytes_max: u64,
    /// The records that are not on their way to the disk yet, and their number.
    block: String,
    in_block: u64,
    /// Records dropped since the last line in the file that says so.
    dropped: u64,
    /// `None` when the file has ended.
    blocks: Option<SyncSender<String>>,
    writer: Option<JoinHandle<io::Result<()>>>,
    error: Option<String>,
    written: Written,
}

impl Log {
    /// Creates `file`. It must not exist, because a capture cannot be repeated.
    pub fn create(file: &Path, bytes_max: u64) -> Result<Log, String> {
        // Paths can be confidential.
        let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file);
        Log::to(created.map_err(|error| cannot_write(file, &error))?, file, bytes_max)
    }

    fn to(output: File, file: &Path, bytes_max: u64) -> Result<Log, String> {
        let (blocks, queue) = mpsc::sync_channel(BLOCKS_MAX);
        let writer = thread::Builder::new()
            .name("capture-file".to_owned())
            .spawn(move || write(output, &queue))
            .map_err(|error| format!("cannot start a thread: {error}"))?;

        let block = head();
        let written = Written { bytes: block.len() as u64, ..Written::default() };
        Ok(Log {
            file: file.to_owned(),
            bytes_max,
            block,
            in_block: 0,
            dropped: 0,
            blocks: Some(blocks),
            writer: Some(writer),
            error: None,
            written,
        })
    }

    /// True if nothing more is written.
    pub fn has_ended(&self) -> bool {
        self.blocks.is_none()
    }

    pub(crate) fn put(&mut self, record: &Record<'_>) {
        if self.has_ended() {
            return;
        }

        let before = self.block.len();
        record.put(&mut self.block);
        let bytes = self.written.bytes + (self.block.len() - before) as u64;
        if bytes > self.bytes_max {
            self.block.truncate(before);
            self.flush();
            self.blocks = None;
            print_stderr(&format!(
                "{} has reached --max-size: clients are still served, and no longer recorded",
                self.file.display()
            ));
            return;
        }

        self.written.bytes = bytes;
        self.in_block += 1;
        if self.block.len() >= BLOCK {
            self.flush();
        }
    }

    /// Takes the records, with a line about those that were dropped before them.
    fn take_block(&mut self) -> String {
        if self.dropped > 0 {
            Record { at_us: 0, session: 0, what: What::Missing(self.dropped) }.put(&mut self.block);
        }
        std::mem::take(&mut self.block)
    }

    /// The number of records that were sent to the disk so far.
    pub fn records(&self) -> u64 {
        self.written.records
    }

    /// Sends all records to the disk, without waiting for it.
    pub fn flush(&mut self) {
        if self.block.is_empty() {
            return;
        }
        let Some(blocks) = self.blocks.clone() else { return };

        let bytes = self.block.len() as u64;
        let records = std::mem::take(&mut self.in_block);
        match blocks.try_send(self.take_block()) {
            Ok(()) => {
                self.written.records += records;
                self.dropped = 0;
            }
            Err(TrySendError::Full(_)) => {
                self.dropped += records;
                self.written.missing += records;
                self.written.bytes -= bytes;
            }
            Err(TrySendError::Disconnected(_)) => {
                self.close();
                if let Some(why) = &self.error {
                    print_stderr(&format!("{why}: clients are still served, and no longer recorded"));
                }
            }
        }
    }

    fn close(&mut self) {
        self.blocks = None;
        let Some(writer) = self.writer.take() else { return };
        if let Err(error) = writer.join().expect("the thread does not panic") {
            self.error = Some(cannot_write(&self.file, &error));
        }
    }

    /// Writes the rest and waits for the disk.
    pub fn finish(mut self) -> Result<Written, String> {
        let block = self.take_block();
        if let Some(blocks) = &self.blocks {
            // If the thread has ended, `close` finds its error.
            let _ = blocks.send(block);
            self.written.records += self.in_block;
        }

        self.close();
        self.error.map_or(Ok(self.written), Err)
    }
}

fn write(mut file: File, queue: &Receiver<String>) -> io::Result<()> {
    for block in queue {
        file.write_all(block.as_bytes())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, pipe};
    use std::os::fd::OwnedFd;

    const RECORD: Record<'_> = Record { at_us: 1, session: 1, what: What::Disconnect };

    #[test]
    fn a_slow_disk_costs_records_and_the_file_says_how_many() {
        let (slow, file) = pipe().unwrap();
        let mut log = Log::to(OwnedFd::from(file).into(), Path::new("slow"), u64::MAX).unwrap();
        let mut put = 0;
        while log.written.missing < 10_000 {
            log.put(&RECORD);
            put += 1;
        }
        let reader = thread::spawn(move || {
            let mut found = 0;
            let mut missing = 0;
            for line in BufReader::new(slow).lines().skip(1) {
                match Record::parse(format!("{}\n", line.unwrap()).as_bytes()).unwrap().what {
                    What::Missing(count) => missing += count,
                    _ => found += 1,
                }
            }
            (found, missing)
        });
        let written = log.finish().unwrap();
        assert_eq!(reader.join().unwrap(), (written.records, written.missing));
        assert_eq!(written.records + written.missing, put);
    }

    #[test]
    fn a_full_disk_ends_the_file_with_an_error() {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let mut log = Log::to(full, Path::new("full"), u64::MAX).unwrap();
        while !log.has_ended() {
            log.put(&RECORD);
        }
        assert!(log.finish().unwrap_err().starts_with("cannot write full: No space left"));
    }
}
