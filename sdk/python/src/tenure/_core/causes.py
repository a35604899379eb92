"""The causes of failed exchanges, in words that say what to change."""

from __future__ import annotations

import re
import ssl

from .._errors import NotApplied, OutcomeUnknown, TenureError
from .descriptors import is_shortage

_OTHER_PORT = "check the port, which must be that of the HTTP API (7403 by default)"
_REFUSED_CERTIFICATE = re.compile("ALERT.*(CERTIFICATE|UNKNOWN_CA|ACCESS_DENIED|DECRYPT_ERROR)")
_NO_TLS = re.compile("WRONG_VERSION_NUMBER|RECORD_LAYER_FAILURE|UNKNOWN_PROTOCOL|PACKET_LENGTH_TOO_LONG")


class WrongSetup(NotApplied):
    """An address cannot serve this client until somebody changes a URL or a certificate."""


class OwnFault(NotApplied):
    """This process lacks something that a request needs, so the replica is not to blame."""


def check_beginning(url: str, first_byte: bytes) -> None:
    """Raises WrongSetup if an answer begins like one of another protocol."""
    # These are an alert and a handshake of TLS, and the length of a frame of HTTP/2.
    if first_byte in (b"\x15", b"\x16"):
        raise WrongSetup(f"{url}: this port needs TLS; use https://, and set ca to the cluster's CA certificate")
    if first_byte == b"\x00":
        raise WrongSetup(f"{url}: this port speaks gRPC; {_OTHER_PORT}")


def failure(url: str, error: Exception, *, sent: bool, was_used: bool) -> TenureError:
    """Returns the error for a broken exchange. `was_used` tells that its connection has had an answer before."""
    text = str(error)
    if is_shortage(error) and not sent:
        return OwnFault(f"{url}: {text}; each waiter and watch uses a connection, so raise the open file limit")
    if isinstance(error, ssl.SSLCertVerificationError):
        return WrongSetup(f"{url}: the replica's certificate is not accepted: {text}; check ca, and the URL's host")
    if isinstance(error, ssl.SSLError) and not was_used:
        # With TLS 1.3, a client hears only after its request that its certificate was refused.
        if _REFUSED_CERTIFICATE.search(text):
            return WrongSetup(f"{url}: the replica rejected the client's certificate: {text}; check cert and key")
        if not sent and _NO_TLS.search(text):
            return WrongSetup(f"{url}: this port does not speak TLS; use http:// without ca and cert, or another port")
    if isinstance(error, ConnectionRefusedError):
        text = "the connection was refused; check that the replica is running, and the URL's host and port"
    elif isinstance(error, (EOFError, ConnectionError)):
        text = "the replica has closed the connection"
        if not was_used:
            other_scheme = "http://" if url.startswith("https:") else "https://"
            text += f" without a response; if it persists, check the port, and whether it needs {other_scheme}"
    return (OutcomeUnknown if sent else NotApplied)(f"{url}: {text}")
