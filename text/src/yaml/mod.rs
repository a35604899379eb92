//! YAML as Kubernetes reads and writes it.

mod parts;
mod read;
mod scalar;
mod tree;
mod write;

pub use self::{
    parts::{Meter, Metered, Taker},
    read::{Documents, Error, Rules},
    tree::{Key, Node, Value},
    write::write,
};
