//! Generates the requests of one connection.
//!
//! Each connection has its own random generator. So the seed decides its requests, whichever thread it
//! belongs to and however fast it gets replies.
//!
//! **Invariants**: [`RequestGenerator::next`] allocates only while its buffers grow. No two generators of a run create
//! nodes with the same name. No request depends on what other connections do: versions are not compared, and a multi
//! that deletes a key creates it again, so every key exists at all times.

use super::layout::TABLE_KEYS;
use super::model::OperationSpec;
use super::{LOCK_PREFIX, Operation, OperationId, Workload};
use corral_proto::body::{AddWatchMode, WatcherType};
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{
    CreateMode, CreateRequest, Lifetime, PathVersion, PathWatch, SetAclRequest, SetDataRequest,
};
use corral_proto::{MultiOp, MultiRequest, Request};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::io::Write;
use std::ops::Range;

/// The numbers in the names of created nodes begin at a multiple of this for each entry of the mix.
const NUMBERS_PER_ENTRY: u64 = 1_000_000_000_000;

#[derive(Debug)]
pub struct RequestGenerator {
    rng: SmallRng,
    /// The path of the last request.
    path: Vec<u8>,
    /// The start of a created node's path in the connection's own directory.
    own_stem: String,
    /// The same after the path of a directory of keys, which all connections share.
    shared_stem: String,
    /// The entries of the mix that this connection sends, and the sum of their weights.
    entries: Vec<u8>,
    total_weight: f64,
    /// For each entry of the mix, the numbers of the non-sequential nodes that it has created and not yet deleted.
    nodes: Vec<Range<u64>>,
    /// With the number of a created node, it determines the node's directory in the deep tree.
    directory_seed: u64,
    /// The encoded operations of a multi.
    multi: Vec<u8>,
    value: Vec<u8>,
}

impl RequestGenerator {
    pub fn new(workload: &Workload, index: usize, seed: u64) -> RequestGenerator {
        RequestGenerator::of_entries(workload, (0..workload.operations.len() as u8).collect(), index, seed)
    }

    pub(crate) fn of_entries(workload: &Workload, entries: Vec<u8>, index: usize, seed: u64) -> RequestGenerator {
        // The seed differs between the loads of a run.
        let own_stem = format!("{}/{seed:x}-", workload.connection_parent(index));
        let shared_stem = format!("/{seed:x}-{index}-");

        let rng = SmallRng::seed_from_u64(seed.wrapping_add(index as u64));
        let directory_seed = rng.clone().random();
        let first_numbers = (0..workload.operations.len() as u64).map(|entry| entry * NUMBERS_PER_ENTRY + 1);
        RequestGenerator {
            rng,
            path: Vec::new(),
            own_stem,
            shared_stem,
            total_weight: entries.iter().map(|entry| workload.operations[usize::from(*entry)].weight).sum(),
            entries,
            nodes: first_numbers.map(|first| first..first).collect(),
            directory_seed,
            multi: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Returns the next request, with its operation. It was `due` so long after the start of the load.
    pub fn next<'a>(&'a mut self, workload: &'a Workload, due: u64) -> (OperationId, Request<'a>) {
        let mut entry = self.some_entry(workload);
        let spec = &workload.operations[entry];
        let mut kind = spec.kind;

        let request = match spec.kind {
            Operation::Get => Request::GetData(self.read(workload, spec)),
            Operation::Exists => Request::Exists(self.read(workload, spec)),
            Operation::List if spec.stat => Request::GetChildren2(self.read(workload, spec)),
            Operation::List => Request::GetChildren(self.read(workload, spec)),
            Operation::Set => {
                let key = workload.some_key(spec.key_choice, &mut self.rng);
                Request::SetData(self.set(workload, spec, key))
            }
            Operation::Multi if workload.is_deep() && spec.parts.is_empty() => {
                self.encode_table_update(workload, spec);
                Request::Multi(MultiRequest::from_encoded(spec.multi_size, &self.multi))
            }
            Operation::Multi => {
                self.encode_parts(workload, entry, Operation::Set);
                Request::Multi(MultiRequest::from_encoded(spec.multi_size, &self.multi))
            }
            Operation::MultiRead => {
                self.encode_parts(workload, entry, Operation::Get);
                Request::MultiRead(MultiReadRequest::from_encoded(spec.multi_size, &self.multi))
            }
            Operation::Create if spec.max_nodes.is_some_and(|max| self.node_count(entry) >= max as u64) => {
                kind = Operation::Delete;
                Request::Delete(self.delete(workload, entry))
            }
            Operation::Create => self.create_request(workload, entry, due),
            Operation::Delete => match self.entry_to_shrink(workload) {
                creator if self.node_count(creator) > 0 => Request::Delete(self.delete(workload, creator)),
                creator => {
                    entry = creator;
                    kind = Operation::Create;
                    self.create_request(workload, creator, due)
                }
            },
            Operation::Session => Request::CloseSession,
            Operation::Lock => self.enqueue_for_lock(workload, spec),
            Operation::Sync => Request::Sync(Some(workload.root())),
            // The protocol has a check only as a part of a multi.
            Operation::Check => {
                self.encode_parts(workload, entry, Operation::Check);
                Request::Multi(MultiRequest::from_encoded(spec.multi_size, &self.multi))
            }
            Operation::GetAcl => Request::GetAcl(self.read(workload, spec).path),
            Operation::SetAcl => {
                let path = self.read(workload, spec).path;
                Request::SetAcl(SetAclRequest { path, acl: workload.acl(), version: -1 })
            }
            Operation::CountChildren => Request::GetAllChildrenNumber(self.read(workload, spec).path),
            Operation::ListEphemerals => Request::GetEphemerals(Some(workload.root())),
            Operation::WhoAmI => Request::WhoAmI,
            Operation::AddWatch | Operation::CheckWatch | Operation::RemoveWatch => self.watch_request(workload, spec),
            Operation::Close | Operation::Other | Operation::Event => unreachable!("no mix has this type"),
        };
        (OperationId { kind, entry: entry as u8 }, request)
    }

    fn some_entry(&mut self, workload: &Workload) -> usize {
        let (last, others) = self.entries.split_last().expect("a connection has an operation");
        let mut draw = if others.is_empty() { 0.0 } else { self.rng.random::<f64>() * self.total_weight };
        for entry in others.iter().copied().map(usize::from) {
            draw -= workload.operations[entry].weight;
            if draw < 0.0 {
                return entry;
            }
        }
        usize::from(*last)
    }

    fn node_count(&self, entry: usize) -> u64 {
        self.nodes[entry].end - self.nodes[entry].start
    }

    /// The create whose nodes a `delete` removes: the one with the most, and preferably one without a limit.
    fn entry_to_shrink(&self, workload: &Workload) -> usize {
        let creates = workload.operations.iter().enumerate().filter(|(_, spec)| spec.creates_named_nodes());
        let chosen = creates.max_by_key(|(entry, spec)| {
            let count = self.node_count(*entry);
            (count > 0, spec.max_nodes.is_none(), count)
        });
        chosen.expect("a file with deletes has creates").0
    }

    #[inline]
    fn read(&mut self, workload: &Workload, spec: &OperationSpec) -> PathWatch<'_> {
        let key = workload.some_key(spec.key_choice, &mut self.rng);
        if matches!(spec.kind, Operation::List | Operation::CountChildren) || spec.recursive {
            workload.paths.put_directory(key, &mut self.path);
        } else {
            workload.paths.put_key(key, &mut self.path);
        }

        let watch = spec.watch > 0.0 && self.rng.random_bool(spec.watch);
        PathWatch { path: text(&self.path), watch }
    }

    #[inline]
    fn set(&mut self, workload: &Workload, spec: &OperationSpec, key: usize) -> SetDataRequest<'_> {
        workload.paths.put_key(key, &mut self.path);
        let data = Some(workload.some_value(spec, &mut self.rng, &mut self.value));
        SetDataRequest { path: text(&self.path), data, version: -1 }
    }

    /// Adds, checks or removes a persistent watch. One-shot watches on the same node are not affected.
    fn watch_request(&mut self, workload: &Workload, spec: &OperationSpec) -> Request<'_> {
        let (mode, kind) = if spec.recursive {
            (AddWatchMode::Recursive, WatcherType::Recursive)
        } else {
            (AddWatchMode::Persistent, WatcherType::Persistent)
        };

        let path = self.read(workload, spec).path;
        match spec.kind {
            Operation::AddWatch => Request::AddWatch(path, mode),
            Operation::CheckWatch => Request::CheckWatches(path, kind),
            _ => Request::RemoveWatches(path, kind),
        }
    }

    /// The first request of the lock recipe.
    fn enqueue_for_lock<'a>(&'a mut self, workload: &'a Workload, spec: &OperationSpec) -> Request<'a> {
        let lock = self.rng.random_range(0..spec.locks);
        self.path.clear();
        write!(self.path, "{}/{LOCK_PREFIX}{lock}/contender-", workload.root()).expect("a vector grows");

        let value = workload.some_value(spec, &mut self.rng, &mut self.value);
        let mode = CreateMode { lifetime: Lifetime::Ephemeral, sequential: true };
        Request::Create(workload.create_as(text(&self.path), value, mode.flags()))
    }

    /// Encodes a multi on keys anywhere in the tree. `default` applies if the entry lists no parts.
    fn encode_parts(&mut self, workload: &Workload, entry: usize, default: Operation) {
        let spec = &workload.operations[entry];
        let parts = if spec.parts.is_empty() { &[default][..] } else { &spec.parts };
        let mut multi = std::mem::take(&mut self.multi);
        multi.clear();

        for part in parts.iter().cycle().take(spec.multi_size) {
            match part {
                Operation::Delete if self.node_count(entry) > 0 => {
                    MultiOp::Delete(self.delete(workload, entry)).encode_into(&mut multi)
                }
                Operation::Create | Operation::Delete => {
                    MultiOp::Create(self.create(workload, entry, 0)).encode_into(&mut multi)
                }
                Operation::Check => {
                    let path = self.read(workload, spec).path;
                    MultiOp::Check(PathVersion { path, version: -1 }).encode_into(&mut multi)
                }
                Operation::Get => ReadOp::GetData(self.read(workload, spec).path).encode_into(&mut multi),
                Operation::List => {
                    workload.paths.put_directory(workload.some_key(spec.key_choice, &mut self.rng), &mut self.path);
                    ReadOp::GetChildren(text(&self.path)).encode_into(&mut multi);
                }
                _ => {
                    let key = workload.some_key(spec.key_choice, &mut self.rng);
                    MultiOp::SetData(self.set(workload, spec, key)).encode_into(&mut multi);
                }
            }
        }
        self.multi = multi;
    }

    /// Encodes a multi within one table: a check, a set, and pairs of delete and create. An odd size adds a second set,
    /// and a size of one has only the set.
    fn encode_table_update(&mut self, workload: &Workload, spec: &OperationSpec) {
        let paths = &workload.paths;
        let size = spec.multi_size;
        let key = workload.some_key(spec.key_choice, &mut self.rng);
        let checks = usize::from(size > 1);
        let pairs = size.saturating_sub(2) / 2;

        let mut multi = std::mem::take(&mut self.multi);
        multi.clear();
        if checks > 0 {
            paths.put_directory(key, &mut self.path);
            MultiOp::Check(PathVersion { path: text(&self.path), version: -1 }).encode_into(&mut multi);
        }
        for _ in 0..size - checks - 2 * pairs {
            MultiOp::SetData(self.set(workload, spec, key)).encode_into(&mut multi);
        }
        for _ in 0..pairs {
            let key = paths.in_same_table(key, self.rng.random_range(0..TABLE_KEYS));
            let SetDataRequest { path, data, .. } = self.set(workload, spec, key);
            MultiOp::Delete(PathVersion { path, version: -1 }).encode_into(&mut multi);
            MultiOp::Create(CreateRequest { path, data, acl: workload.acl(), flags: 0 }).encode_into(&mut multi);
        }
        self.multi = multi;
    }

    /// Each kind of node has its own request.
    fn create_request<'a>(&'a mut self, workload: &'a Workload, entry: usize, due: u64) -> Request<'a> {
        let spec = &workload.operations[entry];
        let create = self.create(workload, entry, due);
        match spec.ttl_ms {
            Some(ms) => Request::CreateTtl(create, ms as i64),
            None if spec.container => Request::CreateContainer(create),
            None if spec.stat => Request::Create2(create),
            None => Request::Create(create),
        }
    }

    fn create<'a>(&'a mut self, workload: &'a Workload, entry: usize, due: u64) -> CreateRequest<'a> {
        let spec = &workload.operations[entry];
        if spec.sequential {
            let number = self.rng.random();
            self.put_stem(workload, entry, number);
            // The server appends its own number. The letter keeps the name apart from those that are numbered here.
            self.path.push(b's');
        } else {
            self.put_created(workload, entry, self.nodes[entry].end);
            self.nodes[entry].end += 1;
        }
        if spec.watched {
            write!(self.path, "-{due}").expect("a vector grows");
        }

        let lifetime = match spec.ttl_ms {
            Some(_) => Lifetime::Ttl,
            None if spec.container => Lifetime::Container,
            None if spec.ephemeral => Lifetime::Ephemeral,
            None => Lifetime::Persistent,
        };
        let value = workload.some_value(spec, &mut self.rng, &mut self.value);
        workload.create_as(text(&self.path), value, CreateMode { lifetime, sequential: spec.sequential }.flags())
    }

    /// Deletes the oldest node that an entry has created.
    fn delete(&mut self, workload: &Workload, entry: usize) -> PathVersion<'_> {
        self.put_created(workload, entry, self.nodes[entry].start);
        self.nodes[entry].start += 1;
        PathVersion { path: text(&self.path), version: -1 }
    }

    /// Sets the path to that of the created node with this number. It is computed, so no paths need to be stored.
    fn put_created(&mut self, workload: &Workload, entry: usize, number: u64) {
        self.put_stem(workload, entry, number);
        write!(self.path, "{number:010}").expect("a vector grows");
    }

    fn put_stem(&mut self, workload: &Workload, entry: usize, number: u64) {
        self.path.clear();
        if workload.is_deep() || workload.operations[entry].beside_keys {
            let mut rng = SmallRng::seed_from_u64(self.directory_seed ^ number);
            workload.paths.put_directory(workload.some_key(None, &mut rng), &mut self.path);
            self.path.extend_from_slice(self.shared_stem.as_bytes());
        } else {
            self.path.extend_from_slice(self.own_stem.as_bytes());
        }
    }

    /// Forgets the ephemeral nodes.
    pub(crate) fn on_session_closed(&mut self, workload: &Workload) {
        for (nodes, _) in self.nodes.iter_mut().zip(&workload.operations).filter(|(_, spec)| spec.ephemeral) {
            nodes.start = nodes.end;
        }
    }

    /// Continues on a new connection. Nobody knows whether the last requests were carried out.
    pub fn restart(&mut self) {
        for nodes in &mut self.nodes {
            nodes.start = nodes.end;
        }
    }
}

/// When the creation of the watched node at `path` was due, since the start of the load.
pub(crate) fn due_time(path: &str) -> Option<u64> {
    path.rsplit_once('-')?.1.parse().ok()
}

fn text(path: &[u8]) -> &str {
    str::from_utf8(path).expect("digits are UTF-8")
}

#[cfg(test)]
mod tests {
    use super::super::layout::Layout;
    use super::super::tests::{from_file, shape};
    use super::super::{Mix, Shape};
    use super::*;
    use std::collections::BTreeSet;

    /// The requests of connection `index`.
    fn requests(workload: &Workload, index: usize, seed: u64) -> impl Iterator<Item = (Operation, String)> {
        let mut generator = RequestGenerator::new(workload, index, seed);
        (0..).map(move |at| {
            let (operation, request) = generator.next(workload, at);
            let path = match request {
                Request::Create(create) => create.path.to_owned(),
                Request::Delete(delete) => delete.path.to_owned(),
                Request::GetChildren(list) => list.path.to_owned(),
                Request::Multi(multi) => format!("{} writes", multi.iter().count()),
                other => format!("{other:?}"),
            };
            (operation.kind, path)
        })
    }

    #[test]
    fn a_mixed_workload_has_its_read_ratio() {
        let gets = |read_ratio| {
            let workload = Workload::new(Shape { read_ratio, ..shape(Mix::Mixed, 10) }, "/r");
            requests(&workload, 0, 1).take(10_000).filter(|(operation, _)| *operation == Operation::Get).count()
        };
        assert_eq!((gets(0.0), gets(1.0)), (0, 10_000));
        assert!(gets(0.8).abs_diff(8_000) < 200, "{}", gets(0.8));
    }

    #[test]
    fn sets_reach_every_key_with_values_of_the_right_size() {
        let workload = Workload::new(shape(Mix::Set, 7), "/r");
        let mut generator = RequestGenerator::new(&workload, 3, 1);
        let mut paths = BTreeSet::new();
        let mut values = BTreeSet::new();
        for _ in 0..1000 {
            let (_, Request::SetData(set)) = generator.next(&workload, 0) else { panic!("only sets") };
            assert_eq!(set.data.unwrap().len(), 33);
            paths.insert(set.path.to_owned());
            values.insert(set.data.unwrap().to_owned());
        }
        assert_eq!(paths.len(), 7);
        assert_eq!(paths.first().unwrap(), "/r/00000/00000");
        assert!(values.len() > 900, "values differ from each other");
    }

    #[test]
    fn no_byte_sequence_repeats_across_values() {
        let workload = Workload::new(shape(Mix::Set, 2_000), "/r");
        let mut bytes: Vec<u8> = workload.nodes(2).flat_map(|(_, value)| value).collect();
        for index in 0..2 {
            let mut generator = RequestGenerator::new(&workload, index, 1);
            for _ in 0..1_000 {
                let (_, Request::SetData(set)) = generator.next(&workload, 0) else { panic!("only sets") };
                bytes.extend_from_slice(set.data.unwrap());
            }
        }

        let distinct: BTreeSet<&[u8]> = bytes.windows(6).collect();
        assert_eq!(distinct.len(), bytes.windows(6).len());
    }

    #[test]
    fn created_paths_are_unique() {
        let workload = Workload::new(shape(Mix::Create, 0), "/r");
        let mut paths = BTreeSet::new();
        for (index, seed) in [(0, 1), (1, 1), (0, 2)] {
            paths.extend(requests(&workload, index, seed).take(100).map(|(_, path)| path));
        }
        assert_eq!((paths.len(), &**paths.first().unwrap()), (300, "/r/c00000/1-0000000001"));
    }

    #[test]
    fn each_workload_has_its_operations() {
        let of = |mix| requests(&Workload::new(shape(mix, 5), "/r"), 0, 1).take(3).collect::<Vec<_>>();
        let [create, delete, next] = &of(Mix::Ephemeral)[..] else { panic!("three requests") };
        assert_eq!((create.0, delete.0, next.0), (Operation::Create, Operation::Delete, Operation::Create));
        assert!(create.1 == delete.1);
        assert!(create.1 != next.1);
        assert_eq!(of(Mix::Multi)[0], (Operation::Multi, "3 writes".to_owned()));
        assert_eq!(of(Mix::List)[0], (Operation::List, "/r/00000".to_owned()));
        assert_eq!(of(Mix::Sequential)[1], (Operation::Create, "/r/c00000/1-s".to_owned()));
        assert_eq!(
            of(Mix::Watch).iter().map(|(_, path)| due_time(path)).collect::<Vec<_>>(),
            [Some(0), Some(1), Some(2)]
        );
    }

    #[test]
    fn a_multi_on_the_deep_tree_creates_each_key_that_it_deletes() {
        for (multi_size, expected) in [(1, "s"), (2, "vs"), (3, "vss"), (5, "vssdc"), (10, "vsdcdcdcdc")] {
            let workload = Workload::new(Shape { tree: Layout::Deep, multi_size, ..shape(Mix::Multi, 5_000) }, "/r");
            let mut generator = RequestGenerator::new(&workload, 0, 1);
            let (_, Request::Multi(multi)) = generator.next(&workload, 0) else { panic!("only multis") };
            let mut deleted = "";
            let letter = |operation| match operation {
                MultiOp::Check(_) => 'v',
                MultiOp::SetData(_) => 's',
                MultiOp::Delete(delete) => {
                    deleted = delete.path;
                    'd'
                }
                MultiOp::Create(create) if create.path == deleted => 'c',
                _ => '?',
            };
            assert_eq!(multi.iter().map(letter).collect::<String>(), expected);
        }
    }

    #[test]
    fn the_production_mix_has_its_shares_and_its_lists_set_watches() {
        let workload = Workload::new(Shape { tree: Layout::Deep, ..shape(Mix::Production, 5_000) }, "/r");
        let mut generator = RequestGenerator::new(&workload, 0, 1);
        let mut counts = [0_usize; 3];
        for _ in 0..10_000 {
            match generator.next(&workload, 0) {
                (_, Request::Multi(_)) => counts[0] += 1,
                (_, Request::GetData(get)) if !get.watch => counts[1] += 1,
                (_, Request::GetChildren(list)) if list.watch && list.path.ends_with("/parts") => {
                    counts[2] += 1;
                }
                other => panic!("{other:?}"),
            }
        }
        assert!(
            counts.iter().zip([2_000, 6_000, 2_000]).all(|(count, share)| count.abs_diff(share) < 200),
            "{counts:?}"
        );
    }

    #[test]
    fn the_seed_decides_the_requests() {
        let workload = Workload::new(shape(Mix::Mixed, 1000), "/r");
        let with_seed = |seed| requests(&workload, 0, seed).take(50).collect::<Vec<_>>();
        assert_eq!(with_seed(4), with_seed(4));
        assert_ne!(with_seed(4), with_seed(5));
    }

    #[test]
    fn each_create_keeps_its_own_limit() {
        let workload = from_file("operation = [{type='create', max_nodes=9999}, {type='create', max_nodes=1}]");
        let mut generator = RequestGenerator::new(&workload, 0, 1);
        let sent: Vec<_> = (0..2_000).map(|_| generator.next(&workload, 0).0).collect();
        let count = |kind, entry| sent.iter().filter(|id| **id == OperationId { kind, entry }).count();

        assert_eq!(count(Operation::Delete, 0), 0);
        assert!(count(Operation::Create, 1).abs_diff(500) < 50);
        assert!(count(Operation::Create, 1) - count(Operation::Delete, 1) <= 1);
    }
}
