//! Tests with real servers that run side by side: the server as its clients, its operators and the other members of its
//! ensemble see it.
//!
//! **Not here**: what needs programs or devices that a machine may lack (`outside`); what measures time or memory (`alone`).

#[path = "../common/mod.rs"]
mod common;
mod model;

mod admin;
mod audit;
mod compaction;
mod configuration_page;
mod dedicated;
mod download;
mod durability;
mod ensemble;
mod in_place;
mod keeper;
mod limits;
mod local_sessions;
mod long_lists;
mod members;
mod membership_files;
mod missing_disks;
mod packaging;
mod peer_addresses;
mod pipeline;
mod pravega;
mod read_faults;
mod read_only;
mod realtime;
mod reaping;
mod reconfig;
mod released;
mod sasl;
mod scrubbing;
mod secure_members;
mod service;
mod shedding;
mod shutdown;
mod stages;
mod start;
mod storm;
mod synchronization;
mod tls;
mod words;
