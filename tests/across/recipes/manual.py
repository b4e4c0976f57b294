"""The recipes, read from the manual, so that the tests run them word for word."""

import re

import yaml

from tests.helpers.paths import DOCS, ROOT

RECIPES = "where-it-runs.md"
WITHOUT_A_DATABASE = "without-a-database.md"


def blocks(heading, language, page=RECIPES):
    """Return the code blocks of one language between a heading and the next heading."""
    found, current = [], None
    for part in re.finditer(r"(?ms)^```(\w*)[^\n]*\n(.*?)^```|^#+ ([^\n]*)", text_of(page)):
        if part[3] is not None:
            current = part[3]
        elif (current, part[1]) == (heading, language):
            found.append(part[2])
    return found


def text_of(page):
    return (DOCS / page).read_text()


(BUILD_WHEEL,) = blocks("The image", "sh")
(DOCKERFILE,) = blocks("The image", "dockerfile")
(DOCKERIGNORE,) = blocks("The image", "text")
(COMPOSE,) = blocks("Docker Compose", "yaml")
(UNIT,) = blocks("VMs with systemd", "ini")
INSTALL, START_UNIT = blocks("VMs with systemd", "sh")
FOR_UVICORN, FOR_LEAD = blocks("Web servers and other programs", "ini")
(RIGHTS,) = blocks("Rights for an election", "yaml")


def manifests():
    """Return all manifests for Kubernetes. A fragment is completed as its text says."""
    (pod,) = blocks("Kubernetes", "yaml")
    for_dns, service = blocks("Kubernetes", "yaml", WITHOUT_A_DATABASE)
    (stateful_set,) = blocks("Raft in a StatefulSet", "yaml", WITHOUT_A_DATABASE)
    example = (ROOT / "examples" / "headless_service" / "kubernetes.yaml").read_text()
    with_dns = yaml.safe_load(pod)
    with_dns["spec"]["containers"][0].update(yaml.safe_load(for_dns))
    return [
        deployment_of(yaml.safe_load(pod)),
        deployment_of(with_dns),
        *(one for text in (service, stateful_set, example) for one in yaml.safe_load_all(text)),
        *yaml.safe_load_all(RIGHTS),
    ]


def deployment_of(template):
    labels = {"app": "app"}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "app"},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, **template},
        },
    }
