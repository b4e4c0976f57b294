"""Certificates of authorities that exist for one test, and the settings of Erlang for them."""

import re
import subprocess
from copy import copy

from otpy.beam import Tls
from tests.helpers import needs

# An RSA key takes a hundred times as long to make.
NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]


def openssl(*command):
    subprocess.run([needs.program("openssl"), *map(str, command)], check=True, capture_output=True)


class Authority:
    """An authority that signs certificates, with its files in a directory."""

    def __init__(self, directory):
        self.directory = directory
        self.ca = self.cert = directory / "ca.pem"
        self.key = directory / "ca.key"
        self.between = ""  # the certificates between those that it signs and ``ca``
        new = ["-x509", *NEW_KEY, "-subj", "/CN=authority"]
        openssl("req", *new, "-keyout", self.key, "-out", self.ca)

    def signed(self, name, days, *extensions):
        """Return the files of a new certificate and its key."""
        cert, key, asked = (self.directory / f"{name}.{end}" for end in ("pem", "key", "csr"))
        new = [*NEW_KEY, "-subj", f"/CN={name}", "-keyout", key]
        options = [part for text in extensions for part in ("-addext", text)]
        openssl("req", *new, "-out", asked, *options)
        signer = ["-CA", self.cert, "-CAkey", self.key, "-days", days]
        openssl("x509", "-req", "-in", asked, "-out", cert, *signer, "-copy_extensions", "copy")
        cert.write_text(cert.read_text() + self.between)
        return cert, key

    def certificate(self, name, host="IP:127.0.0.1,DNS:127.0.0.1", days=2):
        """Return the files for a node on this machine, or on another ``host``."""
        cert, key = self.signed(name, days, f"subjectAltName={host}", "basicConstraints=CA:FALSE")
        return Tls(ca=str(self.ca), cert=str(cert), key=str(key))

    def below(self, name):
        """Return an authority whose own certificate this one has signed."""
        found = copy(self)
        found.cert, found.key = self.signed(name, 2, "basicConstraints=critical,CA:TRUE")
        found.between = found.cert.read_text()
        return found


def erlang_options(tls, directory, more=""):
    """Return the arguments with which a BEAM node uses these files, and the manual's options."""
    (options,) = re.findall(r"```erlang\n(.*?)```", Tls.__doc__, re.DOTALL)
    for name, file in (("ca.pem", tls.ca), ("node.pem", tls.cert), ("node.key", tls.key)):
        options = options.replace(name, file)
    path = directory / "tls.conf"
    path.write_text(options.replace("{verify, verify_peer}", "{verify, verify_peer}" + more))
    return ["-proto_dist", "inet_tls", "-ssl_dist_optfile", str(path)]
