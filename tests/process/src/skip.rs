//! The one way for a test to end without having run: the machine denies it a privilege. A missing tool is a failure.

use std::{fs::File, io::Write as _};

/// Reports a skipped test past the capture of the test harness, and in the file that `TENURE_SKIPS` names. `.ci/run`
/// fails unless `.ci/allowed-skips` has the name.
pub fn skip(test: &str, why: &anyhow::Error) {
    let line = format!("{}: {}\n", test.replace("::", "."), format!("{why:#}").replace('\n', " "));
    write!(std::io::stderr(), "\nskipped {line}").ok();
    if let Some(list) = std::env::var_os("TENURE_SKIPS") {
        let mut list = File::options().create(true).append(true).open(list).expect("TENURE_SKIPS names a file");
        list.write_all(line.as_bytes()).expect("the list of skips can be written");
    }
}
