//! Runs `corral-bench disks` on a slow disk.

use crate::slow_disk::{self, SlowDisk};
use crate::trials::{Test, test};

pub(crate) fn tests(refused: Option<&String>) -> Vec<Test> {
    vec![test("the_disk_can_be_written", slow_disk::missing(refused), || {
        std::fs::write(SlowDisk::new(5, &[]).path().join("x"), "x").unwrap();
    })]
}
