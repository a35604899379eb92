"""Uses the composed cluster with each kind of client, and with nothing but the folder that Compose has handed out.

compose_clients.py FOLDER [CHECK...]
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TENURE = Path(os.environ["TENURE_BIN_DIR"]) / "tenure"
FOLDER = Path(sys.argv[1])
GRPC, CONSOLE, JSON = (f"127.0.0.1:{os.environ[f'TENURE_{port}_1']}" for port in ("PORT", "HTTP_PORT", "KUBE_PORT"))
SDKS = ("client", "sdk/python", "sdk/go", "sdk/js", "sdk/java")


def attempt(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=False, **options)


def run(*command, **options):
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{command} has failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def as_user(script, *arguments, **options):
    """Runs a line of bash in another folder, after it has loaded the variables."""
    line = f'. "$0/env" && cd / && {script}'
    return run("bash", "-c", line, FOLDER, *arguments, env={"PATH": os.environ["PATH"]}, **options)


def check_folder():
    names = {file.name for file in FOLDER.iterdir()}
    assert names == {".gitignore", "admin.token", "ca.pem", "env", "user-admin.key", "user-admin.pem"}, names
    assert not [path for path in [FOLDER, *FOLDER.iterdir()] if path.stat().st_mode & 0o077]
    for name in ("tenure-credentials", "certificates"):
        run("git", "check-ignore", f"{name}/user-admin.key", cwd=ROOT)
        assert name in (ROOT / ".dockerignore").read_text().splitlines()
    in_dash = run("sh", "-c", '. tenure-credentials/env && echo "$TENURE_KEY"', cwd=FOLDER.parent)
    assert in_dash == f"{FOLDER}/user-admin.key\n", in_dash


def check_tenure():
    assert "user:admin" in as_user('"$1" whoami', TENURE)


def check_grpcurl():
    grpcurl = 'grpcurl -cacert "$TENURE_CA" -cert "$TENURE_CERT" -key "$TENURE_KEY" "$@"'
    assert "tenure.v1.LeaseService" in as_user(grpcurl, GRPC, "list")


def check_sdks():
    for sdk in SDKS:
        name = sdk.replace("/", "-")
        commands = [{"do": "connect"}, {"do": "acquire", "name": name}, {"do": "release", "name": name}]
        with tempfile.TemporaryDirectory() as folder:
            run(ROOT / sdk / "build-driver.sh", folder)
            answers = as_user('"$1"', f"{folder}/driver", input="".join(f"{json.dumps(it)}\n" for it in commands))
        assert [json.loads(line)["ok"] for line in answers.splitlines()] == [True] * 3, f"{sdk}: {answers}"
        assert "user:admin" in as_user('"$@"', TENURE, "history", name, "-o", "wide")


def check_console():
    def sign_in(token):
        # The empty file of cookies lets curl keep them for the redirect.
        curl = ["curl", "--silent", "--noproxy", "*", "--location", "--cookie", "", "--write-out", "%{http_code}"]
        return run(*curl, "--header", f"Origin: http://{CONSOLE}", "--data", f"token={token}", f"{CONSOLE}/ui/sign-in")

    page = sign_in((FOLDER / "admin.token").read_text().strip())
    assert page.endswith("200") and "user:admin" in page, page
    assert sign_in("wrong").endswith("401")


def check_without_tls():
    """Each client gets the advice from the replica, and does not run into its own timeout."""
    for call in (["list"], ["tenure.v1.ClusterService/Status"]):
        refusal = attempt("grpcurl", "-plaintext", GRPC, *call)
        assert refusal.returncode != 0 and "this port requires TLS" in refusal.stderr, refusal
    for version in ("--http1.1", "--http2-prior-knowledge"):
        page = run("curl", "--silent", "--noproxy", "*", version, "--write-out", "%{http_code}", f"{JSON}/v1/leases")
        assert page == "this port requires TLS: start the URL with https://\n400", page
    refusal = attempt(TENURE, "--endpoints", GRPC, "--timeout", "1h", "delete", "job", env={})
    assert "requires TLS" in refusal.stderr and "nothing was changed" in refusal.stderr, refusal


if __name__ == "__main__":
    checks = {name[6:]: check for name, check in globals().items() if name.startswith("check_")}
    for name in sys.argv[2:] or checks:
        checks[name]()
