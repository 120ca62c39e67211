//! Benchmark of snapshots: writes a flat and a deep tree of 100,000 leaves and reads them back, with each compression.
//! `CORRAL_BENCH_DIR` sets the directory.

#![expect(clippy::disallowed_methods, reason = "the benchmark reads an environment variable")]

mod shapes;

use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::reader::load;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use parking_lot::RwLock;
use shapes::Shape;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

const LEAVES: usize = 100_000;

fn snapshot(c: &mut Criterion) {
    for shape in [Shape::flat(LEAVES), Shape::deep(LEAVES)] {
        write_and_restore(c, &shape);
    }
}

fn write_and_restore(c: &mut Criterion, shape: &Shape) {
    let tree = RwLock::new(shape.grow().tree);
    let mut group = c.benchmark_group(format!("{}/snapshot", shape.name));
    group.sample_size(10).throughput(Throughput::Elements(LEAVES as u64));

    for compression in Compression::ALL {
        let dir = std::env::var("CORRAL_BENCH_DIR")
            .map_or_else(|_| PathBuf::from(env!("CARGO_TARGET_TMPDIR")), PathBuf::from);
        let dir = tempfile::tempdir_in(dir).expect("a directory to write to");
        let options = SnapshotOptions {
            files: corral_engine::disk::files::real(),
            dir: dir.path().to_owned(),
            compression,
            rate_limit: 0,
        };

        let write =
            || take(&options, &tree, 1, &AtomicBool::new(false)).expect("the disk works").expect("it was not stopped");
        group.bench_function(BenchmarkId::new("write", compression.name()), |b| b.iter(write));

        let path = write().path;
        group.bench_function(BenchmarkId::new("restore", compression.name()), |b| {
            b.iter(|| load(&path, 1, |_| ()).expect("the snapshot is intact"));
        });
    }
}

criterion_group!(benches, snapshot);
criterion_main!(benches);
