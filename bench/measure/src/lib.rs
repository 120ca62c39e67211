//! The part of `corral-bench` whose speed matters: the code that runs during a measurement, and the statistics.
//!
//! A release build optimizes this crate, and leaves the program's command line, host inspection and reports
//! unoptimized, because they would take most of the build time. It has no other user and no stable API.
//!
//! **Invariant**: the program calls no generic function of this crate for each request or sample, because it would
//! compile that function without optimization.
//!
//! # Example
//!
//! Find the interval in which a disk ran out of burst credits, ignoring changes by less than a factor of 1.3:
//!
//! ```
//! use corral_measure::statistics::trends::Trend;
//!
//! let writes_per_s = [[3_000.0; 30], [1_000.0; 30]].concat();
//! let trend = Trend::of(&writes_per_s, 1.3);
//! assert_eq!(trend.level_shifts, [30]);
//! ```

#![expect(clippy::len_without_is_empty, reason = "the program needs no `is_empty`, and nothing else uses this crate")]
#![expect(
    rustdoc::private_intra_doc_links,
    reason = "this documentation is for maintainers, who read private items too"
)]

pub mod messages;

pub mod random;
pub mod statistics;

pub mod host;

pub mod load;
pub mod probe;

pub mod capture;
pub mod predict;
