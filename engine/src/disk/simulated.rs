//! A simulated disk that can lose power: synced data stays, and any part of the rest may be lost.
//!
//! A real directory, with everything below it, holds what a running system sees (the page cache). Beside it,
//! this module keeps what would survive a power loss: for each file its durable contents and all later changes,
//! and for each file and directory all names since the last sync of their directories. [`SimulatedDisk::lose_power`]
//! draws what survives, sector by sector and name by name, and makes it the contents of the directory.
//!
//! The result keeps the promises that every file system makes. A rename is done or not done. A name that was
//! taken over by another file belongs to one of the two. Changes to the names of one file happen in their
//! order.
//!
//! A write that is not whole blocks of the disk may tear the data beside it, even if that data is durable.
//!
//! **Invariants**: all random choices come from one seed; a completed log write is durable.
//!
//! This module is for tests and simulations. Unexpected errors of the real directory panic. Only injected
//! faults are returned as errors.
//!
//! **Not here**: writes of a dead process that land after its successor has read the log
//! (`tests/integration/log_pipeline.rs`).

use super::files::{Files, RealFiles};
use super::inode_pin::InodePin;
use super::metered::UnmeteredMutex;
use super::thresholds::Thresholds;
use super::{BlockSize, Completion, Disk, Write, WriteMode, WriteTimes};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes that a power loss does not tear.
const SECTOR: usize = 512;

/// A simulated disk. Clones share the same disk.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<UnmeteredMutex<State>>);

impl fmt::Debug for SimulatedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a simulated disk over {}", self.0.lock().root.display())
    }
}

/// A directory entry: the inode number of the directory, and a name in it.
type Entry = (u64, OsString);

struct State {
    root: PathBuf,
    rng: SmallRng,
    physical: BlockSize,
    thresholds: Thresholds,
    nodes: Vec<Node>,
    /// Names that one node took over from another, and the change by which it did.
    taken: Vec<Taken>,
    changes: u64,
    in_flight: Vec<Write>,
    done: Vec<Completion>,
    /// The power fails after this number of further file operations.
    fuse: Option<u32>,
    /// One file operation fails with this error, after this number of others.
    fault: Option<(u32, io::ErrorKind)>,
    is_read_only: bool,
    /// Free bytes for new files.
    free_space: u64,
    /// The most bytes that all files may take, if there is a limit.
    capacity: Option<u64>,
    /// Number of file operations so far.
    calls: u64,
    /// Bytes written to files so far.
    written: u64,
}

/// A file or a directory.
struct Node {
    _pin: InodePin,
    inode: u64,
    is_dir: bool,
    durable: Vec<u8>,
    pending: Vec<Change>,
    /// The durable names of the node, then its names after each later change.
    names: Vec<Names>,
}

/// All names that a node has at one moment.
struct Names {
    /// The number of the change that has led to them.
    change: u64,
    entries: BTreeSet<Entry>,
}

/// A change to the contents of a file that is not synced yet.
enum Change {
    Write(usize, Vec<u8>),
    Len(usize),
}

struct Taken {
    entry: Entry,
    from: u64,
    by: u64,
    change: u64,
}

fn inode(path: &Path) -> Option<u64> {
    fs::symlink_metadata(path).ok().map(|data| data.ino())
}

fn entry(path: &Path) -> Entry {
    let dir = path.parent().expect("a file is in a directory");
    (inode(dir).expect("the directory is there"), path.file_name().expect("a file has a name").to_owned())
}

impl Node {
    fn put(&mut self, at: usize, bytes: &[u8]) {
        if self.durable.len() < at + bytes.len() {
            self.durable.resize(at + bytes.len(), 0);
        }
        self.durable[at..at + bytes.len()].copy_from_slice(bytes);
    }

    fn sync(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            match change {
                Change::Write(at, bytes) => self.put(at, &bytes),
                Change::Len(len) => self.durable.resize(len, 0),
            }
        }
    }

    fn newest(&self) -> BTreeSet<Entry> {
        self.names.last().expect("one at least").entries.clone()
    }

    /// A disk with larger physical blocks reads the data beside a write and writes it again. So that data may
    /// be torn too.
    fn tear_beside(&mut self, write: Range<usize>, rng: &mut SmallRng, physical: BlockSize) {
        let first = write.start / physical.bytes() * physical.bytes();
        for beside in [first..write.start, write.end..physical.round_up(write.end)] {
            if !beside.is_empty() && rng.random() {
                let end = beside.end.min(self.durable.len());
                self.durable[beside.start.min(end)..end].fill(0xa5);
            }
        }
    }

    /// Draws what is left of the contents: all, none or any of the sectors that were not synced.
    fn lose_power(&mut self, rng: &mut SmallRng, physical: BlockSize) {
        let before = self.durable.len();
        for change in std::mem::take(&mut self.pending) {
            match change {
                Change::Write(at, bytes) => {
                    let odds = [0.0, 0.5, 0.9, 1.0][rng.random_range(0..4)];
                    for (index, sector) in bytes.chunks(SECTOR).enumerate() {
                        if rng.random_bool(odds) {
                            self.put(at + index * SECTOR, sector);
                        }
                    }
                    self.tear_beside(at..at + bytes.len(), rng, physical);
                }
                Change::Len(len) if rng.random() => self.durable.resize(len, 0),
                Change::Len(_) => {}
            }
        }

        if self.durable.len() > before && rng.random() {
            let sectors = before / SECTOR..=self.durable.len() / SECTOR;
            self.durable.truncate(rng.random_range(sectors) * SECTOR);
        }
    }
}

impl State {
    /// The free bytes: the part of the capacity that no file takes, unless a test has set fewer.
    fn unused(&self) -> u64 {
        let Some(capacity) = self.capacity else { return self.free_space };

        let mut sizes = BTreeMap::new();
        let mut dirs = vec![self.root.clone()];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
                let metadata = entry.metadata().unwrap();
                if metadata.is_dir() {
                    dirs.push(entry.path());
                } else {
                    sizes.insert(metadata.ino(), metadata.len());
                }
            }
        }

        let used = self.nodes.iter().filter_map(|node| sizes.get(&node.inode));
        capacity.saturating_sub(used.sum()).min(self.free_space)
    }

    fn step(&mut self) -> io::Result<()> {
        self.calls += 1;
        if self.is_read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }

        match &mut self.fault {
            Some((0, kind)) => {
                let failed = Err((*kind).into());
                self.fault = None;
                return failed;
            }
            Some((left, _)) => *left -= 1,
            None => {}
        }

        match &mut self.fuse {
            Some(0) => Err(io::Error::other("the simulated power has failed")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn node(&mut self, file: &File) -> &mut Node {
        let wanted = file.metadata().expect("it is open").ino();
        self.by_inode(wanted).expect("every file is known")
    }

    fn at(&mut self, path: &Path) -> Option<&mut Node> {
        let wanted = inode(path)?;
        self.by_inode(wanted)
    }

    fn by_inode(&mut self, wanted: u64) -> Option<&mut Node> {
        self.nodes.iter_mut().find(|node| node.inode == wanted)
    }

    /// Records a change to the names of a node.
    fn change(&mut self, inode: u64, change: impl FnOnce(&mut BTreeSet<Entry>)) {
        self.changes += 1;
        let number = self.changes;
        let node = self.by_inode(inode).expect("every file is known");
        let mut names = node.newest();
        change(&mut names);
        node.names.push(Names { change: number, entries: names });
    }

    fn add_name(&mut self, inode: u64, name: Entry) {
        self.change(inode, |names| {
            names.insert(name);
        });
    }

    fn remove_name(&mut self, inode: u64, name: &Entry) {
        self.change(inode, |names| {
            names.remove(name);
        });
    }

    /// Records a rename as one atomic change.
    fn replace_name(&mut self, inode: u64, old: &Entry, new: &Entry) {
        self.change(inode, |names| {
            names.remove(old);
            names.insert(new.clone());
        });
    }

    /// Records that node `by` took the name `entry` over, with its newest change. A node that lost the name to a file
    /// that was deleted since cannot get it back either.
    fn takes(&mut self, by: u64, entry: &Entry) {
        for node in &self.nodes {
            if node.inode != by && node.newest().contains(entry) {
                self.taken.push(Taken { entry: entry.clone(), from: node.inode, by, change: self.changes });
            }
        }
    }

    fn add(&mut self, path: &Path, durable_names: BTreeSet<Entry>, durable: Vec<u8>) -> u64 {
        let handle = File::open(path).expect("it was just created");
        let metadata = handle.metadata().expect("it is open");
        let inode = metadata.ino();

        let names = vec![Names { change: 0, entries: durable_names }];
        self.nodes.push(Node {
            _pin: InodePin::new(handle, metadata.is_dir()),
            inode,
            is_dir: metadata.is_dir(),
            durable,
            pending: Vec::new(),
            names,
        });
        inode
    }

    /// Makes everything below `dir` durable as it is now.
    fn settle(&mut self, dir: &Path) {
        let mut paths: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();

        for path in paths {
            let name = entry(&path);
            if let Some(known) = self.at(&path) {
                known.names[0].entries.insert(name);
                continue;
            }

            let bytes = if path.is_dir() { Vec::new() } else { fs::read(&path).unwrap() };
            self.add(&path, BTreeSet::from([name]), bytes);
            if path.is_dir() {
                self.settle(&path);
            }
        }
    }

    /// Draws the names that each node has after a power loss.
    fn draw_names(&mut self) -> Vec<BTreeSet<Entry>> {
        let State { rng, nodes, .. } = self;
        let mut chosen: Vec<usize> = nodes.iter().map(|node| rng.random_range(0..node.names.len())).collect();

        let mut lost: Vec<BTreeSet<Entry>> = vec![BTreeSet::new(); nodes.len()];
        for taken in &self.taken {
            let by = self.nodes.iter().position(|node| node.inode == taken.by).expect("every file is known");
            let from = self.nodes.iter().position(|node| node.inode == taken.from).expect("every file is known");
            if self.nodes[by].names[chosen[by]].change >= taken.change {
                lost[from].insert(taken.entry.clone());
            }
        }

        while let Some((name, one, other)) = self.find_clash(&chosen, &lost) {
            // Two nodes have the same name. One of them gave it up before the other got it, so that change must
            // have happened too.
            let gives_up = |index: usize| {
                let names = &self.nodes[index].names;
                (chosen[index]..names.len()).find(|at| !names[*at].entries.contains(name))
            };
            match (gives_up(one), gives_up(other)) {
                (Some(at), _) => chosen[one] = at,
                (None, Some(at)) => chosen[other] = at,
                (None, None) => panic!("two files have the name {name:?}"),
            }
        }

        let names = self.nodes.iter().zip(chosen).zip(&lost);
        names.map(|((node, chosen), lost)| node.names[chosen].entries.difference(lost).cloned().collect()).collect()
    }

    /// Finds a name that two nodes would have. Returns it with their indices.
    fn find_clash<'a>(&'a self, chosen: &[usize], lost: &'a [BTreeSet<Entry>]) -> Option<(&'a Entry, usize, usize)> {
        let mut owners: BTreeMap<&Entry, usize> = BTreeMap::new();
        for (index, node) in self.nodes.iter().enumerate() {
            for name in node.names[chosen[index]].entries.difference(&lost[index]) {
                if let Some(other) = owners.insert(name, index) {
                    return Some((name, other, index));
                }
            }
        }
        None
    }

    /// Replaces the contents of the real directory with the durable contents of the nodes, under these `names`. Forgets
    /// all nodes.
    fn rebuild_directory(&mut self, names: &[BTreeSet<Entry>]) {
        for entry in fs::read_dir(&self.root).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                fs::remove_dir_all(path).unwrap();
            } else {
                fs::remove_file(path).unwrap();
            }
        }

        let nodes = std::mem::take(&mut self.nodes);
        let mut created: BTreeMap<u64, PathBuf> = BTreeMap::new();
        let mut dirs = vec![(inode(&self.root).unwrap(), self.root.clone())];
        while let Some((dir, dir_path)) = dirs.pop() {
            for (node, names) in nodes.iter().zip(names) {
                for (_, name) in names.iter().filter(|(in_dir, _)| *in_dir == dir) {
                    let path = dir_path.join(name);
                    if let Some(other) = created.get(&node.inode) {
                        fs::hard_link(other, &path).unwrap();
                    } else if node.is_dir {
                        fs::create_dir(&path).unwrap();
                        dirs.push((node.inode, path));
                    } else {
                        fs::write(&path, &node.durable).unwrap();
                        created.insert(node.inode, path);
                    }
                }
            }
        }
    }
}

impl SimulatedDisk {
    /// Creates a disk over `root` and everything below it. All of it is durable. `seed` drives the random
    /// losses.
    pub fn new(root: &Path, seed: u64) -> SimulatedDisk {
        let sim_disk = SimulatedDisk(Arc::new(UnmeteredMutex::new(State {
            root: root.to_owned(),
            rng: SmallRng::seed_from_u64(seed),
            physical: BlockSize::DEFAULT,
            thresholds: Thresholds::PRODUCTION,
            nodes: Vec::new(),
            taken: Vec::new(),
            changes: 0,
            in_flight: Vec::new(),
            done: Vec::new(),
            fuse: None,
            fault: None,
            is_read_only: false,
            free_space: u64::MAX,
            capacity: None,
            calls: 0,
            written: 0,
        })));
        sim_disk.settle();
        sim_disk
    }

    /// Makes everything durable as it is now, and drops the writes in flight. For code that bypassed this disk
    /// and synced its own changes.
    pub fn settle(&self) {
        let state = &mut *self.0.lock();
        state.in_flight.clear();
        state.done.clear();
        state.nodes.clear();
        state.taken.clear();

        let root = state.root.clone();
        state.settle(&root);
    }

    /// Sets the physical block size. The default is the largest.
    pub fn set_physical(&self, block: BlockSize) {
        self.0.lock().physical = block;
    }

    /// Sets what [`Files::thresholds`] returns.
    pub fn set_thresholds(&self, thresholds: Thresholds) {
        self.0.lock().thresholds = thresholds;
    }

    /// Makes the power fail after `steps` further file operations.
    pub fn cut_power_after(&self, steps: Option<u32>) {
        self.0.lock().fuse = steps;
    }

    /// Makes one file operation fail, after the given number of others.
    pub fn set_fault(&self, fault: Option<(u32, io::ErrorKind)>) {
        self.0.lock().fault = fault;
    }

    /// Makes all file operations fail, as on a file system that is mounted read-only.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.0.lock().is_read_only = is_read_only;
    }

    /// Returns true if the injected fault has not happened yet.
    pub fn has_fault(&self) -> bool {
        self.0.lock().fault.is_some()
    }

    /// Number of operations on files and names so far, without the writes of the log.
    pub fn file_calls(&self) -> u64 {
        self.0.lock().calls
    }

    /// Number of bytes written to files so far, without the writes of the log.
    pub fn file_bytes(&self) -> u64 {
        self.0.lock().written
    }

    /// Sets the free space for new files. It does not shrink when files are written.
    pub fn set_free_space(&self, free_space: u64) {
        self.0.lock().free_space = free_space;
    }

    /// Limits the bytes that all files may take.
    pub fn set_capacity(&self, capacity: Option<u64>) {
        self.0.lock().capacity = capacity;
    }

    pub fn is_full(&self) -> bool {
        self.0.lock().free_space == 0
    }

    pub fn has_power(&self) -> bool {
        self.0.lock().fuse != Some(0)
    }

    /// Flips a bit of durable data, as an ageing disk does. Returns false if there is no durable data at `at`.
    pub fn rot(&self, path: &Path, at: u64, bit: u32) -> bool {
        let mut state = self.0.lock();
        let Some(byte) = state.at(path).and_then(|node| node.durable.get_mut(at as usize)) else { return false };
        *byte ^= 1 << bit;
        let rotten = [*byte];
        File::options().write(true).open(path).and_then(|file| file.write_all_at(&rotten, at)).unwrap();
        true
    }

    pub fn in_flight(&self) -> usize {
        self.0.lock().in_flight.len()
    }

    /// Completes the write in flight with index `at`. It is durable now and will be reported.
    pub fn finish(&self, at: usize) {
        let mut state = self.0.lock();
        let write = state.in_flight.remove(at);
        write.file.write_all_at(&write.data, write.offset).unwrap();
        state.node(&write.file).put(write.offset as usize, &write.data);
        state.done.push(Completion { token: write.token, result: Ok(()), took: WriteTimes::default() });
    }

    /// Completes a write as a disk does that lies: it is reported as durable, and may be lost.
    pub fn finish_too_early(&self, at: usize) {
        let mut state = self.0.lock();
        let write = state.in_flight.remove(at);
        write.file.write_all_at(&write.data, write.offset).unwrap();
        state.node(&write.file).pending.push(Change::Write(write.offset as usize, write.data.to_vec()));
        state.done.push(Completion { token: write.token, result: Ok(()), took: WriteTimes::default() });
    }

    /// Completes the writes in flight of a log that was closed, as the end of a real device does. They are durable, but
    /// not reported: the next log has its own writes.
    pub fn close(&self) {
        while self.in_flight() > 0 {
            self.finish(0);
        }
        self.0.lock().done.clear();
    }

    /// Kills the process but not the system. Any sectors of the writes in flight become readable, and none of
    /// them is durable.
    pub fn kill(&self) {
        let state = &mut *self.0.lock();
        state.done.clear();

        for write in std::mem::take(&mut state.in_flight) {
            let odds = [0.0, 0.7, 1.0][state.rng.random_range(0..3)];
            for (index, sector) in write.data.chunks(SECTOR).enumerate() {
                if state.rng.random_bool(odds) {
                    let at = write.offset + (index * SECTOR) as u64;
                    write.file.write_all_at(sector, at).unwrap();
                    state.node(&write.file).pending.push(Change::Write(at as usize, sector.to_vec()));
                }
            }
        }

        state.fuse = None;
        state.fault = None;
    }

    /// Makes the power fail. Afterwards the directory holds what survived.
    pub fn lose_power(&self) {
        let state = &mut *self.0.lock();
        state.done.clear();
        for write in std::mem::take(&mut state.in_flight) {
            let change = Change::Write(write.offset as usize, write.data.to_vec());
            state.node(&write.file).pending.push(change);
        }

        let names = state.draw_names();
        for node in &mut state.nodes {
            node.lose_power(&mut state.rng, state.physical);
        }
        state.rebuild_directory(&names);

        state.fuse = None;
        state.fault = None;
        state.taken.clear();
        let root = state.root.clone();
        state.settle(&root);
    }
}

impl Files for SimulatedDisk {
    fn create(&self, path: &Path, _: bool) -> io::Result<File> {
        let state = &mut *self.0.lock();
        state.step()?;
        if state.free_space == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }

        if state.at(path).is_some() {
            fs::remove_file(path)?;
        }
        let file = File::create(path)?;

        let made = state.add(path, BTreeSet::new(), Vec::new());
        let name = entry(path);
        state.add_name(made, name.clone());
        state.takes(made, &name);
        Ok(file)
    }

    fn open(&self, path: &Path, _: Option<&WriteMode>) -> io::Result<File> {
        self.0.lock().step()?;
        File::options().write(true).open(path)
    }

    fn reserve(&self, _: &File, _: u64) -> io::Result<()> {
        self.0.lock().step()
    }

    fn write(&self, file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;
        if state.capacity.is_some() {
            let old_len = file.metadata()?.len();
            let growth = (at + bytes.len() as u64).saturating_sub(old_len);
            if growth > state.unused() {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }

        file.write_all_at(bytes, at)?;
        state.written += bytes.len() as u64;
        state.node(file).pending.push(Change::Write(at as usize, bytes.to_vec()));
        Ok(())
    }

    fn set_len(&self, file: &File, len: u64) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;
        file.set_len(len)?;
        state.node(file).pending.push(Change::Len(len as usize));
        Ok(())
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;
        state.node(file).sync();
        Ok(())
    }

    fn sync_all(&self, _: &Path) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;
        for node in &mut state.nodes {
            node.sync();
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;

        let moved = inode(from).ok_or(io::ErrorKind::NotFound)?;
        let old = entry(from);
        let new = entry(to);
        fs::rename(from, to)?;

        let is_same_dir = old.0 == new.0;
        if is_same_dir {
            state.replace_name(moved, &old, &new);
            state.takes(moved, &new);
        } else {
            // Each of the two directories may be synced without the other.
            state.add_name(moved, new.clone());
            state.takes(moved, &new);
            state.remove_name(moved, &old);
        }
        Ok(())
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;

        let first = inode(one).ok_or(io::ErrorKind::NotFound)?;
        let second = inode(other).ok_or(io::ErrorKind::NotFound)?;
        let one_entry = entry(one);
        let other_entry = entry(other);
        RealFiles.exchange(one, other)?;

        if first != second {
            // A power loss that undoes only one of the two leaves a clash, and that is resolved in favour of both.
            state.replace_name(first, &one_entry, &other_entry);
            state.replace_name(second, &other_entry, &one_entry);
        }
        Ok(())
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;
        fs::hard_link(from, to)?;
        let linked = inode(from).expect("it was just linked");
        state.add_name(linked, entry(to));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;

        let removed = inode(path).ok_or(io::ErrorKind::NotFound)?;
        let name = entry(path);
        if path.is_dir() {
            fs::remove_dir(path)?
        } else {
            fs::remove_file(path)?
        }
        state.remove_name(removed, &name);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }

    fn make_dir(&self, path: &Path) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;
        fs::create_dir(path)?;
        let made = state.add(path, BTreeSet::new(), Vec::new());
        state.add_name(made, entry(path));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.step()?;

        let dir = inode(dir).ok_or(io::ErrorKind::NotFound)?;
        let in_this_dir = |names: &Names| -> Vec<Entry> {
            names.entries.iter().filter(|(in_dir, _)| *in_dir == dir).cloned().collect()
        };
        for node in &mut state.nodes {
            let last_outdated = node.names.windows(2).rposition(|pair| in_this_dir(&pair[0]) != in_this_dir(&pair[1]));
            if let Some(last_outdated) = last_outdated {
                node.names.drain(..=last_outdated);
            }
        }

        // A name that was taken over durably never returns to its previous owner.
        for taken in std::mem::take(&mut state.taken) {
            let is_durable = state.by_inode(taken.by).is_some_and(|by| by.names[0].change >= taken.change);
            if is_durable {
                let from = state.by_inode(taken.from).expect("every file is known");
                for names in &mut from.names {
                    names.entries.remove(&taken.entry);
                }
            } else {
                state.taken.push(taken);
            }
        }

        state.nodes.retain(|node| node.names.len() > 1 || !node.names[0].entries.is_empty());
        let State { taken, nodes, .. } = state;
        let is_there = |inode: u64| nodes.iter().any(|node| node.inode == inode);
        taken.retain(|taken| is_there(taken.by) && is_there(taken.from));
        Ok(())
    }

    /// Now and then, a simulated backup program reads the file. The kernel cannot be asked, because this disk keeps all
    /// files open.
    fn is_open_elsewhere(&self, _: &Path) -> io::Result<bool> {
        Ok(self.0.lock().rng.random_ratio(1, 4))
    }

    fn thresholds(&self) -> Thresholds {
        self.0.lock().thresholds
    }

    fn room(&self, _: &Path) -> io::Result<u64> {
        Ok(self.0.lock().unused())
    }
}

impl Disk for SimulatedDisk {
    fn submit(&mut self, write: Write) {
        let state = &mut *self.0.lock();
        let block = state.physical.bytes();
        assert!(write.offset.is_multiple_of(block as u64) && write.data.len().is_multiple_of(block), "whole blocks");
        state.in_flight.push(write);
    }

    fn has_completions(&self) -> bool {
        !self.0.lock().done.is_empty()
    }

    fn completions(&mut self, out: &mut Vec<Completion>) {
        out.append(&mut self.0.lock().done);
    }
}

#[cfg(test)]
mod tests;
