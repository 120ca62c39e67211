//! The model behind a prediction: the server's own code on simulated disks and links, in virtual time.

pub mod hosts;
pub mod world;

pub(crate) mod clients;
pub(crate) mod device;
pub(crate) mod server;
pub(crate) mod wire;
