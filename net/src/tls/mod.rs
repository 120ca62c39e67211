//! TLS: key and trust stores in the common formats, settings of servers and clients, and the encrypted stream.
//!
//! Encryption is a property of a stream ([`Stream`]) and nothing above it knows of it. The peer's identity comes from
//! the certificate that it presented ([`Stream::certificate`]).
//!
//! **Not here**: sockets, when to connect or to accept, what a certificate allows.

mod certificate;
mod client;
mod contents;
mod der;
mod explain;
mod first_bytes;
mod hosts;
mod jks;
mod leaf;
mod loaded;
mod offer;
mod own_key;
mod peer;
mod pem_file;
mod pkcs12;
mod provider;
mod revocation;
mod self_test;
mod server;
mod server_config;
mod store;
mod stream;
mod trust;
mod verifiers;

pub mod distinguished_name;

#[cfg(test)]
mod samples;

pub use certificate::{Certificate, date};
pub use client::ClientOptions;
pub use explain::PortKind;
pub use first_bytes::begins_tls;
pub use hosts::Hosts;
pub use loaded::{Loaded, Stores};
pub use offer::Offer;
pub use peer::{MemberHosts, PeerConfigs, PeerOptions};
pub use rustls::ClientConfig;
pub use rustls::pki_types::ServerName;
pub use server::{ClientAuth, ServerOptions};
pub use server_config::ServerConfig;
pub use store::{Password, StoreFile};
pub use stream::Stream;

/// Why TLS cannot work as configured: one line with the setting, the file, the reason and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(String);
