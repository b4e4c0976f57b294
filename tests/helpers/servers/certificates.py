"""Certificates for servers on loopback."""

import shutil
import subprocess

from tests.helpers import needs

# An RSA key would take a good part of a second.
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


def openssl(*arguments):
    """Run openssl, and return its output."""
    if shutil.which("openssl") is None:
        needs.lack("there is no openssl on the PATH")
    return subprocess.run(["openssl", *arguments], check=True, capture_output=True).stdout


def certificate(directory):
    """Return a file with a key and a certificate for 127.0.0.1 that is its own authority."""
    subject = ("-subj", "/CN=127.0.0.1", "-addext", "subjectAltName=IP:127.0.0.1")
    path = directory / "both.pem"
    path.write_bytes(openssl("req", "-x509", *NEW_KEY, *subject, "-keyout", "-", "-out", "-"))
    return path
