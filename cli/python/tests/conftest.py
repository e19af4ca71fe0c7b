"""Gives the tests a home of mesh of their own, and other members."""

import contextlib
import os
import shutil
import subprocess
import threading

import pytest

from mesh._engine import engine
from mesh._program import program


@pytest.fixture(scope="session", autouse=True)
def home(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESH_HOME", str(tmp_path_factory.mktemp("home")))
        yield


class Members:
    """A requester and four other members on loopback."""

    def __init__(self, place):
        self.homes = [os.environ["MESH_HOME"], *(str(place / f"n{number}") for number in range(1, 5))]
        self.nodes = {}
        #: Holds a token while the next worker that starts a thunk is to be killed.
        self.doom = threading.Semaphore(0)
        self.ran = set()
        self.call(0, "init")
        self.start(0)
        for number in range(1, 5):
            self.start(number, self.call(0, "invite"))

    def call(self, number, *words):
        environment = {**os.environ, "MESH_HOME": self.homes[number]}
        return subprocess.check_output([program(), *words], env=environment, text=True).strip()

    def start(self, number, *words):
        command = ["setpriv", "--pdeathsig=KILL", program(), "join", *words, "--slots=1", "--no-mdns"]
        environment = {**os.environ, "MESH_HOME": self.homes[number]}
        listen = "--listen=/ip4/127.0.0.1/tcp/0"
        node = self.nodes[number] = subprocess.Popen([*command, listen], env=environment, stderr=subprocess.PIPE, text=True)
        assert any((" connected" if number else "listening") in line for line in node.stderr)
        threading.Thread(target=self._watch, args=(number, node), daemon=True).start()

    def _watch(self, number, node):
        for line in node.stderr:
            if "running for" in line:
                node.kill() if self.doom.acquire(blocking=False) else self.ran.add(number)

    @contextlib.contextmanager
    def doing_all_work(self):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("MESH_REMOTE_ONLY", "1")
            # The next process of mesh gets the variable.
            engine()._kill()
            yield

    @contextlib.contextmanager
    def losing_a_worker(self):
        """Sends all work to the other members, and kills the first that starts some."""
        self.ran.clear()
        self.doom.release()
        with self.doing_all_work():
            yield
        [lost] = [number for number, node in self.nodes.items() if node.poll() is not None]
        assert self.ran - {lost}
        self.start(lost)


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESH_HOME", str(tmp_path_factory.mktemp("n0")))
        members = Members(tmp_path_factory.mktemp("members"))
    yield members
    for node in members.nodes.values():
        node.kill()
        node.wait()
    for home in members.homes:
        shutil.rmtree(home, ignore_errors=True)


@pytest.fixture(params=["alone", "on five members"])
def anywhere(request, monkeypatch):
    """Runs a test without a node, and on a mesh that loses a worker."""
    if request.param == "alone":
        yield
        return
    members = request.getfixturevalue("members")
    monkeypatch.setenv("MESH_HOME", members.homes[0])
    with members.losing_a_worker():
        yield
