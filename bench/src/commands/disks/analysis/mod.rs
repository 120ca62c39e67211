//! Turns the measurements of a comparison into its `report`.
//!
//! `figures` computes the statistics of a cell, `steady` those of a sustained load, and `hosts` those of an ensemble's members. `ranking`
//! compares the cells under one load, and `advice` recommends one of them.

pub(crate) mod advice;
pub(crate) mod conclusion;
pub(crate) mod directory;
pub(crate) mod figures;
pub(crate) mod hosts;
pub(crate) mod modes;
pub(crate) mod names;
pub(crate) mod omission;
pub(crate) mod ranking;
pub(crate) mod report;
pub(crate) mod steady;
pub(crate) mod summary;
pub(crate) mod tables;
pub(crate) mod verdict;
