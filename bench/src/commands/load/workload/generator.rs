//! Generates the requests of one connection.
//!
//! Each connection has its own random generator. So the seed decides its requests, whichever thread it
//! belongs to and however fast it gets replies.
//!
//! **Invariants**: [`RequestGenerator::next`] allocates only while its buffers grow. No two generators of a run create nodes
//! with the same name. No request depends on what other connections do: versions are not compared, and a multi that deletes a
//! key creates it again, so every key exists at all times.

use super::layout::TABLE_KEYS;
use super::{Mix, Operation, PRODUCTION_LISTS, PRODUCTION_MULTIS, Workload};
use corral_proto::request::{PathVersion, PathWatch, SetDataRequest};
use corral_proto::{MultiOp, MultiRequest, Request};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::io::Write;

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

/// The requests of one connection.
#[derive(Debug)]
pub(crate) struct RequestGenerator {
    rng: SmallRng,
    /// The path of the last request.
    path: Vec<u8>,
    /// The start of a created node's path. In the deep tree, it follows the path of a random directory.
    stem: String,
    created: u64,
    /// The last created ephemeral node has not been deleted yet.
    exists: bool,
    /// The encoded operations of a multi.
    multi: Vec<u8>,
    value: Vec<u8>,
}

impl RequestGenerator {
    /// The generator of connection `index`.
    pub(crate) fn new(workload: &Workload, index: usize, seed: u64) -> RequestGenerator {
        // The seed differs between the loads of a run.
        let stem = match workload.is_deep() {
            true => format!("/{seed:x}-{index}-"),
            false => format!("{}/{seed:x}-", workload.connection_parent(index)),
        };
        let rng = SmallRng::seed_from_u64(seed.wrapping_add(index as u64));
        RequestGenerator {
            rng,
            path: Vec::new(),
            stem,
            created: 0,
            exists: false,
            multi: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Returns the next request, with its operation. `intended` is the time when it was due.
    pub(crate) fn next<'a>(&'a mut self, workload: &'a Workload, intended: u64) -> (Operation, Request<'a>) {
        let RequestGenerator { rng, path, .. } = self;
        let mix = match workload.shape.mix {
            Mix::Mixed if rng.random::<f64>() < workload.shape.read_ratio => Mix::Get,
            Mix::Mixed => Mix::Set,
            Mix::Production => match rng.random::<f64>() {
                draw if draw < PRODUCTION_MULTIS => Mix::Multi,
                draw if draw < PRODUCTION_MULTIS + PRODUCTION_LISTS => Mix::List,
                _ => Mix::Get,
            },
            mix => mix,
        };
        match mix {
            Mix::Get => {
                workload.paths.put_key(workload.some_key(rng), path);
                (Operation::Get, Request::GetData(PathWatch { path: text(&self.path), watch: false }))
            }
            Mix::List => {
                workload.paths.put_directory(workload.some_key(rng), path);
                (Operation::List, Request::GetChildren(PathWatch { path: text(&self.path), watch: workload.is_deep() }))
            }
            Mix::Set | Mix::Mixed => {
                let key = workload.some_key(rng);
                (Operation::Set, Request::SetData(write(workload, key, &mut self.rng, &mut self.path, &mut self.value)))
            }
            Mix::Multi | Mix::Production => {
                self.multi.clear();
                if workload.is_deep() {
                    self.encode_table_update(workload)
                } else {
                    self.encode_sets(workload)
                }
                (Operation::Multi, Request::Multi(MultiRequest::from_encoded(workload.shape.multi_size, &self.multi)))
            }
            Mix::Create => self.create(workload, 0, None),
            Mix::Sequential => self.create(workload, SEQUENTIAL, None),
            Mix::Watch => self.create(workload, 0, Some(intended)),
            Mix::Ephemeral if !self.exists => {
                self.exists = true;
                self.create(workload, EPHEMERAL, None)
            }
            Mix::Ephemeral => {
                self.exists = false;
                (Operation::Delete, Request::Delete(PathVersion { path: text(&self.path), version: -1 }))
            }
        }
    }

    /// Encodes a multi that sets keys anywhere in the tree.
    fn encode_sets(&mut self, workload: &Workload) {
        let RequestGenerator { rng, path, multi, value, .. } = self;
        for _ in 0..workload.shape.multi_size {
            MultiOp::SetData(write(workload, workload.some_key(rng), rng, path, value)).encode_into(multi);
        }
    }

    /// Encodes a multi within one table: a check, a set, and pairs of delete and create. An odd size adds a second set, and a
    /// size of one has only the set.
    fn encode_table_update(&mut self, workload: &Workload) {
        let RequestGenerator { rng, path, multi, value, .. } = self;
        let (paths, size, key) = (&workload.paths, workload.shape.multi_size, workload.some_key(rng));
        let (checks, pairs) = (usize::from(size > 1), size.saturating_sub(2) / 2);
        if checks > 0 {
            paths.put_directory(key, path);
            MultiOp::Check(PathVersion { path: text(path), version: -1 }).encode_into(multi);
        }
        for _ in 0..size - checks - 2 * pairs {
            MultiOp::SetData(write(workload, key, rng, path, value)).encode_into(multi);
        }
        for _ in 0..pairs {
            paths.put_key(paths.in_same_table(key, rng.random_range(0..TABLE_KEYS)), path);
            let path = text(path);
            MultiOp::Delete(PathVersion { path, version: -1 }).encode_into(multi);
            MultiOp::Create(workload.create_as(path, workload.some_value(rng, value), 0)).encode_into(multi);
        }
    }

    fn create<'a>(&'a mut self, workload: &'a Workload, flags: i32, due: Option<u64>) -> (Operation, Request<'a>) {
        self.created += 1;
        self.path.clear();
        if workload.is_deep() {
            workload.paths.put_directory(workload.some_key(&mut self.rng), &mut self.path);
        }
        self.path.extend_from_slice(self.stem.as_bytes());
        // The server appends the number of a sequential node.
        if flags != SEQUENTIAL {
            write!(self.path, "{:010}", self.created).expect("a vector grows");
        }
        if let Some(due) = due {
            write!(self.path, "-{due}").expect("a vector grows");
        }
        let value = workload.some_value(&mut self.rng, &mut self.value);
        (Operation::Create, Request::Create(workload.create_as(text(&self.path), value, flags)))
    }

    /// Continues on a new connection. Nobody knows whether the last requests were carried out.
    pub(crate) fn restart(&mut self) {
        self.exists = false;
    }
}

/// When the creation of a node was due that [`Mix::Watch`] has created at `path`.
pub(crate) fn due_time(path: &str) -> Option<u64> {
    path.rsplit_once('-')?.1.parse().ok()
}

fn write<'a>(
    workload: &'a Workload,
    key: usize,
    rng: &mut SmallRng,
    path: &'a mut Vec<u8>,
    value: &'a mut Vec<u8>,
) -> SetDataRequest<'a> {
    workload.paths.put_key(key, path);
    SetDataRequest { path: text(path), data: Some(workload.some_value(rng, value)), version: -1 }
}

fn text(path: &[u8]) -> &str {
    str::from_utf8(path).expect("digits are UTF-8")
}

#[cfg(test)]
mod tests {
    use super::super::Shape;
    use super::super::layout::Layout;
    use super::super::tests::shape;
    use super::*;
    use std::collections::BTreeSet;

    fn requests(workload: &Workload, count: u64, index: usize, seed: u64) -> Vec<(Operation, String)> {
        let mut generator = RequestGenerator::new(workload, index, seed);
        let request = |at| {
            let (operation, request) = generator.next(workload, at);
            let path = match request {
                Request::Create(create) => create.path.to_owned(),
                Request::Delete(delete) => delete.path.to_owned(),
                Request::GetChildren(list) => list.path.to_owned(),
                Request::Multi(multi) => format!("{} writes", multi.iter().count()),
                other => format!("{other:?}"),
            };
            (operation, path)
        };
        (0..count).map(request).collect()
    }

    #[test]
    fn a_mixed_workload_has_its_read_ratio() {
        let gets = |read_ratio| {
            let workload = Workload::new(Shape { read_ratio, ..shape(Mix::Mixed, 10) }, "/r");
            requests(&workload, 10_000, 0, 1).iter().filter(|(operation, _)| *operation == Operation::Get).count()
        };
        assert_eq!((gets(0.0), gets(1.0)), (0, 10_000));
        assert!(gets(0.8).abs_diff(8_000) < 200, "{}", gets(0.8));
    }

    #[test]
    fn sets_reach_every_key_with_values_of_the_right_size() {
        let workload = Workload::new(shape(Mix::Set, 7), "/r");
        let mut generator = RequestGenerator::new(&workload, 3, 1);
        let (mut paths, mut values) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..1000 {
            let (Operation::Set, Request::SetData(set)) = generator.next(&workload, 0) else { panic!("only sets") };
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
            paths.extend(requests(&workload, 100, index, seed).into_iter().map(|(_, path)| path));
        }
        assert_eq!((paths.len(), &**paths.first().unwrap()), (300, "/r/c00000/1-0000000001"));
    }

    #[test]
    fn each_workload_has_its_operations() {
        let of = |mix| requests(&Workload::new(shape(mix, 5), "/r"), 3, 0, 1);
        let [create, delete, next] = &of(Mix::Ephemeral)[..] else { panic!("three requests") };
        assert_eq!((create.0, delete.0, next.0), (Operation::Create, Operation::Delete, Operation::Create));
        assert!(create.1 == delete.1 && create.1 != next.1);
        assert_eq!(of(Mix::Multi)[0], (Operation::Multi, "3 writes".to_owned()));
        assert_eq!(of(Mix::List)[0], (Operation::List, "/r/00000".to_owned()));
        assert_eq!(of(Mix::Sequential)[1], (Operation::Create, "/r/c00000/1-".to_owned()));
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
                (Operation::Multi, Request::Multi(_)) => counts[0] += 1,
                (Operation::Get, Request::GetData(get)) if !get.watch => counts[1] += 1,
                (Operation::List, Request::GetChildren(list)) if list.watch && list.path.ends_with("/parts") => {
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
        assert_eq!(requests(&workload, 50, 0, 4), requests(&workload, 50, 0, 4));
        assert_ne!(requests(&workload, 50, 0, 4), requests(&workload, 50, 0, 5));
    }
}
