//! Advice for operators when the operating system refuses something that a replica needs.

use std::path::Path;

use rustix::io::Errno;

/// Adds the data directory and advice to an error that ends a replica, if the operating system has caused it.
pub(crate) fn with_remedy(error: anyhow::Error, data_dir: &Path) -> anyhow::Error {
    let text = format!("{error:#}");
    let Some(remedy) = os_error_code(&text).and_then(remedy) else { return error };
    let data_dir = data_dir.display().to_string();
    let place = if text.contains(&data_dir) { String::new() } else { format!("data directory {data_dir}: ") };
    anyhow::anyhow!(
        "{place}{text}. {remedy}, then start this replica again: everything that it has acknowledged is on its disk"
    )
}

/// Returns the code of the first error of the operating system in a text. Some libraries pass on only the text, and the
/// standard library always words it the same way.
pub(crate) fn os_error_code(text: &str) -> Option<i32> {
    text.split_once("(os error ")?.1.split_once(')')?.0.parse().ok()
}

fn remedy(code: i32) -> Option<&'static str> {
    Some(match Errno::from_raw_os_error(code) {
        Errno::MFILE | Errno::NFILE => {
            "Raise the limit of open files (`ulimit -Hn`; systemd: LimitNOFILE=; 16384 is enough)"
        }
        Errno::NOSPC | Errno::DQUOT => "Free some space there, for bytes (`df -h`) and for files (`df -i`)",
        Errno::ROFS => {
            "Make that file system writable (a systemd unit needs the path in ReadWritePaths=; otherwise the kernel may \
             have made it read-only after an error, which `dmesg` shows)"
        }
        Errno::ACCESS | Errno::PERM => "Let the user that runs tenured read and write everything there",
        Errno::IO => "Find out what is wrong with the disk (`dmesg`) and repair it",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::io;

    use anyhow::Context as _;

    use super::*;

    fn message(code: Errno, context: &'static str) -> String {
        let error =
            Err::<(), _>(io::Error::from_raw_os_error(code.raw_os_error())).context(context).expect_err("an error");
        with_remedy(error, Path::new("/data")).to_string()
    }

    #[test]
    fn operating_system_error_names_the_place_and_gives_advice() {
        for code in [Errno::MFILE, Errno::NOSPC, Errno::ROFS, Errno::ACCESS, Errno::IO] {
            let text = message(code, "cannot write the Raft log");
            assert!(text.starts_with("data directory /data: cannot write the Raft log: "), "{text}");
            assert!(text.contains("start this replica again"), "{text}");
        }
        assert!(
            message(Errno::NOSPC, "cannot write /data/x")
                .starts_with("cannot write /data/x: No space left on device (os error 28). Free some space")
        );
    }

    #[test]
    fn other_errors_are_unchanged() {
        assert_eq!(message(Errno::ADDRINUSE, "cannot listen"), "cannot listen");
        assert_eq!(
            with_remedy(anyhow::anyhow!("the Raft log is damaged"), Path::new("/data")).to_string(),
            "the Raft log is damaged"
        );
    }
}
