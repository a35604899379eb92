//! Reads certificate revocation lists of version 1 or 2 (RFC 5280, 5.1).
//!
//! webpki reads no list of version 1 and none without extensions, which are what `openssl ca -gencrl` writes by default.

use std::{collections::HashSet, path::Path};

use anyhow::{Context as _, bail, ensure};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

use super::{
    pem,
    x509::{BOOLEAN, Certificate, Der, INTEGER, OBJECT_IDENTIFIER, SEQUENCE, Signed, TAGGED_0},
};

const OCTET_STRING: u8 = 0x04;

/// A revocation list. Its signature is not verified yet.
#[derive(Debug)]
pub(super) struct Crl {
    pub(super) der: Vec<u8>,
    pub(super) serials: HashSet<Vec<u8>>,
    /// The time at which its CA was to publish the next one, in seconds since 1970.
    pub(super) next_update: Option<u64>,
    /// The name of its issuer, and the id of that issuer's key if the list has one.
    pub(super) claimed_signer: (Vec<u8>, Option<Vec<u8>>),
    this_update: u64,
    /// The digits of its number, without leading zeros.
    number: Option<Vec<u8>>,
    /// The distribution point. A CA may divide its revocations among several.
    scope: Option<Vec<u8>>,
}

struct Extension<'a> {
    id: &'a [u8],
    is_critical: bool,
    value: &'a [u8],
}

impl Crl {
    /// Reads the lists of a file, which has at least one. The path is only named in errors.
    pub(super) fn read_all(bytes: &[u8], file: &Path) -> anyhow::Result<Vec<Self>> {
        let file = file.display();
        let lists: Vec<CertificateRevocationListDer<'_>> =
            pem::objects(bytes).with_context(|| format!("{file} is not a PEM file of revocation lists"))?;
        ensure!(!lists.is_empty(), "{file} has no revocation list in PEM or DER format");
        let lists = lists.iter().map(|der| Self::read(der)).collect::<anyhow::Result<_>>();
        lists.with_context(|| format!("{file} has a revocation list that cannot be used"))
    }

    /// Rejects a list whose serial numbers may mean anything else than revoked certificates of its signer.
    pub(super) fn read(der: &[u8]) -> anyhow::Result<Self> {
        let (list, extensions) = Self::parse(der).context("it is damaged, or is not a revocation list")?;
        ensure!(
            Signed::read(der).is_some_and(|signed| signed.has_known_algorithm()),
            "its signature has an unsupported algorithm, such as SHA-1: sign it with SHA-256"
        );
        for Extension { id, is_critical, .. } in extensions {
            match (id, is_critical) {
                ([0x55, 0x1d, 27], _) => bail!("it is a delta list: use the complete one"),
                ([0x55, 0x1d, 29], _) => bail!("it is an indirect list: use a separate list for each CA"),
                // These are its number, the reason and date of an entry, its scope, and the id of its signer's key.
                ([0x55, 0x1d, 20 | 21 | 24 | 28 | 35], _) | (_, false) => {}
                (_, true) => bail!("it has an unsupported critical extension: get a list without it"),
            }
        }
        Ok(list)
    }

    /// Returns a list with its extensions and those of its entries.
    fn parse(der: &[u8]) -> Option<(Self, Vec<Extension<'_>>)> {
        let mut fields = Signed::read(der)?.fields;
        matches!(fields.take(INTEGER), None | Some([0 | 1])).then_some(())?;
        let (_algorithm, issuer) = (fields.take(SEQUENCE)?, fields.take(SEQUENCE)?);
        let (this_update, next_update) = (fields.take_time()?, fields.take_time());
        let (mut serials, mut extensions) = (HashSet::new(), Vec::new());
        let mut entries = Der(fields.take(SEQUENCE).unwrap_or_default());
        while !entries.0.is_empty() {
            let mut entry = Der(entries.take(SEQUENCE)?);
            serials.insert(entry.take(INTEGER)?.to_vec());
            entry.take_time()?;
            read_extensions(entry, &mut extensions)?;
        }
        read_extensions(Der(fields.take(TAGGED_0).unwrap_or_default()), &mut extensions)?;
        let value = |id: u8| extensions.iter().find(|it| it.id == [0x55, 0x1d, id]).map(|it| it.value);
        let number = value(20).and_then(|value| Der(value).take(INTEGER));
        let list = Self {
            der: der.to_vec(),
            serials,
            next_update,
            claimed_signer: (issuer.to_vec(), value(35).map(<[u8]>::to_vec)),
            this_update,
            number: number.map(|digits| digits.iter().copied().skip_while(|digit| *digit == 0).collect()),
            scope: value(28).map(<[u8]>::to_vec),
        };
        fields.0.is_empty().then_some((list, extensions))
    }

    /// Tells whether the key of a CA has signed this list. Names do not count, because one can be spelled in several
    /// ways, and several CAs can have it.
    pub(super) fn is_signed_by(&self, authority: &CertificateDer<'_>) -> bool {
        let both = Signed::read(&self.der).zip(Certificate::read(authority));
        both.is_some_and(|(signed, authority)| authority.has_signed(&signed))
    }

    /// Tells whether this list is a later issue of another one from the same signer. If their numbers and their times
    /// disagree, neither is.
    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        let by_time = self.this_update.cmp(&other.this_update);
        let numbers = self.number.as_ref().zip(other.number.as_ref());
        let by_number = numbers.map_or(by_time, |(own, other)| (own.len(), own).cmp(&(other.len(), other)));
        self.scope == other.scope && by_time.is_ge() && by_number.is_ge() && by_time.then(by_number).is_gt()
    }
}

/// Reads the rest of a list or of an entry, which is a sequence of extensions or nothing.
fn read_extensions<'a>(mut rest: Der<'a>, extensions: &mut Vec<Extension<'a>>) -> Option<()> {
    let mut all = Der(rest.take(SEQUENCE).unwrap_or_default());
    while !all.0.is_empty() {
        let mut fields = Der(all.take(SEQUENCE)?);
        let id = fields.take(OBJECT_IDENTIFIER)?;
        let is_critical = fields.take(BOOLEAN).is_some_and(|critical| critical != [0]);
        extensions.push(Extension { id, is_critical, value: fields.take(OCTET_STRING)? });
    }
    rest.0.is_empty().then_some(())
}

/// Returns the time of a revocation list in seconds since 1970, and its number if it has one that fits. A list that
/// replaces it must have neither a lower time nor a lower number.
#[must_use]
pub fn time_and_number_of_list(der: &[u8]) -> Option<(u64, Option<u64>)> {
    let (list, _) = Crl::parse(der)?;
    let append = |number: u64, digit: &u8| number.checked_mul(256)?.checked_add((*digit).into());
    Some((list.this_update, list.number.and_then(|digits| digits.iter().try_fold(0, append))))
}
