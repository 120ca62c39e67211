//! The files of a run, in `DIR/corral-powercut`: a description, and blocks that are written in turn, over and over.
//!
//! The files are made like segments of a server's log: filled with zeros and synced, so that a write changes nothing but its
//! blocks. The description is written last. So a run that has one is complete.
//!
//! **Invariant**: the state left by a power cut is not overwritten before it has been verified.
//!
//! **Not here**: what must be in the blocks ([`super::verdict`]).

use super::blocks::{self, BLOCK, Found};
use super::location::Location;
use super::progress::RunId;
use corral_engine::disk::WriteMode;
use corral_engine::disk::aligned::AlignedBuf;
use corral_engine::disk::files::Files;
use corral_engine::disk::replace_file::{make_dir, replace_file};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const DIR: &str = "corral-powercut";
const DESCRIPTION: &str = "run.json";
/// This file is there when the run has had its verdict.
const CHECKED: &str = "checked";
/// A server's log has several files, too.
const FILES: u64 = 4;
const CHUNK: usize = 1 << 20;
const VERSION: u32 = 1;

/// The description of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Run {
    version: u32,
    pub(super) run: RunId,
    /// How it writes, such as `uring-direct/dsync`.
    pub(super) mode: String,
    /// Number of blocks in all files together. The write `n` goes to the block `n` modulo this number.
    pub(super) blocks: u64,
    /// The kernel's number for the time from one start of the machine to the next.
    boot: Option<String>,
    /// The [`Location::dir`] of the run. Earlier versions have none.
    pub(super) dir_hash: Option<u64>,
}

impl Run {
    /// A new run with files of this size together, a multiple of a MiB.
    pub(super) fn new(run: RunId, mode: &WriteMode, bytes: u64, location: Location) -> Run {
        let blocks = bytes / BLOCK as u64 / FILES * FILES;
        let mode = format!("{}/{}", mode.io, mode.sync);
        Run { version: VERSION, run, mode, blocks, boot: boot(), dir_hash: Some(location.dir) }
    }

    /// Returns true if the kernel's boot ID proves a reboot since the run.
    pub(super) fn has_rebooted(&self) -> bool {
        self.boot.as_ref().zip(boot()).is_some_and(|(then, now)| *then != now)
    }

    /// The file and the offset of a write.
    pub(super) fn location(&self, write: u64) -> (usize, u64) {
        let block = write % self.blocks;
        ((block % FILES) as usize, block / FILES * BLOCK as u64)
    }
}

fn boot() -> Option<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").ok().map(|text| text.trim().to_owned())
}

/// The directory of a run.
#[derive(Clone, Debug)]
pub(super) struct RunDir(PathBuf);

impl RunDir {
    /// The directory for a run in `parent`. It need not exist.
    pub(super) fn of(parent: &Path) -> RunDir {
        RunDir(parent.join(DIR))
    }

    /// Its path.
    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    fn file(&self, at: u64) -> PathBuf {
        self.0.join(format!("blocks-{at}"))
    }

    /// Marks the run as running until the returned file is closed. `None` if the file system has no locks.
    pub(super) fn lock(&self) -> Option<File> {
        File::open(&self.0).ok().filter(|dir| dir.lock().is_ok())
    }

    /// Checks that no writer holds the [`RunDir::lock`].
    ///
    /// # Errors
    /// One line: one does.
    pub(super) fn check_idle(&self) -> Result<(), String> {
        match File::open(&self.0).map(|dir| dir.try_lock_shared()) {
            Ok(Err(TryLockError::WouldBlock)) => {
                Err(format!("a run is still writing to {}; cut the power, or stop it with Ctrl-C", self.0.display()))
            }
            _ => Ok(()),
        }
    }

    /// Makes an empty directory for a new run.
    ///
    /// # Errors
    /// One line: the last run has had no verdict yet, or the directory cannot be made.
    pub(super) fn clear(&self, files: &dyn Files) -> Result<(), String> {
        let name = self.0.display();
        self.check_idle()?;
        if self.0.join(DESCRIPTION).exists() && !self.0.join(CHECKED).exists() {
            return Err(format!(
                "{name} contains a run that did not finish. If the power was cut, check it first with --verify; \
                 otherwise delete the directory"
            ));
        }
        match fs::remove_dir_all(&self.0) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(format!("cannot remove {name}: {error}")),
            _ => make_dir(files, &self.0).map_err(|error| error.to_string()),
        }
    }

    /// Makes the files of a run, and opens them for its writes.
    ///
    /// # Errors
    /// One line.
    pub(super) fn make(&self, files: &dyn Files, run: &Run, mode: &WriteMode) -> Result<Vec<Arc<File>>, String> {
        let len = run.blocks / FILES * BLOCK as u64;
        let zeros = AlignedBuf::zeroed(CHUNK.min(len as usize));
        let fill = |path: &Path| {
            let file = files.create(path, false)?;
            files.reserve(&file, len)?;
            for at in (0..len).step_by(zeros.len()) {
                files.write(&file, &zeros.as_slice()[..zeros.len().min((len - at) as usize)], at)?;
            }
            files.sync(&file)?;
            files.open(path, Some(mode)).map(Arc::new)
        };
        let make = |at| {
            let path = self.file(at);
            fill(&path).map_err(|error| format!("cannot create {}: {error}", path.display()))
        };
        let made = (0..FILES).map(make).collect::<Result<_, _>>()?;
        let description = serde_json::to_vec_pretty(run).expect("a description is JSON");
        replace_file(files, &self.0, DESCRIPTION, &description).map_err(|error| error.to_string())?;
        Ok(made)
    }

    /// Reads the description. `None` if it is missing or corrupt, as after a disk has lost it.
    ///
    /// # Errors
    /// One line: it cannot be read, or another version has written it.
    pub(super) fn run(&self) -> Result<Option<Run>, String> {
        let path = self.0.join(DESCRIPTION);
        let name = path.display();
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| format!("cannot read {name}: {error}"))?,
        };
        let Ok(run) = serde_json::from_slice::<Run>(&text) else { return Ok(None) };
        if run.version != VERSION {
            return Err(format!(
                "{name} has format version {}, but this program supports version {VERSION}",
                run.version
            ));
        }
        Ok(Some(run).filter(|run| run.blocks > 0 && run.blocks.is_multiple_of(FILES)))
    }

    /// Reads all blocks of a run, and calls `see` with the number of each and what it is. A missing file, and what is missing at
    /// the end of one, counts as zeros.
    ///
    /// # Errors
    /// One line: a file cannot be read.
    pub(super) fn read_blocks(&self, run: &Run, mut see: impl FnMut(u64, Found)) -> Result<(), String> {
        for at in 0..FILES {
            let path = self.file(at);
            let failed = |error: io::Error| format!("cannot read {}: {error}", path.display());
            let mut file: Box<dyn Read> = match File::open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Box::new(io::empty()),
                opened => Box::new(BufReader::with_capacity(CHUNK, opened.map_err(failed)?)),
            };
            let mut block = Vec::with_capacity(BLOCK);
            for number in (at..run.blocks).step_by(FILES as usize) {
                block.clear();
                file.by_ref().take(BLOCK as u64).read_to_end(&mut block).map_err(failed)?;
                block.resize(BLOCK, 0);
                see(number, blocks::read(&block, run.run));
            }
        }
        Ok(())
    }

    /// From now on, a new run may replace this one.
    pub(super) fn mark_checked(&self) -> io::Result<()> {
        File::create(self.0.join(CHECKED)).map(drop)
    }

    /// Removes the directory with all files.
    pub(super) fn remove(&self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_engine::disk::files::RealFiles;
    use corral_engine::disk::{BlockSize, LogIo, LogSync};

    fn mode() -> WriteMode {
        WriteMode { io: LogIo::Pwrite, sync: LogSync::Fdatasync, block: BlockSize::MAX, why: String::new() }
    }

    #[test]
    fn each_write_has_its_place_and_is_found_there() {
        let dir = tempfile::tempdir_in(".").unwrap();
        let (run_dir, run) = (RunDir::of(dir.path()), Run::new(RunId(7), &mode(), 1 << 20, Location::default()));
        assert_eq!(run_dir.run(), Ok(None));
        run_dir.clear(&RealFiles).unwrap();
        let files = run_dir.make(&RealFiles, &run, &mode()).unwrap();
        assert_eq!((run_dir.run().unwrap(), run.blocks, run.has_rebooted()), (Some(run.clone()), 256, false));
        let mut block = AlignedBuf::zeroed(BLOCK);
        for write in [0, 1, 255, 256 + 3] {
            blocks::fill(block.as_mut_slice(), run.run, write);
            let (file, offset) = run.location(write);
            RealFiles.write(&files[file], block.as_slice(), offset).unwrap();
        }
        files[2].set_len(4096).unwrap();
        let mut seen = Vec::new();
        let mut see = |block, found| seen.extend((found != Found::Nothing).then_some((block, found)));
        run_dir.read_blocks(&run, &mut see).unwrap();
        seen.sort_unstable_by_key(|(block, _)| *block);
        assert_eq!(seen, [(0, 0), (1, 1), (3, 259), (255, 255)].map(|(block, write)| (block, Found::Write(write))));
    }

    #[test]
    fn the_traces_of_a_power_cut_are_kept_until_somebody_has_looked() {
        let dir = tempfile::tempdir_in(".").unwrap();
        let (run_dir, run) = (RunDir::of(dir.path()), Run::new(RunId(7), &mode(), 1 << 20, Location::default()));
        run_dir.clear(&RealFiles).unwrap();
        run_dir.clear(&RealFiles).unwrap();
        run_dir.make(&RealFiles, &run, &mode()).unwrap();
        assert!(run_dir.clear(&RealFiles).unwrap_err().contains("--verify"));
        run_dir.mark_checked().unwrap();
        run_dir.clear(&RealFiles).unwrap();
        assert_eq!(run_dir.run(), Ok(None));
        fs::write(run_dir.path().join(DESCRIPTION), "{}").unwrap();
        assert_eq!(run_dir.run(), Ok(None));
        let released = r#"{"version": 1, "run": "07", "mode": "pwrite/dsync", "blocks": 256, "boot": "earlier"}"#;
        fs::write(run_dir.path().join(DESCRIPTION), released).unwrap();
        assert!(run_dir.run().unwrap().is_some_and(|run| run.run == RunId(7) && run.has_rebooted()));
        run_dir.remove();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
