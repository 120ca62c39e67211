//! The server as its clients, its operators and the other members of its ensemble see it. These tests need only this
//! workspace, and assert nothing about speed.

#[path = "../common/mod.rs"]
mod common;

mod admin;
mod audit;
mod backpressure;
mod compaction;
mod configuration_page;
mod descriptors;
mod download;
mod durability;
mod elections;
mod ensemble;
mod first_election;
mod fuzzy_snapshots;
mod in_place;
mod keeper;
mod limits;
mod local_sessions;
mod long_lists;
mod member_list;
mod members;
mod membership_files;
mod memory;
mod missing_disks;
mod multi_read;
mod old_package;
mod on_call;
mod packaging;
mod peer_addresses;
mod pipeline;
mod pravega;
mod read_only;
mod realtime;
mod reaping;
mod reconfig;
mod refused_starts;
mod released;
mod rust_client;
mod sasl;
mod scrubbing;
mod secure_members;
mod service;
mod session_passwords;
mod shedding;
mod shutdown;
mod slow_followers;
mod stages;
mod synchronization;
mod tls;
mod words;
