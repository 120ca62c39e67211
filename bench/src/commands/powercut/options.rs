//! The options of `powercut`, and which of its three parts they select.
//!
//! **Not here**: doing it.

use super::location::Location;
use crate::cli::arguments::{parse_count, split_port};
use clap::Args;
use corral_engine::disk::trial::Mode;
use corral_engine::disk::{LogIo, LogSync};
use std::path::{Path, PathBuf};

/// Finds out whether a disk loses writes that it has acknowledged, when you pull the plug.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
1. On another machine:    corral-bench powercut --listen 0.0.0.0:7000 --notes FILE
2. On the tested machine: corral-bench powercut DIR... --witness HOST:7000
3. Cut the power of the tested machine. A software reboot proves nothing.
4. After it has booted:   corral-bench powercut DIR... --verify --witness HOST:7000

One witness serves any number of disks and machines, and keeps the notes of every run.

Exit codes: 0 if all acknowledged writes survived, 1 if any were lost, 2 if a directory has no verdict, for example \
because the machine has not been rebooted.")]
pub(crate) struct PowercutOptions {
    /// A directory on each disk to test
    #[arg(value_name = "DIR", required_unless_present = "listen")]
    dirs: Vec<PathBuf>,

    /// The witness on another machine, which records the writes that the disk has acknowledged
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    witness: Option<String>,

    /// Run as the witness, listening on this address
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address, requires = "notes",
        conflicts_with_all = ["dirs", "witness", "verify"])]
    listen: Option<String>,

    /// With --listen: the file in which acknowledged writes are recorded. With --verify: a copy of that file, if the
    /// witness is unreachable
    #[arg(long, value_name = "FILE", conflicts_with = "witness")]
    notes: Option<PathBuf>,

    /// After the power cut: check the disk against the writes that the witness recorded
    #[arg(long)]
    verify: bool,

    /// I/O mode, such as uring-direct/dsync or pwrite/fdatasync. With pwrite/none, a real power cut must lose some
    /// writes [default: the mode that a server would choose]
    #[arg(long, value_name = "IO/SYNC", value_parser = parse_mode, conflicts_with_all = ["listen", "verify"])]
    pub(super) mode: Option<Mode>,

    /// Writes in flight
    #[arg(long, value_name = "N", default_value = "4", value_parser = parse_count::<32>)]
    pub(super) depth: usize,

    /// Size of the files in each directory, in MiB, but at least 2048 blocks of the log. Only the most recent writes
    /// that fit in them can be verified
    #[arg(long, value_name = "MIB", default_value = "64", value_parser = parse_size)]
    pub(super) size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part<'a> {
    /// Record what a writer reports.
    Witness { listen: &'a str, notes: &'a Path },
    /// Write until the power is cut.
    Write { dirs: &'a [PathBuf], witness: &'a str },
    /// Compare the disk with the notes.
    Verify { dirs: &'a [PathBuf], notes: Source<'a> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source<'a> {
    Witness(&'a str),
    File(&'a Path),
}

impl PowercutOptions {
    /// The part that these options select. Fails if a directory is named twice.
    pub(super) fn part(&self) -> Result<Part<'_>, String> {
        let dirs = &self.dirs[..];
        let locations: Vec<Location> = dirs.iter().map(|dir| Location::of(dir)).collect();
        if let Some(at) = (0..dirs.len()).find(|at| locations[..*at].contains(&locations[*at])) {
            return Err(format!("{} is named twice: name a directory on each disk", dirs[at].display()));
        }

        match (&self.listen, self.witness.as_deref(), self.notes.as_deref()) {
            (Some(listen), _, Some(notes)) => Ok(Part::Witness { listen, notes }),
            (_, Some(witness), _) if self.verify => Ok(Part::Verify { dirs, notes: Source::Witness(witness) }),
            (_, _, Some(notes)) if self.verify => Ok(Part::Verify { dirs, notes: Source::File(notes) }),
            (_, Some(witness), _) => Ok(Part::Write { dirs, witness }),
            _ if self.verify => {
                Err("specify the witness with --witness HOST:PORT, or its notes file with --notes FILE".to_owned())
            }
            _ => Err("specify a witness on another machine with --witness HOST:PORT".to_owned()),
        }
    }
}

/// There is no usual port for witnesses.
fn parse_address(text: &str) -> Result<String, String> {
    match split_port(text)? {
        (_, Some(_)) => Ok(text.to_owned()),
        (host, None) => Err(format!("add a port, such as {host}:7000")),
    }
}

fn parse_mode(text: &str) -> Result<Mode, String> {
    let (io, sync) = text.split_once('/').unwrap_or((text, ""));
    let io = LogIo::ALL.into_iter().find(|known| known.to_string() == io);
    let sync = LogSync::ALL.into_iter().find(|known| known.to_string() == sync);
    io.zip(sync).ok_or_else(|| "expected a mode such as uring-direct/dsync or pwrite/fdatasync".to_owned())
}

fn parse_size(text: &str) -> Result<u64, String> {
    let size = text.parse().ok().filter(|size| (8..=4096).contains(size));
    size.ok_or_else(|| "expected a whole number from 8 to 4096".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::arguments::parse_options;

    #[test]
    fn the_options_choose_one_part() {
        let both = ["d", "e"].map(PathBuf::from);
        let notes = Path::new("n");
        let dirs = &both[..1];
        for (line, part) in [
            ("--listen l:7 --notes n", Part::Witness { listen: "l:7", notes }),
            ("d --witness w:7", Part::Write { dirs, witness: "w:7" }),
            ("d e --witness w:7", Part::Write { dirs: &both, witness: "w:7" }),
            ("d --verify --witness w:7", Part::Verify { dirs, notes: Source::Witness("w:7") }),
            ("d --verify --notes n", Part::Verify { dirs, notes: Source::File(notes) }),
        ] {
            assert_eq!(parse_options::<PowercutOptions>(line).unwrap().part(), Ok(part), "{line}");
        }
    }

    #[test]
    fn incomplete_or_invalid_options_are_refused() {
        for (line, words) in [
            ("d", "--witness"),
            ("d ./d --witness w:7", "named twice"),
            ("d --verify", "--notes FILE"),
            ("d --notes n", "--witness"),
        ] {
            assert!(parse_options::<PowercutOptions>(line).unwrap().part().unwrap_err().contains(words), "{line}");
        }
        for line in [
            "",
            "--listen l:7",
            "d --listen l:7 --notes n",
            "d --witness w",
            "d --witness w:7 --size 7",
            "d --witness w:7 --mode x/y",
        ] {
            assert!(parse_options::<PowercutOptions>(line).is_err(), "{line}");
        }
    }

    #[test]
    fn the_write_mode_and_depth_are_parsed() {
        let options: PowercutOptions = parse_options("d --witness w:7 --mode pwrite/fdatasync --depth 8").unwrap();
        assert_eq!((options.mode, options.depth), (Some((LogIo::Pwrite, LogSync::Fdatasync)), 8));
    }
}
