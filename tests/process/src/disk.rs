//! Small file systems that can be full or lose power. They need the right to mount; where it is missing, tests say so
//! and are skipped.

use std::{
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

/// A mounted file system. Dropping it unmounts it.
#[derive(Debug)]
pub struct Mount {
    /// The mount point.
    pub path: PathBuf,
    image: Option<PathBuf>,
    mounted: bool,
}

fn run(program: &str, args: &[&str]) -> anyhow::Result<()> {
    let output = Command::new(program).args(args).output().with_context(|| format!("cannot run {program}"))?;
    ensure!(
        output.status.success(),
        "{program} {}: {}",
        args.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

/// Unmounts everything that is mounted in a folder. A killed test may have left mounts behind.
pub fn unmount_all(folder: &Path) {
    for entry in
        std::fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok).filter(|entry| entry.path().is_dir())
    {
        // This fails where nothing is mounted.
        run("umount", &["-l", &entry.path().to_string_lossy()]).ok();
    }
}

/// Fills the file system of a folder to the last byte with one file. Returns its path.
pub fn fill(dir: &Path) -> anyhow::Result<PathBuf> {
    let ballast = dir.join("ballast");
    let mut file = std::fs::File::create(&ballast)?;
    for size in [1 << 20, 4096, 1] {
        let block = vec![7_u8; size];
        while file.write_all(&block).is_ok() {}
    }
    Ok(ballast)
}

impl Mount {
    /// Mounts an ext4 file system in a file, through a loop device.
    pub fn ext4(dir: &Path, name: &str, mib: u64) -> anyhow::Result<Self> {
        let image = dir.join(format!("{name}.img"));
        std::fs::File::create(&image)?.set_len(mib << 20)?;
        run("mkfs.ext4", &["-q", "-F", &image.to_string_lossy()])?;
        let path = dir.join(name);
        std::fs::create_dir_all(&path)?;
        let mut mount = Self { path, image: Some(image), mounted: false };
        mount.mount()?;
        Ok(mount)
    }

    /// Mounts a tmpfs of limited size.
    pub fn tmpfs(dir: &Path, name: &str, mib: u64) -> anyhow::Result<Self> {
        Self::tmpfs_with(dir, name, &format!("size={mib}m"))
    }

    /// Mounts a tmpfs with options of mount(8).
    pub fn tmpfs_with(dir: &Path, name: &str, options: &str) -> anyhow::Result<Self> {
        let path = dir.join(name);
        std::fs::create_dir_all(&path)?;
        run("mount", &["-t", "tmpfs", "-o", options, "tmpfs", &path.to_string_lossy()])?;
        Ok(Self { path, image: None, mounted: true })
    }

    fn mount(&mut self) -> anyhow::Result<()> {
        let image = self.image.as_ref().context("only an image can be mounted again")?;
        run("mount", &["-o", "loop", &image.to_string_lossy(), &self.path.to_string_lossy()])?;
        self.mounted = true;
        Ok(())
    }

    fn unmount(&mut self) -> anyhow::Result<()> {
        if self.mounted {
            run("umount", &[&self.path.to_string_lossy()])?;
            self.mounted = false;
        }
        Ok(())
    }

    /// Unmounts the file system and mounts it again. No process may use it.
    pub fn remount(&mut self) -> anyhow::Result<()> {
        self.unmount()?;
        self.mount()
    }

    /// Cuts the power of the disk (`EXT4_IOC_SHUTDOWN` without flushing the journal): nothing reaches it any more.
    /// After [`Mount::remount`] it has the data that was fsynced before, and no other.
    ///
    /// An fsync that runs at this moment may report success although its journal commit was aborted. After a real power
    /// failure nobody would receive that report. [`crate::replica::Replica::lose_power`] makes sure that nobody does
    /// here.
    pub fn power_loss(&self) -> anyhow::Result<()> {
        // Python makes the call, so that this crate needs no unsafe code.
        let script = "import fcntl,os,struct,sys\nd=os.open(sys.argv[1],os.O_RDONLY)\nfcntl.ioctl(d,0x8004587d,struct.pack('I',2))";
        let output =
            Command::new("python3").args(["-c", script]).arg(&self.path).output().context("cannot run python3")?;
        ensure!(output.status.success(), "the ioctl failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if self.unmount().is_err() {
            run("umount", &["-l", &self.path.to_string_lossy()]).ok();
        }
        if let Some(image) = &self.image {
            std::fs::remove_file(image).ok();
        }
    }
}
