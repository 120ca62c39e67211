//! The witness's notes: which writes of each run were acknowledged.
//!
//! Each run has a slot of two pages that are written in turn. Each page has the newest state as a whole, with a number
//! that grows. So if the witness fails in the middle of a write, the other page has what it promised last. A new run
//! appends a slot.
//!
//! | bytes of a page | |
//! |---|---|
//! | 0–7 | `CorralPn` |
//! | 8–15 | version |
//! | 16–23 | number of the state |
//! | 24–31 | run |
//! | 32–47 | acknowledged writes: the first one that is not, and a bit for each after it |
//! | 48–51 | CRC-32C of all this |
//! | 52–67 | location |
//! | 68–75 | 1 if the run is cancelled |
//! | 76–79 | CRC-32C of bytes 0–47 and 52–75 |
//!
//! A file of the first release with this command has one slot, whose pages end after byte 51.
//!
//! **Invariants**: when a change returns, the file is synced. No run overwrites the notes of another.
//!
//! **Not here**: the connection to the writer ([`super::witness`]).

use super::location::Location;
use super::progress::{Acknowledged, RunId};
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const MAGIC: u64 = u64::from_be_bytes(*b"CorralPn");
const VERSION: u64 = 1;
const PAGE: u64 = 4096;
const SLOT: u64 = 2 * PAGE;
/// The length of the first part of a page without its checksum, and that of both parts.
const LEN: usize = 48;
const EXTENDED_LEN: usize = 80;
/// Limits the file to 32 MiB, whoever connects to the witness.
const RUNS_MAX: u64 = 4096;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RunRecord {
    /// 0 if there was no run yet.
    pub(super) run: RunId,
    pub(super) writes: Acknowledged,
}

/// The notes of a run, with what identifies it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) recorded: RunRecord,
    pub(super) location: Location,
    /// The user has stopped the run, and the writer has removed its files.
    pub(super) is_cancelled: bool,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    offset: u64,
    /// The number of the newest state.
    number: u64,
    record: Record,
}

/// The runs in a file, the oldest first.
#[derive(Debug)]
pub(super) struct Runs(Vec<Slot>);

impl Runs {
    pub(super) fn read(path: &Path) -> Result<Runs, String> {
        let file = File::open(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        Runs::in_file(&file, path)
    }

    fn in_file(file: &File, path: &Path) -> Result<Runs, String> {
        let failed = |error| format!("cannot read {}: {error}", path.display());
        let slots = (file.metadata().map_err(failed)?.len() / SLOT).min(RUNS_MAX);

        let mut runs = Vec::new();
        for offset in (0..slots).map(|slot| slot * SLOT) {
            let mut pages = [[0; EXTENDED_LEN]; 2];
            for (page, at) in pages.iter_mut().zip([offset, offset + PAGE]) {
                file.read_exact_at(page, at).map_err(failed)?;
            }

            // A slot has no valid page if the witness failed while it was appending it.
            let newest = pages.iter().filter_map(decode).max_by_key(|(number, _)| *number);
            if let Some((number, record)) = newest {
                runs.push(Slot { offset, number, record });
            }
        }

        if runs.is_empty() {
            let name = path.display();
            return Err(format!("{name} is not a notes file of `corral-bench powercut`; specify another file"));
        }
        Ok(Runs(runs))
    }

    fn position(&self, run: RunId) -> Option<usize> {
        self.0.iter().position(|slot| slot.record.recorded.run == run)
    }

    fn latest(&self) -> Record {
        self.0.last().map(|slot| slot.record).unwrap_or_default()
    }

    /// The notes of this run or, if it is unknown, those of the latest one.
    pub(super) fn of(&self, run: RunId) -> RunRecord {
        self.position(run).map_or_else(|| self.latest(), |at| self.0[at].record).recorded
    }

    /// The latest run in the directory of `location`. If there is none, it may be the latest run of an unknown
    /// location.
    pub(super) fn find(&self, location: Location) -> Option<Record> {
        let found = self.0.iter().map(|slot| slot.record).rfind(|record| record.location.dir == location.dir);
        let found = found.or(Some(self.latest()).filter(|record| !record.location.is_known()));
        found.filter(|record| record.recorded.run != RunId::default())
    }
}

fn encode(number: u64, record: Record) -> Vec<u8> {
    let Record { recorded: RunRecord { run, writes }, location, is_cancelled } = record;
    let first = [MAGIC, VERSION, number, run.0, writes.low, writes.above].map(u64::to_be_bytes).concat();
    let second = [location.dir, location.mount, is_cancelled.into()].map(u64::to_be_bytes).concat();

    let first_checksum = crc32c::crc32c(&first);
    let whole_checksum = crc32c::crc32c_append(first_checksum, &second);
    [&first[..], &first_checksum.to_be_bytes(), &second, &whole_checksum.to_be_bytes()].concat()
}

fn decode(page: &[u8; EXTENDED_LEN]) -> Option<(u64, Record)> {
    let word = |at: usize| Some(u64::from_be_bytes(page[at..at + 8].try_into().ok()?));
    let checksum = crc32c::crc32c(&page[..LEN]);
    if word(0)? != MAGIC || word(8)? != VERSION || page[LEN..LEN + 4] != checksum.to_be_bytes() {
        return None;
    }

    let recorded = RunRecord { run: RunId(word(24)?), writes: Acknowledged { low: word(32)?, above: word(40)? } };
    let record = if page[76..] == crc32c::crc32c_append(checksum, &page[52..76]).to_be_bytes() {
        Record { recorded, location: Location { dir: word(52)?, mount: word(60)? }, is_cancelled: word(68)? == 1 }
    } else {
        Record { recorded, ..Record::default() }
    };
    Some((word(16)?, record))
}

/// Why a run has not begun, as one line.
#[derive(Debug)]
pub(super) enum BeginError {
    /// The witness goes on without this run.
    Refused(String),
    /// The file cannot be written, so it is unknown what it has.
    Write(String),
}

#[derive(Debug)]
pub(super) struct AckLog {
    path: PathBuf,
    file: File,
    runs: Runs,
}

impl AckLog {
    /// Opens the file, or makes it. Fails if the file is something else, or if another witness uses it.
    pub(super) fn open(path: &Path) -> Result<AckLog, String> {
        let failed = |error: io::Error| format!("cannot write {}: {error}", path.display());
        let opened = File::options().read(true).write(true).create(true).truncate(false).open(path);
        let file = opened.map_err(failed)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => format!("another witness is using {}; specify another file", path.display()),
            TryLockError::Error(error) => failed(error),
        })?;

        let is_new = file.metadata().map_err(failed)?.len() == 0;
        let runs = if is_new { Runs(Vec::new()) } else { Runs::in_file(&file, path)? };
        let mut log = AckLog { path: path.to_owned(), file, runs };
        if is_new {
            log.append(0, Record::default())?;
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
            File::open(parent).and_then(|parent| parent.sync_all()).map_err(failed)?;
        }
        Ok(log)
    }

    pub(super) fn runs(&self) -> &Runs {
        &self.runs
    }

    /// Gives a new run its slot.
    pub(super) fn begin(&mut self, run: RunId, location: Location) -> Result<(), BeginError> {
        if run == RunId::default() || self.runs.position(run).is_some() {
            return Err(BeginError::Refused("it is not a new run".to_owned()));
        }

        let record = Record { recorded: RunRecord { run, ..RunRecord::default() }, location, is_cancelled: false };
        if let Some(unused) = self.runs.position(RunId::default()) {
            return self.write(unused, record).map_err(BeginError::Write);
        }

        let offset = self.runs.0.last().map_or(0, |slot| slot.offset + SLOT);
        if offset / SLOT >= RUNS_MAX {
            return Err(BeginError::Refused(format!(
                "{} is full; restart the witness with another file",
                self.path.display()
            )));
        }
        self.append(offset, record).map_err(BeginError::Write)
    }

    /// Changes the record of a run that has begun, durably.
    pub(super) fn update(&mut self, run: RunId, change: impl FnOnce(&mut Record)) -> Result<(), String> {
        let at = self.runs.position(run).ok_or_else(|| format!("run {run} has not begun"))?;
        let mut record = self.runs.0[at].record;
        change(&mut record);
        self.write(at, record)
    }

    fn append(&mut self, offset: u64, record: Record) -> Result<(), String> {
        self.file.set_len(offset + SLOT).map_err(|error| self.failed(&error))?;
        self.runs.0.push(Slot { offset, number: 0, record });
        self.write(self.runs.0.len() - 1, record)
    }

    fn write(&mut self, at: usize, record: Record) -> Result<(), String> {
        let Slot { offset, number, .. } = self.runs.0[at];
        let number = number.wrapping_add(1);
        let page_offset = offset + number % 2 * PAGE;

        self.file.write_all_at(&encode(number, record), page_offset).map_err(|error| self.failed(&error))?;
        self.file.sync_data().map_err(|error| self.failed(&error))?;
        self.runs.0[at] = Slot { offset, number, record };
        Ok(())
    }

    fn failed(&self, error: &io::Error) -> String {
        format!("cannot write {}: {error}", self.path.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const HERE: Location = Location { dir: 1, mount: 2 };

    fn recorded(run: u64, low: u64) -> RunRecord {
        RunRecord { run: RunId(run), writes: Acknowledged { low, above: 2 } }
    }

    fn store(ack_log: &mut AckLog, recorded: RunRecord) {
        ack_log.update(recorded.run, |record| record.recorded = recorded).unwrap();
    }

    #[test]
    fn the_newest_whole_state_counts() {
        let dir = corral_testkit::temp_dir();
        let path = dir.path().join("notes");
        let read = || Runs::read(&path).map(|runs| runs.of(RunId(9)));
        let mut ack_log = AckLog::open(&path).unwrap();
        assert_eq!((read(), ack_log.runs.find(HERE)), (Ok(RunRecord::default()), None));
        assert!(AckLog::open(&path).unwrap_err().contains("another witness"));
        ack_log.begin(RunId(9), HERE).unwrap();
        for low in 1..6 {
            store(&mut ack_log, recorded(9, low));
            assert_eq!(read(), Ok(recorded(9, low)));
        }
        let newest = ack_log.runs.0[0].number % 2 * PAGE;
        drop(ack_log);
        let good = fs::read(&path).unwrap();
        for at in 0..LEN + 4 {
            let mut torn = good.clone();
            torn[newest as usize + at] ^= 1;
            fs::write(&path, torn).unwrap();
            assert_eq!(read(), Ok(recorded(9, 4)), "byte {at}");
        }
        for other in [&b"my file"[..], &[0; 8192]] {
            fs::write(&path, other).unwrap();
            assert!(read().unwrap_err().contains("specify another file"));
            assert!(AckLog::open(&path).is_err());
            assert_eq!(fs::read(&path).unwrap(), other, "it stays as it is");
        }
    }

    #[test]
    fn new_runs_keep_the_notes_of_the_first_format_and_of_each_other() {
        let dir = corral_testkit::temp_dir();
        let path = dir.path().join("notes");
        let mut released = [&b"CorralPn"[..], &[1, 40, 7, 500, 2].map(u64::to_be_bytes).concat()].concat();
        released.extend(crc32c::crc32c(&released).to_be_bytes());
        released.resize(8192, 0);
        fs::write(&path, released).unwrap();
        let mut ack_log = AckLog::open(&path).unwrap();
        assert_eq!(ack_log.runs.find(HERE), Some(Record { recorded: recorded(7, 500), ..Record::default() }));
        let elsewhere = Location { dir: 3, ..HERE };
        for (run, location) in [(8, HERE), (9, HERE), (10, elsewhere)] {
            ack_log.begin(RunId(run), location).unwrap();
            store(&mut ack_log, recorded(run, run * 10));
        }
        let repeated = ack_log.begin(RunId(8), HERE);
        assert!(matches!(repeated, Err(BeginError::Refused(_))), "a repeated message must not reset a run");
        let runs = Runs::read(&path).unwrap();
        assert_eq!([7, 8, 9].map(|run| runs.of(RunId(run))), [recorded(7, 500), recorded(8, 80), recorded(9, 90)]);
        assert_eq!(runs.find(HERE), Some(Record { recorded: recorded(9, 90), location: HERE, is_cancelled: false }));
        assert_eq!(runs.find(Location { dir: 4, ..HERE }), None);
    }
}
