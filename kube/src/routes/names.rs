//! Names that the server generates: for leases, from the beginning that a client chose (`metadata.generateName`), and for
//! requests.

/// The characters of the generated part, among which are no vowels, so that they spell no words.
const CHARACTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// The length of the generated part.
const LENGTH: usize = 5;

/// The greatest length of a whole name.
const MAX_LENGTH: usize = 63;

/// Returns `base`, cut if it is too long, with random characters behind it.
pub(super) fn generate(base: &str, mut random: u64) -> String {
    // A base that is cut inside a character was no valid name before.
    let mut name = base.get(..MAX_LENGTH - LENGTH).unwrap_or(base).to_owned();
    for _ in 0..LENGTH {
        let count = CHARACTERS.len() as u64;
        name.push(char::from(CHARACTERS[(random % count) as usize]));
        random /= count;
    }
    name
}

/// Returns a random UUID.
pub(crate) fn uuid(random: [u64; 2]) -> String {
    let [high, low] = random;
    // The version is 4, and the variant is the usual one.
    let (high, low) = (high & !0xf000 | 0x4000, low & !(0b11 << 62) | 0b10 << 62);
    crate::object::uuid(u128::from(high) << 64 | u128::from(low))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_have_five_characters_behind_their_base() {
        assert_eq!(generate("job-", 0), "job-bbbbb");
        assert_eq!(generate("job-", 27 * 27 + 26), "job-9bcbb");
        assert_ne!(generate("job-", u64::MAX), generate("job-", u64::MAX / 2));
    }

    #[test]
    fn uuids_say_that_they_are_random() {
        assert_eq!(uuid([0, 1]), "00000000-0000-4000-8000-000000000001");
        assert_eq!(uuid([u64::MAX, u64::MAX]), "ffffffff-ffff-4fff-bfff-ffffffffffff");
    }

    #[test]
    fn generated_names_have_at_most_63_characters() {
        let name = generate(&"x".repeat(100), 1);
        assert_eq!(name, "x".repeat(58) + "cbbbb");
    }
}
