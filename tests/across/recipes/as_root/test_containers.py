"""The manual's image and Compose file under podman."""

from uuid import uuid4

import pytest

from tests.across.recipes.as_root import podman
from tests.across.recipes.as_root.debian import PROJECT
from tests.across.recipes.as_root.load import Load
from tests.across.recipes.as_root.podman import COOKIE, IMAGE, PASSWORD, Container, compose
from tests.helpers.waiting import until

pytestmark = [pytest.mark.full_run, pytest.mark.timeout(1800)]

URL = f"postgresql://postgres:{PASSWORD}@db/postgres"
# An id that the image does not know, as under OpenShift, and not even a writable /tmp.
STRICT = (
    "--user 1000770000:0 --passwd=false --read-only --read-only-tmpfs=false --cap-drop ALL"
    " --security-opt no-new-privileges"
)


@pytest.fixture(scope="module")
def image(host):
    podman.set_up(host)


@pytest.fixture
def workers(host, image):
    """The two workers of the Compose file, once they are ready and connected."""
    compose(host, "up --detach")
    both = [Container(host, f"shop_worker_{number}") for number in (1, 2)]
    try:
        form_a_cluster(both)
        yield both
    finally:
        for name in host.run("podman ps --all --format '{{.Names}}'").split():
            print(f"--- {name}\n{Container(host, name).log()}")
        host.run("podman rm --all --force --time 0; podman volume prune --force")


def form_a_cluster(containers):
    for one in containers:
        one.becomes_ready()
    until(lambda: all(len(one.get("nodes").split()) == len(containers) for one in containers))


def start_strictly(host, variables, command=""):
    options = " ".join(f"--env {name}={value}" for name, value in variables.items())
    host.run(
        f"podman run -d --name strict --network shop_default {STRICT} {options} {IMAGE} {command}"
    )
    return Container(host, "strict")


def complaints(container):
    return [line for line in container.log().splitlines() if "WARNING" in line or "ERROR" in line]


def test_the_image_has_no_secret_and_does_not_run_as_root(host, image):
    assert "worker.py" in (files := host.run(f"podman run --rm {IMAGE} ls -A").split())
    assert ".env" not in files
    assert host.run(f"podman run --rm {IMAGE} id") == "uid=1000(app) gid=1000(app) groups=1000(app)"


def test_the_workers_are_confined_and_their_output_is_not_held_back(host, workers):
    assert all(one.ip in compose(host, "exec -T worker otpy ls") for one in workers)
    until(lambda: any("bills" in one.printed() for one in workers))
    status = workers[0].execute("cat /proc/1/status")
    assert "CapBnd:\t0000000000000000" in status
    assert "NoNewPrivs:\t1" in status
    assert [workers[0].get(f"writable/{one}") for one in ("tmp", "app")] == ["True", "False"]


def test_otpy_run_is_the_first_process_with_nothing_to_write_to(host, workers):
    strict = start_strictly(host, {"OTPY_CLUSTER": URL, "OTPY_COOKIE": COOKIE})
    form_a_cluster([*workers, strict])
    assert "otpy\0run\0worker:children" in strict.execute("cat /proc/1/cmdline")
    assert "CapBnd:\t0000000000000000" in strict.execute("cat /proc/1/status")
    assert {strict.get(f"writable/{one}") for one in ("", "tmp", "dev/shm", "app")} == {"False"}
    assert strict.get("square/7") == "49"
    assert strict.get(f"add/shoes/3/{uuid4()}") == "3"

    # The first process inherits an orphan, and has to reap it.
    orphan = strict.execute("sh -c 'sleep 0.1 & echo $!'")
    until(lambda: orphan not in strict.execute("ls /proc").split())
    assert (strict.stop(), complaints(strict)) == (0, [])


def test_otpy_lead_is_the_first_process_with_nothing_to_write_to(host, workers):
    strict = start_strictly(host, {"OTPY_ELECTION": URL}, "otpy lead beat -- ./beat.sh /dev/null")
    until(lambda: "works" in strict.printed())
    assert strict.stop() == 0
    assert strict.printed() == ["works", "ends cleanly"]


def test_no_request_fails_while_the_workers_are_replaced_one_by_one(host, workers):
    release = uuid4().hex
    host.run(f"""sed -i 's/^RELEASE = .*/RELEASE = "{release}"/' {PROJECT}/worker.py""")
    compose(host, "build")
    with Load(host) as load:
        load.goes_to(*(one.address for one in workers))
        # A worker may have warned at its start that it waits for the database.
        earlier = {one: complaints(one) for one in workers}
        for old, other in (workers, reversed(workers)):
            assert old.get("release") != release
            load.goes_to(other.address)
            assert (old.stop(), complaints(old)) == (0, earlier[old])
            host.run(f"podman rm {old.name}")
            compose(host, "up --detach --no-recreate")
            assert old.becomes_ready().get("release") == release
            load.goes_to(*(one.address for one in workers))
        assert load.finish() == []
    assert [complaints(one) for one in workers] == [[], []]


def test_a_killed_worker_comes_back_while_requests_arrive(host, workers):
    with Load(host) as load:
        load.goes_to(*(one.address for one in workers))
        workers[0].kill()
        load.goes_to(workers[1].address)
        until(lambda: workers[0].show("{{.RestartCount}}") == "1")
        form_a_cluster(workers)
        load.goes_to(*(one.address for one in workers))
        load.finish()


def test_the_workers_come_back_after_a_long_outage_of_the_database(host, workers):
    """One worker runs on, and the other has to start during the outage."""
    until(lambda: any("bills" in one.printed() for one in workers))
    leader, follower = sorted(workers, key=lambda one: "bills" not in one.printed())
    assert leader.get(f"add/shoes/3/{uuid4()}") == "3"
    Container(host, "shop_db_1").stop()
    follower.kill()
    # A worker gives up after 30 seconds, and the warning about leftover threads takes 15.
    until(lambda: "worker:children did not start" in follower.log())
    host.run("podman start shop_db_1")
    form_a_cluster(workers)
    assert follower.get(f"add/shoes/1/{uuid4()}") == "4"
    until(lambda: sum(one.printed().count("bills") for one in workers) == 2)
    assert "cannot stop what has begun" not in leader.log()


def test_the_containers_come_back_after_a_reboot(host, workers):
    assert workers[0].get(f"add/shoes/3/{uuid4()}") == "3"
    host.run("systemctl enable --now podman-restart")
    host.reboot()
    until(lambda: host.succeeds("systemctl is-active podman-restart"))
    form_a_cluster(workers)
    assert workers[1].get(f"add/shoes/1/{uuid4()}") == "4"
