//! Says in one line why a TLS connection has failed, and what to do about it.
//!
//! **Not here**: errors of key and trust stores (`store`).

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};
use std::io;

/// The kind of port on which a connection has failed. It selects the settings that a remedy names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    Client,
    /// The quorum port or the election port.
    Quorum,
    /// The admin server, which shares most settings with the quorum port.
    Admin,
}

impl PortKind {
    /// The message of a stream's error, with the remedy for this kind of port if TLS has failed.
    pub fn explain(self, error: &io::Error) -> String {
        match error.get_ref().and_then(|cause| cause.downcast_ref::<TlsFailure>()) {
            Some(TlsFailure(cause)) => explain(cause, self),
            None => error.to_string(),
        }
    }
}

/// The cause inside a stream's error.
#[derive(Debug, thiserror::Error)]
#[error("{}", explain(.0, PortKind::Client))]
struct TlsFailure(Error);

/// Explains an error of the TLS library. "It" is the other side.
fn explain(error: &Error, port: PortKind) -> String {
    let (key_family, optional_certificate) = match port {
        PortKind::Client => ("ssl", "set ssl.clientAuth=want"),
        PortKind::Quorum => ("ssl.quorum", "set ssl.quorum.clientAuth=want"),
        PortKind::Admin => ("ssl.quorum", "set admin.needClientAuth=false"),
    };

    let text = match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType
            | InvalidMessage::UnknownProtocolVersion
            | InvalidMessage::MessageTooLarge
            | InvalidMessage::InvalidEmptyPayload,
        ) => "it does not speak TLS",
        Error::NoCertificatesPresented => {
            return format!("it presented no certificate; give it a key store, or {optional_certificate}");
        }
        Error::InvalidCertificate(CertificateError::Other(rejection)) => return rejection.to_string(),
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon
            | PeerIncompatible::NoKxGroupsInCommon
            | PeerIncompatible::NoSignatureSchemesInCommon,
        ) => {
            return format!(
                "there is no common cipher suite for the key; leave {key_family}.ciphersuites unset on both sides"
            );
        }
        Error::PeerIncompatible(
            PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        )
        | Error::AlertReceived(AlertDescription::ProtocolVersion) => {
            return format!(
                "there is no common TLS version; allow TLSv1.2 and TLSv1.3 on both sides ({key_family}.enabledProtocols)"
            );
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

pub(super) fn as_io_error(error: &Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, TlsFailure(error.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_names_the_setting_of_the_port() {
        let error = as_io_error(&Error::NoCertificatesPresented);

        assert!(error.to_string().ends_with("or set ssl.clientAuth=want"));
        assert!(PortKind::Quorum.explain(&error).ends_with("or set ssl.quorum.clientAuth=want"));
        assert!(PortKind::Admin.explain(&error).ends_with("or set admin.needClientAuth=false"));
    }
}
