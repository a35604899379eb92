//! Replicas whose storage is full, fails, loses power or returns wrong bytes.

mod campaign;
mod full_disks;
mod mounts;
