//! Benchmarks of the tree: it applies txns, and serves reads while another thread applies txns. One lock
//! protects the tree, as in a server. Each runs on a flat tree of 100,000 leaves and on a deep tree of a million.

mod shapes;

use corral_proto::Txn;
use criterion::{Criterion, criterion_group, criterion_main};
use parking_lot::RwLock;
use shapes::{Grown, Shape};
use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

/// The number of txns that a server applies before it releases the lock.
const HOLD: usize = 256;

/// Returns the path of the next leaf, in an order that no cache can predict.
fn scattered<'a>(shape: &'a Shape, at: &mut usize) -> &'a str {
    *at = (*at + 61_803) % shape.leaves.len();
    &shape.leaves[*at]
}

fn apply(c: &mut Criterion, shape: &Shape, grown: &mut Grown) {
    let mut group = c.benchmark_group(format!("{}/apply", shape.name));
    let mut at = 0;
    let mut version = 0;
    let data = vec![8; shape.data_len];

    group.bench_function("setData", |b| {
        b.iter(|| {
            version += 1;
            grown.apply(Txn::SetData { path: scattered(shape, &mut at), data: Some(&data), version });
        });
    });
    group.bench_function("delete and create", |b| {
        b.iter(|| {
            let path = scattered(shape, &mut at);
            grown.apply(Txn::Delete { path });
            grown.create(path, &data);
        });
    });
}

fn read(c: &mut Criterion, shape: &Shape, grown: Grown) {
    let mut group = c.benchmark_group(format!("{}/get", shape.name));
    let tree = RwLock::new(grown);
    let get = |at: &mut usize| {
        let grown = tree.read();
        let id = grown.tree.find(scattered(shape, at)).expect("the node exists");
        black_box((grown.tree.data(id).map(<[u8]>::len), grown.tree.stat(id)));
    };

    let mut at = 0;
    group.bench_function("alone", |b| b.iter(|| get(&mut at)));

    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut at = 1;
            let mut version = 0;
            let data = vec![9; shape.data_len];
            while !stop.load(Relaxed) {
                let mut grown = tree.write();
                for _ in 0..HOLD {
                    version += 1;
                    grown.apply(Txn::SetData { path: scattered(shape, &mut at), data: Some(&data), version });
                }
            }
        });
        group.bench_function("while another thread applies without a pause", |b| b.iter(|| get(&mut at)));
        stop.store(true, Relaxed);
    });
}

fn tree(c: &mut Criterion) {
    for shape in [Shape::flat(100_000), Shape::deep(1_000_000)] {
        let mut grown = shape.grow();
        apply(c, &shape, &mut grown);
        // Deleting and creating has rearranged that tree.
        drop(grown);
        read(c, &shape, shape.grow());
    }
}

criterion_group!(benches, tree);
criterion_main!(benches);
