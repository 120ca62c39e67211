//! Says in one line why a TLS connection has failed, and what to do about it.
//!
//! **Not here**: errors of key and trust stores (`store`).

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};
use std::io;

/// Explains an error of the TLS library. "It" is the other side.
pub(super) fn explain(error: &Error) -> String {
    let text = match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType
            | InvalidMessage::UnknownProtocolVersion
            | InvalidMessage::MessageTooLarge
            | InvalidMessage::InvalidEmptyPayload,
        ) => "it does not speak TLS",
        Error::NoCertificatesPresented => {
            "it presented no certificate; give it a key store, or set ssl.clientAuth=want"
        }
        Error::InvalidCertificate(CertificateError::Other(rejection)) => return rejection.to_string(),
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon
            | PeerIncompatible::NoKxGroupsInCommon
            | PeerIncompatible::NoSignatureSchemesInCommon,
        ) => "there is no common cipher suite for the key; leave ssl.ciphersuites unset on both sides",
        Error::PeerIncompatible(
            PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        )
        | Error::AlertReceived(AlertDescription::ProtocolVersion) => {
            "there is no common TLS version; allow TLSv1.2 and TLSv1.3 on both sides (ssl.enabledProtocols)"
        }
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "it requires a client certificate; configure a key store"
        }
        Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRevoked
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::AccessDenied
            | AlertDescription::DecryptError,
        ) => return format!("it does not accept this side's certificate ({error}); check its trust store"),
        other => return other.to_string(),
    };
    text.into()
}

/// Rewrites the keys that an explanation advises for the ports of members, whose keys begin with `ssl.quorum.`.
pub fn with_quorum_keys(explanation: &str) -> String {
    let keys = ["clientAuth", "ciphersuites", "enabledProtocols"];
    keys.iter()
        .fold(explanation.to_owned(), |text, key| text.replace(&format!("ssl.{key}"), &format!("ssl.quorum.{key}")))
}

/// An error of the TLS library as one of a stream.
pub(super) fn as_io_error(error: &Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, explain(error))
}
