//! Describes a handshake failure. Alerts from the remote side use Go's wording, such as `remote error: tls: bad
//! certificate`, because operators search for it.

use rustls::{AlertDescription, CertificateError, Error, PeerMisbehaved};
use std::io;

/// A certificate that is good, and is not among those that the flags allow. To the other side it is a bad one, as etcd has it:
/// of rustls's errors that are told so, this one says nothing else here.
pub(super) const NOT_ALLOWED: Error = Error::InvalidCertificate(CertificateError::NotValidForName);

/// For the log.
pub fn reason(error: &io::Error) -> String {
    let of_tls = error.get_ref().and_then(|error| error.downcast_ref::<Error>());
    match of_tls {
        Some(Error::AlertReceived(alert)) => format!("remote error: tls: {}", name(*alert)),
        Some(error) if *error == NOT_ALLOWED => "client certificate authentication failed".to_owned(),
        Some(Error::InvalidCertificate(CertificateError::Other(cause))) => {
            format!("invalid peer certificate: {cause}")
        }
        Some(Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName)) => {
            "the client's TLS server name (SNI) is not a valid host name, and its hello spans several records; set the \
             client's server name to the host alone"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

/// Replaces the `Debug` output with which rustls displays our own rejections.
pub fn readable(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|error| error.downcast_ref()) {
        Some(Error::InvalidCertificate(CertificateError::Other(_))) => {
            io::Error::new(error.kind(), reason(&error))
        }
        _ => error,
    }
}

/// As Go names them (`crypto/tls/alert.go`); those that no handshake ends with have their number.
fn name(alert: AlertDescription) -> String {
    let known = match alert {
        AlertDescription::UnexpectedMessage => "unexpected message",
        AlertDescription::BadRecordMac => "bad record MAC",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::IllegalParameter => "illegal parameter",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecodeError => "error decoding message",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::UserCanceled => "user canceled",
        AlertDescription::MissingExtension => "missing extension",
        AlertDescription::UnsupportedExtension => "unsupported extension",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        other => return format!("alert({})", u8::from(other)),
    };
    known.to_owned()
}
