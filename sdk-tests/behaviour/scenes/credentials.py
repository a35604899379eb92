"""Certificates, keys and tokens as they are on disk, and the secrets among them.

- `renewed-certificate`: The files are replaced, and the next connection has the new identity, also if it could resume a
  session. While only one of the two files is replaced, the last good pair is used.
- `late-token`: A standby whose token is rejected logs that and keeps trying, and leads once its file is right again.
- `key-formats`: RSA keys as PKCS #1 and PKCS #8, EC keys as SEC 1 (also after `EC PARAMETERS`) and PKCS #8, and Ed25519
  keys are taken, also in one file with the certificate, in either order. An encrypted key is refused: `encrypted`.
- `saved-files`: The authority, the certificate, the key and the token file are taken with a byte order mark, with CRLF,
  without a last line break, and with text around the PEM blocks. A file in UTF-16 with a mark is taken, or the failure
  names the file. For any other bytes it names the file.
- `bundles`: Authorities that were joined with `cat` are all trusted, or the failure names the file. It does so if one
  of them is damaged.
- `environment`: `TENURE_CA`, `TENURE_CERT` and `TENURE_KEY` name the files. Without the last, the key is in the file of
  the certificate.
- `no-secrets`: No failure, warning or `shown` has the password of a URL (also of a malformed one), a bearer token (also
  one with a line break), or a private key (also one that is damaged, or given in place of a path).
"""

from __future__ import annotations

import codecs
import gzip
from collections.abc import Callable, Iterator

from waiting import until

from ..authority import openssl
from ..checks import expect
from ..driver import Driver
from ..rival import Rival, expect_queue
from ..stage import PATIENT_MS, Stage, scene

# The timeout of calls that cannot succeed.
SHORT_MS = 1500
# The timeout of calls that may succeed. An SDK may read a bad token file again for so long.
NAMING_MS = 10_000


def expect_user(stage: Stage, driver: Driver, user: str, when: str) -> None:
    """Fails unless the replica takes the next acquire as one of this user."""
    name = stage.lease_name()
    answer = driver.ask("acquire", name=name)
    expect(answer["ok"], f"{when}, the acquire fails: {answer.get('error')}")
    found = stage.world.secure.get(f"namespaces/default/leases/{name}/history")["holds"][0].get("principal")
    expect(found == f"user:{user}", f"{when}, the caller is {found} and not user:{user}")


def expect_taken(stage: Stage, driver: Driver, user: str, what: str, **options: str) -> None:
    """Fails unless a new client with these options is known as this user."""
    answer = driver.ask("connect", urls=[stage.direct(stage.world.secure)], timeout_ms=PATIENT_MS, **options)
    expect(answer["ok"], f"with {what}, there is no client: {answer.get('error')}")
    expect_user(stage, driver, user, f"with {what}")


@scene("environment")
def variables_name_the_credentials(stage: Stage) -> None:
    cert, key = stage.world.authority.pair("alice")
    ca = str(stage.world.authority.file)
    driver = stage.driver(TENURE_CA=ca, TENURE_CERT=stage.file(cert), TENURE_KEY=stage.file(key))
    expect_taken(stage, driver, "alice", "three variables")
    driver = stage.driver(TENURE_CA=ca, TENURE_CERT=stage.file(cert + key))
    expect_taken(stage, driver, "alice", "the key in the file of TENURE_CERT")


@scene("renewed-certificate")
def next_connection_has_the_new_identity(stage: Stage) -> None:
    secure = stage.world.secure
    relay, files = stage.relay(secure), stage.credentials(secure)
    driver = stage.connected(stage.url(stage.name(relay).host, tls=True), **files)
    expect_user(stage, driver, "alice", "at first")
    cert, key = stage.world.authority.pair("bob")
    stage.file(cert, replacing=files["cert"])
    relay.break_connections()
    expect_user(stage, driver, "alice", "while only the certificate is replaced")
    stage.file(key, replacing=files["key"])
    relay.break_connections()
    expect_user(stage, driver, "bob", "after both files were replaced")


@scene("late-token")
def standby_survives_a_rejected_token(stage: Stage) -> None:
    secure, name = stage.world.secure, stage.lease_name()
    relay, token_file = stage.relay(secure), stage.file(stage.world.token)
    url = stage.url(stage.name(relay).host, tls=True)
    driver = stage.connected(url, ca=str(stage.world.authority.file), token_file=token_file)
    leader = Rival(secure, name, "leader", {})
    driver.send("campaign", name=name, holder="standby")
    expect_queue(secure, name, "standby")
    stage.file("wrong", replacing=token_file)

    def is_rejected() -> bool:
        # An SDK may use its token for some seconds, and a replica checks it only for a new request.
        relay.break_connections()
        return "token" in driver.warnings() or driver.has_answered()

    until(is_rejected, "the standby reports its rejected token", pause=1)
    stage.file(stage.world.token, replacing=token_file)
    leader.release()
    driver.success("campaign")


def key_forms(key_type: str, key: str) -> Iterator[tuple[str, str]]:
    """Yields the forms in which tools write a key, with their names."""
    yield "PKCS #8", key
    if key_type != "ed25519":
        traditional = openssl("pkey -traditional", key)
        yield "PKCS #1" if key_type == "rsa" else "SEC 1", traditional
        if key_type == "ec":
            yield "SEC 1 after its parameters", openssl("ecparam -name prime256v1") + traditional


@scene("key-formats")
def every_form_of_a_key_is_taken(stage: Stage) -> None:
    driver, ca = stage.driver(), str(stage.world.authority.file)
    for key_type in "ec", "ec384", "rsa", "ed25519":
        cert, original = stage.world.authority.pair(key_type)
        for form, key in key_forms(key_type, original):
            what = f"a key of the type {key_type} as {form}"
            expect_taken(stage, driver, key_type, what, ca=ca, cert=stage.file(cert), key=stage.file(key))
            for place, text in ("after", cert + key), ("before", key + cert):
                both = stage.file(text)
                expect_taken(stage, driver, key_type, f"{what} {place} its certificate", ca=ca, cert=both, key=both)


@scene("key-formats")
def key_with_a_password_is_refused_as_such(stage: Stage) -> None:
    driver, secure = stage.driver(), stage.world.secure
    for form in "", "-traditional":
        key = openssl(f"pkey {form} -aes256 -passout pass:sesame", stage.world.authority.pair("alice")[1])
        options = {**stage.credentials(secure), "key": stage.file(key)}
        error = driver.first_error(stage.lease_name(), urls=[stage.direct(secure)], **options)
        expect(error and "encrypted" in error.lower(), f"the failure does not say that the key is encrypted: {error}")


def each_file_saved(stage: Stage, save: Callable[[str], bytes]) -> Iterator[tuple[str, str, dict[str, str]]]:
    """Yields the name of an option, the user, and client options in which the file of that option is saved anew."""
    world = stage.world
    cert, key = world.authority.pair("alice")
    for option, text in {"ca": world.authority.file.read_text(), "cert": cert, "key": key}.items():
        yield option, "alice", {**stage.credentials(world.secure), option: stage.file(save(text))}
    yield "token_file", "ci", {"ca": str(world.authority.file), "token_file": stage.file(save(world.token + "\n"))}


EDITS: dict[str, Callable[[str], str]] = {
    "a byte order mark": lambda text: "\ufeff" + text,
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "a byte order mark and CRLF": lambda text: "\ufeff" + text.replace("\n", "\r\n"),
    "no last line break": str.rstrip,
    # `openssl pkcs12` writes such lines. A token has no place for them.
    "text around it": lambda text: f"Bag Attributes\n    name: Zoë\n{text}\nthe end\n" if "-----" in text else text,
}


@scene("saved-files")
def ordinary_variant_is_taken(stage: Stage) -> None:
    driver = stage.driver()
    for how, edit in EDITS.items():
        for option, user, options in each_file_saved(stage, lambda text, edit=edit: edit(text).encode()):
            expect_taken(stage, driver, user, f"{how} in {option}", **options)


def error_naming_file(stage: Stage, driver: Driver, option: str, options: dict[str, str], what: str) -> str | None:
    """Returns the error of a client with these options, if it has one. That must name the file of this option."""
    urls = [stage.direct(stage.world.secure)]
    error = driver.first_error(stage.lease_name(), urls=urls, timeout_ms=NAMING_MS, **options)
    expect(error is None or options[option] in error, f"with {what} in {option}, the failure names no file: {error}")
    return error


@scene("saved-files")
def utf_16_is_taken_or_the_file_is_named(stage: Stage) -> None:
    driver = stage.driver()
    for option, _, options in each_file_saved(stage, lambda text: codecs.BOM_UTF16_LE + text.encode("utf-16-le")):
        error_naming_file(stage, driver, option, options, "UTF-16")


OTHER_BYTES: dict[str, Callable[[str], bytes]] = {
    "UTF-16 without a mark": lambda text: text.encode("utf-16-le"),
    "UTF-32": lambda text: codecs.BOM_UTF32_LE + text.encode("utf-32-le"),
    "binary data": lambda text: gzip.compress(text.encode()),
}


@scene("saved-files", list(OTHER_BYTES))
def file_with_other_bytes_is_named(stage: Stage, what: str) -> None:
    driver = stage.driver()
    for option, _, options in each_file_saved(stage, OTHER_BYTES[what]):
        expect(error_naming_file(stage, driver, option, options, what), f"{what} in {option} is taken")


@scene("bundles")
def joined_authorities_are_trusted_or_the_file_is_named(stage: Stage) -> None:
    world, driver = stage.world, stage.driver()
    other, ours = world.stranger.file.read_text(), world.authority.file.read_text()
    credentials = stage.credentials(world.secure)
    expect_taken(stage, driver, "alice", "two authorities", **{**credentials, "ca": stage.file(other + ours)})
    bundles = {
        "two byte order marks": other.encode("utf-8-sig") + ours.encode("utf-8-sig"),
        "no line break between two certificates": (other.rstrip() + ours).encode(),
        "UTF-16 after UTF-8": other.encode() + ours.encode("utf-16"),
    }
    for what, bundle in bundles.items():
        error_naming_file(stage, driver, "ca", {**credentials, "ca": stage.file(bundle)}, what)


@scene("bundles")
def file_with_a_damaged_authority_is_named(stage: Stage) -> None:
    world, driver = stage.world, stage.driver()
    begin, first, *rest = world.stranger.file.read_text().splitlines(keepends=True)
    for what, damaged in ("bad base64", [begin, "!" + first[1:], *rest]), ("a cut certificate", [begin, first]):
        bundle = stage.file(world.authority.file.read_text() + "".join(damaged))
        options = {**stage.credentials(world.secure), "ca": bundle}
        expect(error_naming_file(stage, driver, "ca", options, what), f"a bundle with {what} is taken")


def expect_hidden(driver: Driver, *secrets: str) -> None:
    """Fails if the driver has written one of the secrets."""
    for secret in secrets:
        expect(secret not in driver.output(), f"the secret {secret} is shown")


@scene("no-secrets")
def password_of_a_url_is_hidden(stage: Stage) -> None:
    driver, host = stage.driver(), stage.relay().host
    # People do not escape the characters of a password that end it, or the URL.
    urls = [f"http://app:Sesame{character}Simsim@{host}:7700" for character in ("", "@", "/", "#", " ", ",")]
    urls += [f"{scheme}app:SesameSimsim@{host}:7700" for scheme in ("", "https://", "htp://")]
    urls += [f"http://app:SesameSimsim@{host}:port"]
    for url in urls:
        expect(driver.first_error(stage.lease_name(), urls=[url], timeout_ms=300), f"{url} has served a call")
        expect_hidden(driver, "Sesame", "Simsim")
    ca = str(stage.world.authority.file)
    expect(driver.first_error(stage.lease_name(), urls=urls[:1], ca=ca, timeout_ms=300), "a closed port has served")
    driver.close()
    expect_hidden(driver, "Sesame", "Simsim")


@scene("no-secrets")
def password_in_a_variable_is_hidden(stage: Stage) -> None:
    url = f"http://app:Sesame,Simsim@{stage.relay().host}:7700"
    for variable in "TENURE_URLS", "TENURE_ENDPOINTS":
        driver = stage.driver(**{variable: url})
        error = driver.first_error(stage.lease_name(), timeout_ms=SHORT_MS)
        expect(error or variable != stage.variable, "a closed port has served a call")
        driver.close()
        expect_hidden(driver, "Sesame", "Simsim")


@scene("no-secrets")
def token_is_hidden(stage: Stage) -> None:
    world, driver = stage.world, stage.driver()
    ca = str(world.authority.file)
    expect_taken(stage, driver, "ci", "a token", ca=ca, token=world.token)
    for token in "SesameSimsim", "Sesame\nSimsim", "Sesame\u20acSimsim":
        for options in {"token": token}, {"token_file": stage.file(token)}:
            urls = [stage.direct(world.secure)]
            error = driver.first_error(stage.lease_name(), urls=urls, ca=ca, timeout_ms=SHORT_MS, **options)
            expect(error, "a wrong token was accepted")
    driver.close()
    expect_hidden(driver, world.token, "Sesame", "Simsim")


@scene("no-secrets")
def private_key_is_hidden(stage: Stage) -> None:
    secure, driver = stage.world.secure, stage.driver()
    key = stage.world.authority.pair("alice")[1]
    begin, *body, end = key.splitlines()
    expect_taken(stage, driver, "alice", "a certificate", **stage.credentials(secure))
    mistakes = [
        {"key": key},
        {"cert": stage.file(key)},
        {"ca": stage.file(key)},
        {"key": stage.file("\n".join([begin, body[0] + "!", body[1][:40], end]))},
        {"key": stage.file("\n".join([begin, *body]))},
        {"key": stage.file(key.replace("\n", "\\n"))},
    ]
    for mistake in mistakes:
        options = {**stage.credentials(secure), **mistake}
        driver.first_error(stage.lease_name(), urls=[stage.direct(secure)], timeout_ms=SHORT_MS, **options)
    driver.close()
    # The private number is at the end of the first line and the beginning of the second.
    expect_hidden(driver, body[0][-16:], body[1][:16])
