//! Keeps secrets out of messages when they were given in the place of something that is none.

use std::path::Path;

/// Returns a path for a message, unless it is a key or a token that was given in place of its file.
pub(crate) fn shown(file: &Path) -> String {
    let text = file.to_string_lossy();
    let is_one_word =
        |extra: &[char]| text.len() > 32 && text.chars().all(|c| c.is_ascii_alphanumeric() || extra.contains(&c));
    let is_token =
        (text.starts_with("tnr_") && is_one_word(&['_'])) || (text.starts_with("eyJ") && is_one_word(&['_', '-', '.']));
    // "LS0tLS1CRUdJTi" is the beginning of PEM in base64, as a Secret of Kubernetes has it.
    if is_token || text.contains("-----BEGIN") || text.starts_with("LS0tLS1CRUdJTi") || text.contains('\n') {
        return "the file (give its path, not its content)".to_owned();
    }
    text.into_owned()
}

/// Replaces endpoints among which there may be a password or a token by one that is refused. A password may have
/// commas, so that any item of a list may be a part of it.
pub(crate) fn without_credentials(endpoints: Vec<String>) -> Vec<String> {
    if endpoints.iter().any(|endpoint| endpoint.contains(['@', '?', '#'])) {
        return vec!["(hidden, because it has a user, a password or a query)".to_owned()];
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use crate::{Client, Tls};

    #[test]
    fn password_in_an_endpoint_is_refused_and_never_shown() {
        for list in ["app:sesame@a:1", "http://app:sesame,open@a:1", "a:1/?token=sesame", "http://app:sesame#@a:1"] {
            let builder = Client::builder().endpoints(list.split(','));
            let text = format!("{builder:?} {}", builder.clone().build().unwrap_err());
            assert!(text.contains("a password") && !text.contains("sesame"), "{text}");
        }
    }

    #[tokio::test]
    async fn secret_in_place_of_its_file_is_never_shown() {
        let token = format!("tnr_{}", "5e5a3e".repeat(10));
        for secret in ["-----BEGIN PRIVATE KEY----- 5e5a3e", "LS0tLS1CRUdJTiB5e5a3e", token.as_str()] {
            let builder = Client::builder().endpoints(["a:1"]).tls(Tls::new(secret).certificate(secret, secret));
            let source = crate::transport::token::TokenSource::file(secret.into());
            let errors = (builder.clone().build().unwrap_err(), (source.0)().unwrap_err());
            let text = format!("{builder:?} {errors:?}");
            assert!(text.contains("not its content") && !text.contains("5e5a3e"), "{text}");
        }
    }
}
