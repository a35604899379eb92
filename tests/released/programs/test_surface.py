"""The guard finds an item that has become public by accident, in a crate that the real rustdoc describes."""

import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

import main
import rustdoc
import surface

RELEASED = "pub struct Old;"
ADDED = """
impl Old { pub fn method() {} #[doc(hidden)] pub fn hidden() {} }
pub struct Offer { pub field: u8 }
pub struct Offered { pub field: u8 }
#[doc(hidden)] pub mod inner { pub fn function() {} }
"""


def complaints(crate: str, page: str) -> list[str]:
    """Returns the items of which the guard complains when a released crate has grown."""
    with tempfile.TemporaryDirectory() as folder:
        source, listing = Path(folder, "lib.rs"), Path(folder, "release/rust.txt")
        listing.parent.mkdir()
        with (
            patch.object(rustdoc, "crates", lambda: [("", rustdoc.describe([str(source), "--crate-name", crate], {}))]),
            patch.object(main, "LISTINGS", Path(folder)),
            patch.object(surface, "pages", lambda: page),
        ):
            source.write_text(RELEASED)
            listing.write_text("\n".join(main.KINDS["rust"]()))
            source.write_text(RELEASED + ADDED)
            return [message.split()[0] for message in main.check("rust")]


class Surface(unittest.TestCase):
    def test_new_item_fails_unless_it_is_hidden_or_offered(self) -> None:
        found = complaints("tenure_kube", "Use `tenure_kube::Old` and `tenure_kube::Offered`.")
        self.assertEqual(found, ["tenure_kube::Offer", "tenure_kube::Old::method"])

    def test_sdk_may_grow(self) -> None:
        self.assertEqual(complaints("tenure_client", ""), [])
