//! The credentials that the environment names, in the variables that the command line and the other SDKs read.

use std::ffi::OsString;

use crate::{
    base::error::Error,
    calls::client::{Client, ClientBuilder},
    transport::tls::Tls,
};

impl Client {
    /// Creates a client with the [endpoints](ClientBuilder::endpoints_from_env) and
    /// [credentials](ClientBuilder::credentials_from_env) from the environment. If no variables are set, the client
    /// uses `tenured dev`. It does not connect yet.
    ///
    /// # Errors
    /// The same errors as [`ClientBuilder::credentials_from_env`] and [`ClientBuilder::build`].
    pub fn from_env_with_credentials() -> Result<Self, Error> {
        Self::builder().endpoints_from_env().credentials_from_env()?.build()
    }
}

impl ClientBuilder {
    /// Reads the [`tls`](Self::tls) and [`token_file`](Self::token_file) settings from the environment. An empty
    /// variable counts as unset. If none is set, nothing changes. `TENURE_CA` replaces all settings from an earlier
    /// `tls` call, including the client certificate.
    ///
    /// | Variable | Value |
    /// |---|---|
    /// | `TENURE_CA` | The file with the cluster's CA certificates. Setting it enables TLS. |
    /// | `TENURE_CERT` | The file with the client certificate. |
    /// | `TENURE_KEY` | The file with its private key. Default: the certificate file. |
    /// | `TENURE_TOKEN_FILE` | The file with a bearer token. |
    /// | `TENURE_SERVER_ID` | The servers' [SPIFFE id](Tls::server_id). |
    ///
    /// # Errors
    /// [`Error::Misuse`] if `TENURE_KEY` is set without `TENURE_CERT`, or if any variable is set without `TENURE_CA`.
    pub fn credentials_from_env(self) -> Result<Self, Error> {
        self.credentials_from(|name| std::env::var_os(name))
    }

    fn credentials_from(self, environment: impl Fn(&str) -> Option<OsString>) -> Result<Self, Error> {
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let Some(ca) = variable("TENURE_CA") else {
            let others = ["TENURE_CERT", "TENURE_KEY", "TENURE_TOKEN_FILE", "TENURE_SERVER_ID"];
            let Some(name) = others.into_iter().find(|name| variable(name).is_some()) else { return Ok(self) };
            let message = format!("{name} needs TENURE_CA, the file with the cluster's CA certificates");
            return Err(Error::misuse("tls", message));
        };
        let mut tls = match (variable("TENURE_CERT"), variable("TENURE_KEY")) {
            (Some(cert), Some(key)) => Tls::new(ca).certificate(cert, key),
            (Some(cert), None) => Tls::new(ca).certificate(&cert, &cert),
            (None, Some(_)) => {
                return Err(Error::misuse("tls", "TENURE_KEY needs TENURE_CERT, the file with its certificate"));
            }
            (None, None) => Tls::new(ca),
        };
        if let Some(id) = variable("TENURE_SERVER_ID") {
            tls = tls.server_id(id.to_string_lossy());
        }
        Ok(match variable("TENURE_TOKEN_FILE") {
            Some(file) => self.tls(tls).token_file(file),
            None => self.tls(tls),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn builder(variables: &[(&str, &str)]) -> Result<ClientBuilder, Error> {
        let environment = |name: &str| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| value.into());
        Client::builder().credentials_from(environment)
    }

    #[test]
    fn variables_give_the_settings_of_the_calls_that_they_stand_for() {
        let plain = Client::builder;
        let ca = ("TENURE_CA", "ca");
        for (variables, expected) in [
            (&[("TENURE_CA", ""), ("TENURE_CERT", "")][..], plain()),
            (&[ca, ("TENURE_CERT", "both")], plain().tls(Tls::new("ca").certificate("both", "both"))),
            (&[ca, ("TENURE_CERT", "c"), ("TENURE_KEY", "k")], plain().tls(Tls::new("ca").certificate("c", "k"))),
            (&[ca, ("TENURE_SERVER_ID", "spiffe://a/*")], plain().tls(Tls::new("ca").server_id("spiffe://a/*"))),
            (&[ca, ("TENURE_TOKEN_FILE", "token")], plain().tls(Tls::new("ca")).token_file("token")),
        ] {
            assert_eq!(format!("{:?}", builder(variables).unwrap()), format!("{expected:?}"));
        }
    }

    #[test]
    fn variable_that_needs_another_names_both() {
        for (variables, text) in [
            (&[("TENURE_CERT", "c")][..], "TENURE_CERT needs TENURE_CA"),
            (&[("TENURE_TOKEN_FILE", "token")], "TENURE_TOKEN_FILE needs TENURE_CA"),
            (&[("TENURE_CA", "ca"), ("TENURE_KEY", "k")], "TENURE_KEY needs TENURE_CERT"),
        ] {
            let error = builder(variables).unwrap_err();
            assert!(matches!(error, Error::Misuse(_)) && error.to_string().contains(text), "{error}");
        }
    }
}
