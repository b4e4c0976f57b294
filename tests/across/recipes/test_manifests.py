"""A real API server admits the manual's manifests. There is no kubelet, so no pod runs."""

import copy
from contextlib import closing

import pytest
import yaml

from tests.across.recipes.manual import RIGHTS, manifests
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.servers.kubernetes import ADMIN, RealServer
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until
from tests.tools.running import RUN

SPACE = "shop"
TRIAL = "?fieldValidation=Strict&dryRun=All"
CREATED = 201
JOB = """
from pathlib import Path
from otpy import KubernetesLease, Leader

# No test outlasts this ttl, so a follower learns of a release only if it may watch the lease.
lease = KubernetesLease(
    "job", server={url!r}, ca={ca!r}, namespace={space!r}, token=Path("token"), ttl=3600
)


class Job(Leader, election=lease):
    def elected(self, state, lease):
        print("at work", flush=True)


children = [Job]
"""


@pytest.fixture
def api(tmp_path):
    """An API server with a namespace that enforces the Pod Security Standard "restricted"."""
    with closing(RealServer(tmp_path)) as server:
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        space = {"metadata": {"name": SPACE, "labels": labels}}
        assert post(server, "/api/v1/namespaces", space).status == CREATED
        yield server


def post(api, path, body):
    return api.http.ask("POST", path, 30, body, {"Authorization": f"Bearer {ADMIN}"})


def create(api, manifest, query=""):
    version = manifest["apiVersion"]
    group = f"/apis/{version}" if "/" in version else f"/api/{version}"
    return post(api, f"{group}/namespaces/{SPACE}/{manifest['kind'].lower()}s{query}", manifest)


def pod_of(manifest):
    """Return the pod that the controller of a Deployment or a StatefulSet would create."""
    spec = copy.deepcopy(manifest["spec"]["template"]["spec"])
    for claim in manifest["spec"].get("volumeClaimTemplates", ()):
        name = claim["metadata"]["name"]
        volume = {"name": name, "persistentVolumeClaim": {"claimName": name}}
        spec.setdefault("volumes", []).append(volume)
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec}


def test_the_manifests_are_valid_and_their_pods_pass_restricted(api):
    pods = [pod_of(one) for one in manifests() if "template" in one.get("spec", {})]
    assert len(pods) == 4
    for manifest in [*manifests(), *pods]:
        answer = create(api, manifest, TRIAL)
        assert answer.status == CREATED, answer.json["message"]

    # The server does check both.
    container = pods[0]["spec"]["containers"][0]
    container["securityContexts"] = container.pop("securityContext")
    assert "unknown field" in create(api, pods[0], TRIAL).json["message"]
    del container["securityContexts"]
    assert "violates PodSecurity" in create(api, pods[0], TRIAL).json["message"]


def test_the_role_is_enough_for_an_election_and_a_takeover(api, tmp_path):
    for manifest in yaml.safe_load_all(RIGHTS):
        assert create(api, manifest).status == CREATED
    granted = post(api, f"/api/v1/namespaces/{SPACE}/serviceaccounts/app/token", {"spec": {}})
    token = granted.json["status"]["token"]
    until(lambda: api.ask("GET", "/job", token=token, space=SPACE)[0] == 404)  # the role is known
    (tmp_path / "token").write_text(token)
    (tmp_path / "job.py").write_text(JOB.format(url=api.url, ca=api.ca, space=SPACE))

    def pod():
        command = [PYTHON, "-m", "otpy", "run", "job:children"]
        env = own_home(tmp_path, OTPY_CLUSTER="none")
        return Terminal(command, preload=RUN, cwd=tmp_path, env=env)

    with pod() as first:
        first.prints("at work")
        with pod() as second:
            second.prints("follows in 'job'")
            first.process.terminate()
            second.prints("at work")
            assert "WARNING" not in first.ends() + second.text
