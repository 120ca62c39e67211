//! Predicts the highest rate for the disk of this machine.

use corral_testkit::bench::bench;
use corral_testkit::{succeed, temp_dir};

#[test]
fn the_search_for_the_highest_rate_is_reproducible() {
    let dir = temp_dir();
    let [measured, saved] = [". --json one.json", "--from one.json"]
        .map(|source| succeed(bench(&format!("predict --seed 1 --load 1x1 {source}")).current_dir(dir.path())));
    assert!(measured.contains("p99 <= 2 ms"), "{measured}");
    assert_eq!(saved, measured);
}
