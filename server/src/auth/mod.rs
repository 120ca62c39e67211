//! Loads the certificates, SASL settings and session secrets with which the server authenticates connections.

pub mod certificates;
pub(crate) mod logins;
pub mod session_secrets;
