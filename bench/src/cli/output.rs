//! Where a report goes: the table to standard output, the JSON to a file or to standard output, the page to a file.
//!
//! **Invariants**: a file is opened before the run, so that hours of measuring are not lost to a typo. The
//! JSON is written first, so a reader that has gone or a full disk behind standard output cannot lose it.
//! Nothing here panics.
//!
//! **Not here**: the contents.

use corral_measure::messages::cannot_write;
use corral_table::printable_json;
use serde::Serialize;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Version of the JSON reports. It grows when a name goes away or changes its meaning, not when one is added.
pub(crate) const SCHEMA: u64 = 1;

/// A checkpoint overwrites at most so many bytes of the previous file with spaces.
const PADDING_MAX: u64 = 16 << 20;

/// A path as a report has it. JSON is text, and a path can be anything.
pub(crate) fn as_text(path: &Path) -> PathBuf {
    path.to_string_lossy().into_owned().into()
}

#[derive(Debug)]
pub(crate) enum Output {
    TableOnly,
    /// The JSON goes to standard output, and the table to standard error.
    Stdout,
    File(PageFile),
}

impl Output {
    /// Opens the file of `--json`. `-` stands for standard output, and so does another name for the same file,
    /// such as `/dev/stdout`.
    pub(crate) fn open(json: Option<&Path>) -> Result<Output, String> {
        Ok(match json {
            None => Output::TableOnly,
            Some(file) if file == Path::new("-") || is_stdout(file) => Output::Stdout,
            Some(file) => Output::File(PageFile::open(file)?),
        })
    }

    /// Saves the report so far if the JSON goes to a regular file. The final write reports any error.
    pub(crate) fn checkpoint<T: Serialize>(&self, report: impl FnOnce() -> T) {
        if let Output::File(PageFile { file, .. }) = self
            && let Some(old) = file.metadata().ok().filter(fs::Metadata::is_file)
        {
            // The file is overwritten in place, so that a kill never finds it empty.
            let mut json = serde_json::to_vec(&report()).expect("a report is JSON");
            json.resize(json.len().max(old.len().min(PADDING_MAX) as usize), b' ');
            if file.write_all_at(&json, 0).is_ok() {
                let _ = file.set_len(json.len() as u64);
            }
        }
    }

    /// Writes the report. An error is one line.
    pub(crate) fn write(self, table: &str, report: &impl Serialize) -> Result<(), String> {
        let json = || printable_json(serde_json::to_string_pretty(report).expect("a report is JSON")) + "\n";
        match self {
            Output::TableOnly => print(table),
            Output::Stdout => {
                let _ = io::stderr().write_all(table.as_bytes());
                print(&json())
            }
            Output::File(file) => file.write(&json()).and(print(table)),
        }
    }
}

/// The width at which sentences are wrapped. In a pipe or a file, each stays on one line.
pub(crate) fn width() -> usize {
    if io::stdout().is_terminal() { 100 } else { usize::MAX }
}

/// A file that is opened before a run, and written after it.
#[derive(Debug)]
pub(crate) struct PageFile {
    name: PathBuf,
    file: File,
}

impl PageFile {
    /// Creates or opens the file. It keeps its contents until the page is written.
    pub(crate) fn open(name: &Path) -> Result<PageFile, String> {
        let opened = OpenOptions::new().create(true).write(true).truncate(false).open(name);
        Ok(PageFile { name: name.to_owned(), file: opened.map_err(|error| cannot_write(name, &error))? })
    }

    pub(crate) fn write(&self, text: &str) -> Result<(), String> {
        let failed = |error: io::Error| cannot_write(&self.name, &error);
        if self.file.metadata().map_err(failed)?.is_file() {
            self.file.set_len(0).map_err(failed)?; // Pipes and devices have no length.
        }
        (&self.file).write_all(text.as_bytes()).map_err(failed)
    }

    pub(crate) fn name(&self) -> &Path {
        &self.name
    }
}

/// Prints `text` to standard output. A reader that has gone is no error: it has seen what it wanted.
pub(crate) fn print(text: &str) -> Result<(), String> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write the report to standard output: {error}"))
        }
        _ => Ok(()),
    }
}

fn is_stdout(file: &Path) -> bool {
    match (fs::metadata(file), rustix::fs::fstat(io::stdout())) {
        (Ok(file), Ok(stdout)) => (file.dev(), file.ino()) == (stdout.st_dev, stdout.st_ino),
        _ => false,
    }
}
