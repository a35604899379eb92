//! The file with which `kubectl` finds the cluster of `tenured dev`. `tenure kubeconfig` prints one for other clusters.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde_json::json;

/// The files with which a user shows who it is.
pub(crate) struct Credentials {
    pub(crate) authority: PathBuf,
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

/// Writes the file into a directory, and returns its path. It names the files of the credentials, so it has no secret and
/// stays valid when they are replaced.
pub(crate) fn write(dir: &Path, address: &str, credentials: Option<&Credentials>) -> anyhow::Result<PathBuf> {
    let path = dir.join("kubeconfig");
    let (mut cluster, mut user) = (json!({ "server": format!("http://{address}") }), json!({}));
    if let Some(credentials) = credentials {
        let absolute =
            |path: &PathBuf| fs::canonicalize(path).with_context(|| format!("cannot find {}", path.display()));
        cluster = json!({
            "server": format!("https://{address}"),
            "certificate-authority": absolute(&credentials.authority)?,
        });
        user = json!({
            "client-certificate": absolute(&credentials.certificate)?,
            "client-key": absolute(&credentials.key)?,
        });
    }
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "tenure",
        "clusters": [{ "name": "tenure", "cluster": cluster }],
        "users": [{ "name": "tenure", "user": user }],
        "contexts": [{ "name": "tenure", "context": { "cluster": "tenure", "user": "tenure" } }],
    });
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    // JSON is YAML, too.
    fs::write(&path, format!("{config:#}\n")).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_the_server_and_the_credentials() {
        let dir = tempfile::tempdir().expect("a directory");
        let read = |path: PathBuf| -> serde_json::Value {
            serde_json::from_str(&fs::read_to_string(path).expect("written")).expect("is JSON")
        };
        let plain = read(write(dir.path(), "127.0.0.1:7403", None).expect("written"));
        assert_eq!(plain["clusters"][0]["cluster"], json!({ "server": "http://127.0.0.1:7403" }));
        let files = ["ca.pem", "user.pem", "user.key"].map(|name| dir.path().join(name));
        files.iter().for_each(|file| fs::write(file, "").expect("written"));
        let [authority, certificate, key] = files;
        let credentials = Credentials { authority, certificate, key };
        let secure = read(write(dir.path(), "127.0.0.1:7403", Some(&credentials)).expect("written"));
        assert_eq!(secure["clusters"][0]["cluster"]["server"], "https://127.0.0.1:7403");
        assert_eq!(
            secure["users"][0]["user"]["client-key"],
            json!(fs::canonicalize(&credentials.key).expect("exists"))
        );
    }
}
