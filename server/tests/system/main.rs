//! The server under faults that need root or Linux tools: full and failing disks, network partitions, and system calls
//! that fail.

mod addresses;
mod backups;
mod dedicated;
mod disks;
mod early_commit;
mod in_place;
mod learners;
mod memory_limit;
mod mounts;
mod partition;
mod read_faults;
mod read_only_config;
mod server_ids;
mod service;
mod small_volumes;
mod thread_limit;
