//! Checks the model of the storage stack on sysfs trees recorded in the test guest, which mounts each stack below `/m`.

use super::Sample;
use crate::host::finding::Severity;
use crate::host::storage::Storage;
use corral_engine::disk::block_size::BlockSize;
use corral_measure::host::disk_stat::DiskStat;

const HEALTHY: &str = include_str!("../samples/stacks-healthy.txt");
const FAULTY: &str = include_str!("../samples/stacks-faulty.txt");

/// Finds the device by the source of the mount, as a process without `/dev` must for a btrfs.
fn mounted(sample: &Sample, name: &str) -> Storage {
    let storage = sample.storage(&format!("/m/{name}"), "0:0");
    assert!(storage.block_device.is_some(), "{name}");
    storage
}

fn losses(sample: &Sample, name: &str) -> Vec<String> {
    let findings = sample.host.findings(&mounted(sample, name), None);
    findings.into_iter().filter(|finding| finding.severity == Severity::Loss).map(|finding| finding.id).collect()
}

/// The healthy sample, with one replacement in the lines that contain `marker`.
fn edited(marker: &str, old: &str, new: &str) -> String {
    let edit = |line: &str| if line.contains(marker) { line.replace(old, new) } else { line.to_owned() };
    HEALTHY.lines().map(edit).collect::<Vec<_>>().join("\n")
}

#[test]
fn healthy_stacks_risk_no_data() {
    let sample = Sample::new(HEALTHY);

    for name in ["4kn", "p1", "ns1", "md", "lva", "crypt", "cut3", "cut4", "lvraid"] {
        assert_eq!(losses(&sample, name), [""; 0], "{name}");
    }
}

#[test]
fn a_disk_or_volume_whose_flushes_are_turned_off_is_not_durable() {
    let sample = Sample::new(FAULTY);

    for name in ["16k", "p1", "p2", "lvb"] {
        assert_eq!(losses(&sample, name)[0], "ignored-cache", "{name}");
        assert!(mounted(&sample, name).durability.volatile.is_some(), "{name}");
    }
    assert_eq!(mounted(&sample, "lva").durability.volatile, None, "another volume on the same disk");
}

#[test]
fn flushes_can_be_turned_off_on_a_hidden_path_or_in_the_middle_of_a_stack() {
    for (queue, name) in [("c1n1/queue", "ns1"), ("md1/queue", "cut4")] {
        let sample = Sample::new(&edited(queue, "write back", "write through"));
        assert_eq!(losses(&sample, name), ["ignored-cache"], "{name}");
    }
}

#[test]
fn drives_without_a_cache_need_no_barriers_although_md_claims_one() {
    let without_barriers = |text: &str| Sample::new(&text.replace("relatime", "nobarrier"));
    let cached = without_barriers(HEALTHY);
    let uncached = without_barriers(&edited("/target", "write back", "write through"));

    for name in ["md", "cut4"] {
        assert_eq!(losses(&cached, name), ["no-barriers"], "{name}");
        assert_eq!(losses(&uncached, name), [""; 0], "{name}");
    }
}

#[test]
fn an_nvme_drive_without_a_cache_is_durable() {
    let sample = Sample::new(&FAULTY.replace("fua = 1", "fua = 0"));
    assert_eq!(losses(&sample, "p1"), [""; 0]);
}

#[test]
fn degraded_mirrors_of_all_kinds_are_found() {
    let sample = Sample::new(FAULTY);

    for name in ["md", "lvraid", "btrfs"] {
        assert!(losses(&sample, name).contains(&"degraded-raid".to_owned()), "{name}");
    }
}

#[test]
fn a_complete_btrfs_is_not_degraded_by_its_mount_option() {
    let sample = Sample::new(&edited("/m/btrfs", "relatime", "degraded"));

    assert_eq!(mounted(&sample, "btrfs").disks().count(), 2);
    assert_eq!(losses(&sample, "btrfs"), ["large-blocks"]);
}

#[test]
fn a_complete_lvm_raid_is_reported_as_not_inspected() {
    let parts = mounted(&Sample::new(HEALTHY), "lvraid").stack.uninspected();
    assert_eq!(parts[0].id, "uninspected-raid");
}

#[test]
fn partitions_volumes_and_namespaces_share_their_drive() {
    let sample = Sample::new(HEALTHY);
    let shared = |first, second| mounted(&sample, first).shared_disk(&mounted(&sample, second));

    for (first, second) in [("p1", "p2"), ("lva", "crypt"), ("ns1", "ns2"), ("btrfs", "16k")] {
        assert!(shared(first, second).is_some(), "{first} and {second}");
    }
    assert_eq!(shared("p1", "ns1"), None);
    assert_eq!(shared("md", "lva"), None);
}

#[test]
fn namespaces_of_a_storage_server_or_a_cloud_are_independent() {
    for text in [HEALTHY.replace("= pcie", "= tcp"), HEALTHY.replace("QEMU NVMe Ctrl", "nvme_card-pd")] {
        let sample = Sample::new(&text);
        assert_eq!(mounted(&sample, "ns1").shared_disk(&mounted(&sample, "ns2")), None);
    }
}

#[test]
fn the_io_of_a_multipath_namespace_is_counted_on_its_paths() {
    let sample = Sample::new(HEALTHY);
    let stack = mounted(&sample, "ns1").stack;
    let files = &stack.state(&stack.members()[0]).counter_files;

    assert_eq!(files.len(), 1);
    assert!(files[0].ends_with("nvme1c1n1/stat"), "{files:?}");
    assert!(DiskStat::read(files).unwrap().writes > 0.0);
}

#[test]
fn md_has_fua_only_if_its_members_do() {
    let sample = Sample::new(HEALTHY);

    assert!(!mounted(&sample, "md").stack.has_fua());
    assert!(mounted(&sample, "p1").stack.has_fua());
}

#[test]
fn blocks_and_pages_above_the_log_block_risk_torn_writes() {
    let sample = Sample::new(HEALTHY);
    assert_eq!(losses(&sample, "16k"), ["large-blocks"]);

    let stack = mounted(&sample, "4kn").stack;
    assert_eq!(stack.torn_write_risk(BlockSize::DEFAULT, Some(4096)), None);
    assert_eq!(stack.torn_write_risk(BlockSize::MIN, Some(4096)).unwrap().remedy, "use log.blockBytes=auto");
    assert!(stack.torn_write_risk(BlockSize::DEFAULT, Some(65_536)).unwrap().what.contains("pages of 65536 B"));
}

#[test]
fn an_nvme_drive_does_not_tear_its_physical_blocks() {
    let sample = Sample::new(&edited("physical_block_size", "= 4096", "= 16384"));
    assert_eq!(losses(&sample, "4kn"), [""; 0]);
}
