//! Plain words for why a certificate is not accepted.
//!
//! They do not name the present time, so that the same cause gives the same text, and is logged once.

use std::io;

use jiff::Timestamp;
use rustls::{CertificateError, Error};

/// Returns a time in seconds since 1970 as people read it.
pub(super) fn date(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}

/// Says why a certificate is not accepted, and what to do.
pub(super) fn certificate(error: &Error) -> String {
    let Error::InvalidCertificate(cause) = error else { return error.to_string() };
    let of_webpki = match cause {
        CertificateError::Other(other) => other.0.downcast_ref::<webpki::Error>(),
        _ => None,
    };
    match (cause, of_webpki) {
        (CertificateError::ExpiredContext { not_after, .. }, _) => {
            format!("the certificate or one in its chain expired at {}: get a new one", date(not_after.as_secs()))
        }
        (CertificateError::NotValidYetContext { not_before, .. }, _) => format!(
            "the certificate or one in its chain is not valid until {}: compare the clocks of this machine and of the \
             CA",
            date(not_before.as_secs())
        ),
        (CertificateError::UnknownIssuer | CertificateError::BadSignature, _) => format!(
            "no trusted CA has signed the certificate ({cause}): add its CA to ca, and append any intermediate \
             certificates to its file"
        ),
        (CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. }, _) => format!(
            "{cause}: members need the extended key usages serverAuth and clientAuth, and users need clientAuth"
        ),
        (_, Some(webpki::Error::NameConstraintViolation)) => {
            "the name constraints of a CA do not allow the certificate (NameConstraintViolation). Constraints on URIs \
             and on directory names cannot be checked here, and allow nothing: use a CA that has no constraints, or \
             only constraints on host names and addresses"
                .to_owned()
        }
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            "the first certificate is a CA certificate: put the owner's certificate first, signed with CA:FALSE"
                .to_owned()
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            "the certificate has version 1, and so no names: sign it with a subjectAltName".to_owned()
        }
        _ => error.to_string(),
    }
}

/// Says why a handshake has failed.
pub(super) fn handshake(error: &io::Error) -> String {
    error.get_ref().and_then(|cause| cause.downcast_ref()).map_or_else(|| error.to_string(), certificate)
}
