//! Tests `corral-cli` against ZooKeeper's own shell, and with Kerberos.

mod login;
mod members;
mod transcript;
