//! Checks that `proto/src/generated` has what `build.rs` generates from the proto files.
//!
//! The code is committed so that users build without the generator. They do not inherit our lock file, so a new
//! version of the generator could otherwise break their builds.
#![cfg(test)]

use std::{env, fs, path::Path};

const FILES: [&str; 4] = ["methods.rs", "tenure.peer.v1.rs", "tenure.v1.rs", "tenure_v1.bin"];

#[test]
fn committed_grpc_code_is_current() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto/src/generated");
    for name in FILES {
        let generated = fs::read(Path::new(env!("OUT_DIR")).join(name)).expect("build.rs writes the file");
        let path = folder.join(name);
        let is_current = fs::read(&path).is_ok_and(|committed| committed == generated);
        if is_current {
            continue;
        }
        assert!(
            env::var_os("RENEW_API").is_some(),
            "proto/src/generated/{name} is out of date: run `RENEW_API=1 cargo test -p tenure-generated`"
        );
        fs::write(&path, generated).expect("the checkout is writable");
    }
    assert_eq!(fs::read_dir(folder).expect("is a folder").count(), FILES.len(), "a file is not generated any more");
}
