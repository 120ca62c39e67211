//! Loads what authenticates connections: certificates and SASL settings, for the server and for Corral's own clients.

pub mod certificates;
pub mod client_options;
pub mod client_security;
pub mod logins;
