//! The parts of certificates and revocation lists that webpki does not show (RFC 5280, 4.1 and 5.1).
//!
//! This reads only the files of the operator, and the chains of certificates that webpki has verified.

use rustls::{
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer},
};
use webpki::RawPublicKeyEntity;
use yasna::models::{GeneralizedTime, UTCTime};

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
pub(super) const OBJECT_IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
pub(super) const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// The tag of the version of a certificate, and of the extensions of a revocation list.
pub(super) const TAGGED_0: u8 = 0xa0;

/// Values in DER that follow each other.
#[derive(Clone, Copy)]
pub(super) struct Der<'a>(pub(super) &'a [u8]);

impl<'a> Der<'a> {
    /// Takes the next value if it has this tag and is whole. Returns its contents.
    pub(super) fn take(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (&first, rest) = self.0.strip_prefix(&[tag])?.split_first()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some(contents)
    }

    /// Takes a sequence, and returns it with its tag and its length.
    fn take_whole(&mut self) -> Option<&'a [u8]> {
        let before = self.0;
        self.take(SEQUENCE)?;
        Some(&before[..before.len() - self.0.len()])
    }

    /// Takes a time, and returns it in seconds since 1970. An earlier time is 0.
    pub(super) fn take_time(&mut self) -> Option<u64> {
        let seconds = match self.take(UTC_TIME) {
            Some(text) => UTCTime::parse(text)?.datetime().unix_timestamp(),
            None => GeneralizedTime::parse(self.take(GENERALIZED_TIME)?)?.datetime().unix_timestamp(),
        };
        Some(seconds.try_into().unwrap_or(0))
    }
}

/// A certificate or a revocation list: fields, and their signature.
pub(super) struct Signed<'a> {
    pub(super) fields: Der<'a>,
    text: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(super) fn read(der: &'a [u8]) -> Option<Self> {
        let mut file = Der(der);
        let mut parts = Der(file.take(SEQUENCE)?);
        let (text, algorithm) = (parts.take_whole()?, parts.take(SEQUENCE)?);
        let signature = parts.take(BIT_STRING)?.strip_prefix(&[0])?;
        let fields = Der(Der(text).take(SEQUENCE)?);
        (parts.0.is_empty() && file.0.is_empty()).then_some(Self { fields, text, algorithm, signature })
    }

    pub(super) fn has_known_algorithm(&self) -> bool {
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        algorithms.all.iter().any(|known| known.signature_alg_id().as_ref() == self.algorithm)
    }

    /// Tells whether the key of this authority has made the signature.
    pub(super) fn is_by(&self, authority: &Certificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        let key = SubjectPublicKeyInfoDer::from(authority.key);
        let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
        let mut usable = algorithms.all.iter().filter(|known| known.signature_alg_id().as_ref() == self.algorithm);
        usable.any(|known| key.verify_signature(*known, self.text, self.signature).is_ok())
    }
}

/// The time in which a certificate is valid, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) begins_at: u64,
    pub(super) ends_at: u64,
}

/// A certificate of any version.
pub(super) struct Certificate<'a> {
    signed: Signed<'a>,
    issuer: &'a [u8],
    pub(super) validity: Validity,
    pub(super) subject: &'a [u8],
    key: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(super) fn read(der: &'a CertificateDer<'_>) -> Option<Self> {
        let signed = Signed::read(der)?;
        let mut fields = signed.fields;
        let _version = fields.take(TAGGED_0);
        let (_serial, _algorithm, issuer) = (fields.take(INTEGER)?, fields.take(SEQUENCE)?, fields.take(SEQUENCE)?);
        let mut times = Der(fields.take(SEQUENCE)?);
        let validity = Validity { begins_at: times.take_time()?, ends_at: times.take_time()? };
        Some(Self { signed, issuer, validity, subject: fields.take(SEQUENCE)?, key: fields.take_whole()? })
    }

    /// Tells whether the key of this certificate has made a signature.
    pub(super) fn has_signed(&self, signed: &Signed<'_>) -> bool {
        signed.is_by(self, &rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms)
    }
}

/// Returns the common name of a certificate. `None`: it has not exactly one, in UTF-8 or ASCII.
pub(super) fn common_name<'a>(certificate: &'a CertificateDer<'_>) -> Option<&'a str> {
    const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
    let (mut subject, mut names) = (Der(Certificate::read(certificate)?.subject), Vec::new());
    while !subject.0.is_empty() {
        let mut attributes = Der(subject.take(SET)?);
        while !attributes.0.is_empty() {
            let mut attribute = Der(attributes.take(SEQUENCE)?);
            if attribute.take(OBJECT_IDENTIFIER)? == COMMON_NAME {
                names.push(attribute.take(UTF8_STRING).or_else(|| attribute.take(PRINTABLE_STRING))?);
            }
        }
    }
    let [name] = names[..] else { return None };
    std::str::from_utf8(name).ok()
}

/// Returns the validity of the certificate that ends first on the way from the first of `chain` to its root, as far as
/// `chain` and `authorities` have that way. Other authorities in a bundle do not count, and of two certificates of the
/// same authority the later one does.
pub(super) fn first_to_end(
    chain: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
    algorithms: &WebPkiSupportedAlgorithms,
) -> Option<Validity> {
    let mut current = Certificate::read(chain.first()?)?;
    let sent = chain[1..].iter().map(|der| (false, der));
    let all = sent.chain(authorities.iter().map(|der| (true, der)));
    let mut others: Vec<_> = all.filter_map(|(is_trusted, der)| Some((is_trusted, Certificate::read(der)?))).collect();
    let mut first = current.validity;
    loop {
        let issuers = others.iter().enumerate();
        let issuers = issuers
            .filter(|(_, (_, other))| other.subject == current.issuer && current.signed.is_by(other, algorithms));
        // Clients prefer an authority that they trust to a certificate for it that the server sends.
        let best = issuers.max_by_key(|(_, (is_trusted, other))| (*is_trusted, other.validity.ends_at));
        let Some((place, _)) = best else { return Some(first) };
        current = others.swap_remove(place).1;
        if current.validity.ends_at < first.ends_at {
            first = current.validity;
        }
        if current.subject == current.issuer {
            return Some(first);
        }
    }
}
