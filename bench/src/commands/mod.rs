//! The commands that measure something, from the lowest layer up.

pub(crate) mod powercut;

pub(crate) mod probe;

pub(crate) mod load;

pub(crate) mod capture;

pub(crate) mod disks;

pub(crate) mod doctor;

pub(crate) mod predict;
