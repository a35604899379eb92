//! The limits of one document while it is read, in any format. A value takes far more memory and time than its text, and
//! YAML can repeat what it has, so the length of a body bounds neither.

use tenure_lease::Lease;

/// The greatest size of a request's body, as in Kubernetes, and of all texts in a document.
pub(crate) const MAX_REQUEST_BYTES: usize = 3 << 20;

/// The greatest number of values in a document. The largest lease that can be stored has about 12,000.
pub(crate) const MAX_VALUES: usize = 16_384;

/// The memory of a value without its text, roughly.
pub(crate) const VALUE_BYTES: usize = 128;

/// The number of values that a document has so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size(usize);

impl Size {
    /// Counts a value before it is made.
    ///
    /// # Errors
    /// Returns the limit that the document exceeds.
    pub(crate) fn grow(&mut self) -> Result<(), String> {
        self.0 += 1;
        if self.0 > MAX_VALUES { Err(format!("the document has more than {MAX_VALUES} values")) } else { Ok(()) }
    }
}

/// Estimates the memory of a request with a body of this length: the body, its document, and an error that quotes it.
pub(crate) fn memory_of_request(length: usize) -> usize {
    3 * length + VALUE_BYTES * (length / 8).min(MAX_VALUES)
}

/// Estimates the memory of a write of this lease, however small its request is: the command has the whole lease, and is
/// copied on its way to the log.
pub(crate) fn memory_of_write(lease: &Lease) -> usize {
    let texts =
        lease.labels.iter().chain(&*lease.annotations).map(|(key, value)| VALUE_BYTES + key.len() + value.len());
    let attachment = lease.attachment.as_ref().map_or(0, |attachment| attachment.shared.len() + attachment.own.len());
    3 * (texts.sum::<usize>() + attachment)
}
