//! The cells of a probe, in two parts.
//!
//! The *survey* measures many cells a few times. All combinations of modes, sizes, states and depths take minutes, so
//! the default leaves out those that nobody would choose. Every mode is measured with every state of the file at the
//! size of one block. Other sizes and depths are measured with the modes that a server would use.
//!
//! The *final* measures the fastest cells of the survey again, often enough to detect significant differences. The
//! survey's results are not reused, because the minimum of many measurements is biased low. Everything that is compared
//! with the winner is measured in the same rounds.
//!
//! **Invariants**: no cell occurs twice. Each size has its baseline. Each round measures every item once. More than one
//! write in flight is measured only with io_uring and written blocks.
//!
//! **Not here**: measuring; why a cell cannot be measured on a file system (the run tries it, and reports the
//! reason).

use corral_engine::disk::{LogIo, LogSync, trial};
use std::fmt;
use std::time::Duration;

pub const FINALISTS: usize = 3;

/// The size at which disks are compared: one block, which is what a small commit takes in the log.
pub const FLOOR_BYTES: usize = 4096;

/// The pause before a paced commit. A client and a server need about as long between two writes.
pub const PAUSE: Duration = Duration::from_micros(50);

/// The long pause, in which cores and disk can fall asleep, as between the requests of a few clients.
pub const REST: Duration = Duration::from_millis(1);
/// The short pause of an echo. Cores fall asleep for this time while a client waits for the disk.
pub const NAP: Duration = Duration::from_micros(100);

const MIB: u64 = 1 << 20;

/// The state of the file before the writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Empty: each write extends the file.
    Grow,
    /// Allocated with `fallocate`: the file has its final size, but its blocks were never written.
    Prealloc,
    Zeroed,
    /// Filled with other data, synced, renamed, and no longer in the page cache.
    Recycled,
}

/// All states, in the order of the report's columns.
pub const STATES: [State; 4] = [State::Grow, State::Prealloc, State::Zeroed, State::Recycled];

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Grow => "grow",
            State::Prealloc => "prealloc",
            State::Zeroed => "zeroed",
            State::Recycled => "recycled",
        }
    }

    /// True if its blocks were written before. A write to them changes no metadata of the file system.
    pub(crate) fn is_written(self) -> bool {
        matches!(self, State::Zeroed | State::Recycled)
    }
}

const IOS: [LogIo; 3] = [LogIo::UringDirect, LogIo::UringBuffered, LogIo::Pwrite];
const SYNCS: [LogSync; 4] = [LogSync::Dsync, LogSync::Fdatasync, LogSync::Fsync, LogSync::None];
/// The largest size that is measured.
pub const LARGE_BYTES: usize = 65_536;
/// The units in which some devices write, so that anything smaller costs a read, too.
const UNIT_SIZES: [usize; 3] = [16_384, 32_768, LARGE_BYTES];
const SIZES: [usize; 3] = [512, FLOOR_BYTES, LARGE_BYTES];
const DEPTHS: [usize; 4] = [1, 2, 4, 8];

/// The two modes that `log.io=auto` picks on most disks: with direct I/O, and without.
pub const MAIN: [(LogIo, LogSync); 2] = [(LogIo::UringDirect, LogSync::Dsync), (LogIo::Pwrite, LogSync::Fdatasync)];

/// One way to append to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell {
    pub io: LogIo,
    pub sync: LogSync,
    pub state: State,
    pub bytes: usize,
    /// Commits in flight.
    pub depth: usize,
}

impl Cell {
    /// The name of the mode, such as `uring-direct/dsync`.
    pub fn mode(&self) -> String {
        format!("{}/{}", self.io, self.sync)
    }

    pub fn is_durable(&self) -> bool {
        self.sync != LogSync::None
    }

    /// The simplest way to append: `pwrite` and `fdatasync` on a growing file. The other cells are compared
    /// with it.
    pub fn baseline(bytes: usize) -> Cell {
        Cell { io: LogIo::Pwrite, sync: LogSync::Fdatasync, state: State::Grow, bytes, depth: 1 }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {} file", self.mode(), size_name(self.bytes), self.state.name())?;
        if self.depth > 1 {
            write!(f, ", depth {}", self.depth)?;
        }
        Ok(())
    }
}

/// A size in words, such as `512 B` or `4 KiB`.
pub fn size_name(bytes: usize) -> String {
    if bytes >= 1024 && bytes.is_multiple_of(1024) { format!("{} KiB", bytes / 1024) } else { format!("{bytes} B") }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    Commits(Cell),
    /// Commits with a [`PAUSE`] before each, as between the requests of one client.
    Paced(Cell),
    /// Commits with a [`REST`] before each.
    Rested(Cell),
    /// Commits of one txn each through the server's log, one at a time.
    Engine,
    /// `fdatasync` of a file without new data: only the flush of the device's cache.
    Flush,
    /// A small message over loopback to another thread and back.
    Echo,
    /// The same after a pause in which both threads sleep. A timer wakes the first one, and its delay counts.
    EchoAfter(Duration),
    /// The same message, sent and received without sleeping.
    Message,
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Commits(cell) => cell.fmt(f),
            Item::Paced(cell) => write!(f, "{cell}, with pauses"),
            Item::Rested(cell) => write!(f, "{cell}, with long pauses"),
            Item::Engine => f.write_str("the server's log"),
            Item::Flush => f.write_str("flush only"),
            Item::Echo => f.write_str("TCP echo"),
            Item::EchoAfter(pause) => write!(f, "TCP echo after {pause:?}"),
            Item::Message => f.write_str("a busy-polled message"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// About five seconds on a fast disk.
    Quick,
    /// About half a minute.
    Default,
    /// All cells: about four minutes.
    Full,
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// The items. Each round measures all of them.
    pub items: Vec<Item>,
    /// Number of rounds. Each round has its own files.
    pub rounds: usize,
    /// Duration of each measurement.
    pub time: Duration,
}

impl Plan {
    pub fn survey(extent: Extent) -> Plan {
        let items = all_cells().into_iter().filter(|cell| extent.has(cell)).map(Item::Commits).collect();
        Plan { items, rounds: if extent == Extent::Quick { 2 } else { 3 }, time: extent.time() }
    }

    /// The final between `cells`, with what the report compares them with.
    pub fn last(extent: Extent, cells: &[Cell]) -> Plan {
        let (io, sync) = MAIN[0];
        let direct = one_at_a_time(io, sync, FLOOR_BYTES);
        let others = [Cell::baseline(FLOOR_BYTES), direct, Cell { sync: LogSync::None, ..direct }];
        let others = others.into_iter().filter(|cell| !cells.contains(cell)).map(Item::Commits);
        let rest = others.chain([Item::Flush, Item::Echo, Item::Engine]);
        let rounds = if extent == Extent::Quick { 7 } else { 12 };
        Plan { items: with_paced(cells).chain(rest).collect(), rounds, time: extent.time() }
    }

    /// One round for the floor alone: all modes that `log.io=auto` may pick, at one size, and an echo.
    pub fn floor(bytes: usize) -> Plan {
        let cells: Vec<Cell> = trial::modes().iter().map(|&(io, sync)| one_at_a_time(io, sync, bytes)).collect();
        let items = with_paced(&cells).chain([Item::Echo]).collect();
        Plan { items, rounds: 1, time: Duration::from_millis(50) }
    }

    /// Every mode and the baseline at one size.
    pub fn all_modes(bytes: usize) -> Plan {
        let cells = modes().map(|(io, sync)| one_at_a_time(io, sync, bytes)).chain([Cell::baseline(bytes)]);
        Plan { items: cells.map(Item::Commits).collect(), rounds: 7, time: Extent::Quick.time() }
    }

    pub fn short(items: Vec<Item>) -> Plan {
        Plan { items, rounds: 12, time: Duration::from_millis(50) }
    }

    /// Uninterrupted commits in this mode. Short measurements can all fall between a disk's periodic stalls.
    pub fn sustained(io: LogIo, sync: LogSync) -> Plan {
        Plan {
            items: vec![Item::Commits(one_at_a_time(io, sync, FLOOR_BYTES))],
            rounds: 1,
            time: Duration::from_secs(3),
        }
    }

    pub fn with(mut self, items: Vec<Item>) -> Plan {
        let new = items.into_iter().filter(|item| !self.items.contains(item)).collect::<Vec<_>>();
        self.items.extend(new);
        self
    }

    /// Number of measurements.
    pub fn len(&self) -> usize {
        self.items.len() * self.rounds
    }
}

/// Size of the files of a probe, if there is enough space.
pub const FILE_BYTES: u64 = 32 * MIB;

impl Extent {
    fn time(self) -> Duration {
        Duration::from_millis(match self {
            Extent::Quick => 40,
            Extent::Default => 80,
            Extent::Full => 200,
        })
    }

    fn has(self, cell: &Cell) -> bool {
        let Cell { io, sync, state, bytes, depth } = *cell;
        let is_main = MAIN.contains(&(io, sync));
        let is_block = bytes == FLOOR_BYTES;
        match self {
            Extent::Full => true,
            Extent::Quick => {
                let state_matters = state == State::Zeroed || (state == State::Recycled && is_main);
                is_block && depth == 1 && (state_matters || *cell == Cell::baseline(bytes))
            }
            Extent::Default if depth > 1 => {
                is_block && io == LogIo::UringDirect && state == State::Zeroed && sync != LogSync::Fsync
            }
            Extent::Default if is_block => cell.is_durable() || state == State::Zeroed,
            Extent::Default => {
                is_main || (state == State::Zeroed && io == LogIo::UringDirect && sync != LogSync::Fsync)
            }
        }
    }
}

/// The cell of a server's log: the blocks of its segments were written before.
pub fn one_at_a_time(io: LogIo, sync: LogSync, bytes: usize) -> Cell {
    Cell { io, sync, state: State::Zeroed, bytes, depth: 1 }
}

/// The cell of a server's log with its default block, followed by those with larger blocks.
pub fn block_sizes(io: LogIo, sync: LogSync) -> Vec<Cell> {
    [FLOOR_BYTES].into_iter().chain(UNIT_SIZES).map(|bytes| one_at_a_time(io, sync, bytes)).collect()
}

fn with_paced(cells: &[Cell]) -> impl Iterator<Item = Item> {
    cells.iter().flat_map(|cell| [Item::Commits(*cell), Item::Paced(*cell)])
}

/// Every combination of an I/O method and a sync method.
fn modes() -> impl Iterator<Item = (LogIo, LogSync)> {
    IOS.into_iter().flat_map(|io| SYNCS.map(|sync| (io, sync)))
}

fn all_cells() -> Vec<Cell> {
    let mut cells = Vec::new();
    for bytes in SIZES {
        for depth in DEPTHS {
            for (io, sync) in modes() {
                let possible = |state: &State| depth == 1 || (io != LogIo::Pwrite && state.is_written());
                let states = STATES.into_iter().filter(possible);
                cells.extend(states.map(|state| Cell { io, sync, state, bytes, depth }));
            }
        }
    }
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(plan: &Plan) -> Vec<Cell> {
        plan.items.iter().filter_map(|item| if let Item::Commits(cell) = item { Some(*cell) } else { None }).collect()
    }

    #[test]
    fn the_full_extent_has_all_cells_of_the_others() {
        let survey = |extent| cells(&Plan::survey(extent));
        let full = survey(Extent::Full);
        assert_eq!(full.len(), 3 * (3 * 4 * 4 + 3 * 2 * 4 * 2));
        for (at, cell) in full.iter().enumerate() {
            assert!(!full[..at].contains(cell), "{cell} is there twice");
            assert!(cell.depth == 1 || (cell.io != LogIo::Pwrite && cell.state.is_written()), "{cell}");
        }
        assert!(survey(Extent::Default).iter().chain(&survey(Extent::Quick)).all(|cell| full.contains(cell)));
        assert!(full[0].to_string().ends_with(", 512 B, grow file"));
        assert!(full.last().unwrap().to_string().contains("depth 8"));
    }

    #[test]
    fn each_extent_has_the_cells_of_its_report_and_the_planned_length() {
        for (extent, seconds) in
            [(Extent::Quick, 3.0..5.0), (Extent::Default, 23.0..33.0), (Extent::Full, 180.0..240.0)]
        {
            let survey = Plan::survey(extent);
            let cells = cells(&survey);
            for cell in &cells {
                assert!(cells.contains(&Cell::baseline(cell.bytes)), "{extent:?}: no baseline for {cell}");
            }
            for (io, sync) in MAIN {
                let floor = one_at_a_time(io, sync, FLOOR_BYTES);
                assert!(cells.contains(&floor));
                assert!(cells.contains(&Cell { state: State::Recycled, ..floor }));
            }
            let last = Plan::last(extent, &cells[..FINALISTS]);
            let length = survey.len() as f64 * survey.time.as_secs_f64() + last.len() as f64 * last.time.as_secs_f64();
            assert!(seconds.contains(&length), "{extent:?}: {length} s");
        }
    }
}
