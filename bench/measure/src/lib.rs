//! The part of `corral-bench` whose speed matters: the code that runs during a measurement, and the statistics.
//!
//! A release build optimizes this crate, and leaves the program's command line, host inspection and reports
//! unoptimized, because they would take most of the build time. It has no other user and no stable API.
//!
//! **Invariant**: the program calls no generic function of this crate for each request or sample, because it would
//! compile that function without optimization.

#![expect(missing_docs, reason = "items are public only because the program is a separate crate")]
#![expect(clippy::len_without_is_empty, reason = "the program needs no `is_empty`, and nothing else uses this crate")]
#![expect(
    rustdoc::private_intra_doc_links,
    reason = "this documentation is for maintainers, who read private items too"
)]

pub mod messages;
pub mod numbers;
pub mod random;
pub mod statistics;

pub mod host;

pub mod load;
pub mod probe;

pub mod capture;
pub mod predict;
