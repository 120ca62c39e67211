//! Runs `tests/released/program.rs`, which uses the libraries as they were released. Cargo builds it as an example.

use crate::common::temp_dir;
use crate::common::trials::{Test, test};
use std::path::Path;
use std::process::Command;

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let program = Path::new(env!("CARGO_BIN_EXE_corral-server")).with_file_name("examples/released_program");
    let missing = (!program.exists()).then(|| "needs the example released_program to be built".to_owned());
    vec![test("it_still_works", missing, move || {
        let dir = temp_dir();
        let output = Command::new(program).arg(dir.path()).output().unwrap();
        assert!(output.status.success() && output.stdout == b"released program: ok\n", "{output:?}");
    })]
}
