//! The disks of the other tests lose what a real one would.

use std::io::Write as _;

use tenure_tests::{disk::Mount, skip};

#[test]
fn power_loss_keeps_what_was_fsynced_and_nothing_else() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut mount = match Mount::ext4(dir.path(), "disk", 32) {
        Ok(mount) => mount,
        Err(error) => return skip("power_loss_keeps_what_was_fsynced_and_nothing_else", &error),
    };
    let (kept, gone) = (mount.path.join("kept"), mount.path.join("gone"));
    let mut file = std::fs::File::create(&kept).expect("created");
    file.write_all(b"kept").expect("written");
    file.sync_all().expect("fsynced");
    std::fs::File::open(&mount.path).expect("opened").sync_all().expect("fsynced");
    file.write_all(b", and this is not").expect("written");
    std::fs::write(&gone, b"gone").expect("written");
    mount.power_loss().expect("ext4 takes the ioctl");
    drop(file);
    mount.remount().expect("the journal is replayed");
    assert_eq!(std::fs::read(&kept).expect("is there"), b"kept");
    assert!(!gone.exists());
}
