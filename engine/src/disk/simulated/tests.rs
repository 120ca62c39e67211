//! Tests of the simulated disk.

use super::*;

/// Tests many power losses during a write of 512 bytes. Returns true if the durable 512 bytes before it
/// always survive.
fn survives(physical: BlockSize) -> bool {
    let dir = crate::temp_dir();
    (0..20).all(|seed| {
        let path = dir.path().join("file");
        fs::write(&path, [1; 4096]).unwrap();
        let sim_disk = SimulatedDisk::new(dir.path(), seed);
        sim_disk.set_physical(physical);
        let file = Files::open(&sim_disk, &path, None).unwrap();
        Files::write(&sim_disk, &file, &[2; 512], 512).unwrap();
        sim_disk.lose_power();
        fs::read(&path).unwrap()[..512] == [1; 512]
    })
}

#[test]
fn a_write_of_a_part_of_a_block_may_tear_the_rest() {
    assert!(survives(BlockSize::MIN));
    assert!(!survives(BlockSize::DEFAULT));
}

/// Regression: simulations failed with `ulimit -n 1024`.
#[test]
fn a_file_takes_no_descriptor_and_its_inode_number_is_not_reused() {
    let dir = crate::temp_dir();
    let path = dir.path().canonicalize().unwrap().join("file");
    fs::write(&path, "").unwrap();
    let _sim_disk = SimulatedDisk::new(dir.path(), 1);

    let mut open = fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    assert!(!open.any(|target| target == path));

    let first = inode(&path);
    fs::remove_file(&path).unwrap();
    fs::write(&path, "").unwrap();
    assert_ne!(inode(&path), first);
}
