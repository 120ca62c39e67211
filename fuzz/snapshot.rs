//! Fuzz test for the reader of snapshot files. `run` says how to start it.

#![no_main]

mod snapshot_files;

use snapshot_files::Originals;
use std::sync::LazyLock;

/// Each job of the fuzzer has its own directory.
static ORIGINALS: LazyLock<Originals> = LazyLock::new(|| {
    let dir = std::path::PathBuf::from(format!("../snapshots/{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("the directory is writable");
    Originals::write(&dir)
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| ORIGINALS.read_changed(bytes));
