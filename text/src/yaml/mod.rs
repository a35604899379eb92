//! YAML as Kubernetes reads and writes it.

mod read;
mod scalar;
mod tree;
mod write;

pub use self::{
    read::{Documents, Error, Rules},
    tree::{Key, Node, Value},
    write::write,
};
