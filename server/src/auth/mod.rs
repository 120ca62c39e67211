//! Loads the certificates and the SASL settings with which the server authenticates connections.

pub mod certificates;
pub mod logins;
