"""The part of the Kubernetes API that serves Leases, for machines without a ``kube-apiserver``.

``python fake_kubernetes.py DIRECTORY PORT`` answers as version 1.34 did; ``test_kubernetes.py``
asks both the same questions. In DIRECTORY it keeps ``log``, each write as a line. These files are
read if they exist:

- ``rights.json``: the verbs that each token allows, such as ``{"secret": ["get", "update"]}``;
- ``tls.pem``: a key and a certificate, for HTTPS.
"""

import json
import re
import ssl
import sys
import threading
import uuid
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

LEASES = re.compile(r"/apis/coordination\.k8s\.io/v1/namespaces/([^/]+)/leases(?:/([^/]+))?")
TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d\d:\d\d)")
NAME = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
REASONS = {400: "BadRequest", 401: "Unauthorized", 403: "Forbidden", 404: "NotFound"}
VERBS = {"GET": "get", "POST": "create", "PUT": "update", "DELETE": "delete"}


class Refused(Exception):
    def __init__(self, status, message, reason=None):
        super().__init__(message)
        self.status, self.reason = status, reason or REASONS[status]


class Leases:
    """All Leases and every write, with one version that counts over all of them."""

    def __init__(self, log):
        self.changed = threading.Condition()
        self.events = []
        self.leases = {}
        if log.exists():
            for line in log.read_text().splitlines():
                self._apply(json.loads(line))
        self.log = log.open("a")

    @property
    def version(self):
        return self.events[-1]["version"] if self.events else 100

    def get(self, key):
        if key not in self.leases:
            raise Refused(404, f'leases.coordination.k8s.io "{key[1]}" not found')
        return self.leases[key]

    def create(self, key, given):
        if given["metadata"].get("resourceVersion"):
            raise Refused(500, "resourceVersion should not be set on objects to be created", "")
        with self.changed:
            if key in self.leases:
                text = f'leases.coordination.k8s.io "{key[1]}" already exists'
                raise Refused(409, text, "AlreadyExists")
            return self._write("ADDED", key, given)

    def update(self, key, given):
        """Replace the Lease. A missing one is created, whatever its version, but not with a uid."""
        with self.changed:
            old, meta = self.leases.get(key), given["metadata"]
            if meta.get("uid") and (old is None or old["metadata"]["uid"] != meta["uid"]):
                raise Refused(409, "Precondition failed: UID in precondition", "Conflict")
            if old is None:
                return 201, self._write("ADDED", key, given)
            if not meta.get("resourceVersion"):
                text = "metadata.resourceVersion: Invalid value: 0: must be specified for an update"
                raise Refused(422, text, "Invalid")
            if meta["resourceVersion"] != old["metadata"]["resourceVersion"]:
                raise Refused(409, "the object has been modified", "Conflict")
            if given["spec"] == old["spec"] and _notes(given) == _notes(old):
                return 200, old
            return 200, self._write("MODIFIED", key, given)

    def delete(self, key):
        with self.changed:
            self._write("DELETED", key, self.get(key))

    def after(self, version, seconds):
        """Wait for writes after a version; return them, or nothing after ``seconds``."""
        with self.changed:
            self.changed.wait_for(lambda: self.version > version, seconds)
            return [event for event in self.events if event["version"] > version]

    def _write(self, kind, key, given):
        old = self.leases.get(key)
        system = ("uid", "creationTimestamp")
        meta = {"name": key[1], "namespace": key[0], **_notes(given)}
        if old is None:
            now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            meta.update(uid=str(uuid.uuid4()), creationTimestamp=now)
        else:
            meta.update({name: old["metadata"][name] for name in system})
        version = self.version + 1
        meta["resourceVersion"] = str(version)
        lease = {"kind": "Lease", "apiVersion": "coordination.k8s.io/v1", "metadata": meta}
        event = {"version": version, "type": kind, "object": {**lease, "spec": given["spec"]}}
        self.log.write(json.dumps(event) + "\n")
        self.log.flush()
        self._apply(event)
        self.changed.notify_all()
        return event["object"]

    def _apply(self, event):
        meta = event["object"]["metadata"]
        key = (meta["namespace"], meta["name"])
        self.events.append(event)
        if event["type"] == "DELETED":
            del self.leases[key]
        else:
            self.leases[key] = event["object"]


def _notes(lease):
    meta = lease["metadata"]
    return {name: meta[name] for name in ("labels", "annotations") if meta.get(name)}


def checked(given, name):
    """Return the Lease that a client sent, without the parts of its spec that are null."""
    spec = {part: value for part, value in (given.get("spec") or {}).items() if value is not None}
    for part in ("acquireTime", "renewTime"):
        if part in spec and not TIME.fullmatch(spec[part]):
            raise Refused(400, f"Lease cannot be handled: parsing time {spec[part]}")
    for part in ("leaseDurationSeconds", "leaseTransitions"):
        if type(spec.get(part, 1)) is not int:
            raise Refused(400, f"Lease cannot be handled: {part} of type int32")
    if name is not None and given["metadata"]["name"] != name:
        raise Refused(400, "the name of the object does not match the name on the URL")
    if not NAME.fullmatch(given["metadata"]["name"]):
        raise Refused(422, "metadata.name: a lowercase RFC 1123 subdomain", "Invalid")
    if spec.get("leaseDurationSeconds", 1) <= 0:
        raise Refused(422, "spec.leaseDurationSeconds: must be greater than 0", "Invalid")
    if spec.get("leaseTransitions", 0) < 0:
        raise Refused(422, "spec.leaseTransitions: must be greater than or equal to 0", "Invalid")
    return {"metadata": given["metadata"], "spec": spec}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    leases: Leases
    rights: Path

    def answer(self):
        length = int(self.headers.get("Content-Length") or 0)
        body = json.loads(self.rfile.read(length)) if length else None
        url = urlsplit(self.path)
        asked = {name: values[0] for name, values in parse_qs(url.query).items()}
        try:
            found = LEASES.fullmatch(url.path)
            if found is None:
                raise Refused(404, "the server could not find the requested resource")
            space, name = found.groups()
            self.check_rights("watch" if "watch" in asked else VERBS[self.command], space)
            if "watch" in asked:
                self.watch(space, asked)
                return
            status, answer = self.carry_out(space, name, body)
        except Refused as refused:
            status = refused.status
            answer = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure"}
            answer.update(message=str(refused), reason=refused.reason, code=status)
        text = json.dumps(answer).encode() + b"\n"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_PUT = do_DELETE = answer

    def carry_out(self, space, name, body):
        if self.command == "GET":
            return 200, self.leases.get((space, name))
        if self.command == "POST":
            given = checked(body, None)
            return 201, self.leases.create((space, given["metadata"]["name"]), given)
        if self.command == "PUT":
            return self.leases.update((space, name), checked(body, name))
        self.leases.delete((space, name))
        return 200, {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}

    def check_rights(self, verb, space):
        if not self.rights.exists():
            return
        given = (self.headers.get("Authorization") or "").removeprefix("Bearer ")
        rights = json.loads(self.rights.read_text())
        if given not in rights:
            raise Refused(401, "Unauthorized")
        if verb not in rights[given]:
            text = f'cannot {verb} resource "leases" in API group "coordination.k8s.io"'
            raise Refused(403, f'leases.coordination.k8s.io is forbidden: {text} in "{space}"')

    def watch(self, space, asked):
        """Send the writes after a version; without one, the present Lease as if it were new."""
        key = (space, asked["fieldSelector"].removeprefix("metadata.name="))
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        leases = self.leases
        with leases.changed:
            sent = int(asked.get("resourceVersion") or 0)
            if not sent:
                sent = leases.version
                if key in leases.leases:
                    self.send_event({"type": "ADDED", "object": leases.leases[key]})
        while new := leases.after(sent, float(asked["timeoutSeconds"])):
            for event in new:
                meta = event["object"]["metadata"]
                if (meta["namespace"], meta["name"]) == key:
                    self.send_event({"type": event["type"], "object": event["object"]})
            sent = new[-1]["version"]
        self.wfile.write(b"0\r\n\r\n")

    def send_event(self, event):
        text = json.dumps(event).encode() + b"\n"
        self.wfile.write(b"%x\r\n%s\r\n" % (len(text), text))

    def log_message(self, *_args):
        pass


class Quiet(ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 100

    def handle_error(self, *_args):
        pass  # a client hung up


def main():
    directory, port = Path(sys.argv[1]), int(sys.argv[2])
    Handler.leases = Leases(directory / "log")
    Handler.rights = directory / "rights.json"
    server = Quiet(("127.0.0.1", port), Handler)
    if (directory / "tls.pem").exists():
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory / "tls.pem")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
