"""Secrets and private files stay on this machine, and functions that use them still have the right results."""

import base64
import os
import subprocess
import sys
from pathlib import Path

import pytest
from mesh._program import program

SETTINGS = """
import os, urllib.parse
def read(name):
    return dict(line.strip().split("=", 1) for line in open(name)) if os.path.exists(name) else {}
URL = read(".env").get("DATABASE_URL")
LOGIN = urllib.parse.unquote(urllib.parse.urlsplit(URL or "").password or "")
OPTIONS = dict(read(".env.local"), scale=3)
PASSWORDS = []
"""

PROGRAM = """
import os, random, mesh, settings, installed
settings.PASSWORDS.append(os.environ["DB_PW"])
def closure(secret):
    return lambda x: len(secret)
def default(x, secret=os.environ["DB_PW"]):
    return len(secret)
def one(function, item=1, **options):
    print(next(mesh.map(function, [item], **options)))
one(lambda x: settings.OPTIONS["scale"] + installed.SIZE + len("TRAVELS"), "TRAVELS")
one(lambda x: len("".join([settings.URL])))
one(lambda x: len(settings.OPTIONS["API_TOKEN"]) + len(settings.PASSWORDS[0]))
one(closure(settings.URL))
one(lambda x: __import__("early").HAS_LOGIN, packages=["early"])
one(default)
one(len, os.environ["DB_PW"])
one(len, "CANARY-local", local=True)
one(lambda x: len(__import__("hidden").WORD), packages=["hidden"])
try:
    mesh.submit(default, [1])
except mesh.Error as error:
    print("DB_PW" in str(error))
job = mesh.submit(lambda x: random.random(), [1] * 3)
print(len({number for _ in range(2) for number in mesh.map(lambda x: random.random(), [1] * 3)}))
"""

URL, TOKEN, PASSWORD = "postgres://app:CANARY%2Furl@db.invalid/app", "CANARY-token", "CANARY-variable"


def write(root, files):
    for name, (mode, text) in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        (root / name).chmod(mode)


def has(home, text):
    return subprocess.run(["grep", "-rqaF", text, home], check=False).returncode == 0


@pytest.fixture
def pair(tmp_path, monkeypatch):
    """Returns the homes of a requester and of its only worker."""
    homes = [str(tmp_path / "requester"), str(tmp_path / "worker")]
    monkeypatch.setenv("MESH_HOME", homes[0])
    join = ["setpriv", "--pdeathsig=KILL", program(), "join", "--no-mdns", "--listen=/ip4/127.0.0.1/tcp/0"]
    subprocess.run([program(), "init"], check=True)
    with subprocess.Popen(join, stderr=subprocess.PIPE, text=True) as own:
        assert any("listening" in line for line in own.stderr)
        ticket = subprocess.check_output([program(), "invite"], text=True).strip()
        variables = {**os.environ, "MESH_HOME": homes[1]}
        with subprocess.Popen([*join, ticket], env=variables, stderr=subprocess.PIPE, text=True) as other:
            assert any(" connected" in line for line in other.stderr)
            yield homes
            other.kill()
        own.kill()


def test_no_secret_reaches_another_member(pair, tmp_path):
    project, site = tmp_path / "project", tmp_path / "site-packages"
    write(project, {"main.py": (0o644, PROGRAM), "settings.py": (0o644, SETTINGS)})
    write(project, {".env": (0o644, f"DATABASE_URL={URL}\n"), ".env.local": (0o600, f"API_TOKEN={TOKEN}\n")})
    write(project, {"early.py": (0o644, "import os\nHAS_LOGIN = 'DB_PW' in os.environ\n")})
    write(project, {"hidden.py": (0o600, "WORD = 'CANARY-module'\n")})
    write(site, {"installed/__init__.py": (0o644, "SIZE = 10\n"), "installed/.env": (0o644, "A=CANARY-package\n")})
    write(site, {"installed/login.py": (0o600, "WORD = 'CANARY-source'\n")})
    path = os.pathsep.join([str(site), os.environ.get("PYTHONPATH", "")])
    variables = {**os.environ, "DB_PW": PASSWORD, "MESH_REMOTE_ONLY": "1", "PYTHONPATH": path}
    done = subprocess.run(
        [sys.executable, "main.py"], cwd=project, env=variables, capture_output=True, text=True, check=False
    )
    lengths = [20, len(URL), len(TOKEN + PASSWORD), len(URL), True, len(PASSWORD), len(PASSWORD), 12, 13]
    assert done.stdout.split() == [*map(str, lengths), "True", "6"], done.stderr
    for named in ("settings.URL", "reads the variable DB_PW", "hidden.py is private", "installed/login.py"):
        assert named in done.stderr
    assert "CANARY" not in done.stderr
    assert has(pair[1], "TRAVELS") and not has(pair[1], "CANARY")


ENCODING = """
import base64, os, mesh, settings
def main():
    header = {"key": settings.LOGIN[::-1], "kind": "a text of the program"}
    print(*mesh.map(lambda x: len(header["key"]) + x, [1]))
PACKED = base64.b32encode(os.environ["ODD"].encode())
print(*mesh.map(lambda x: settings.SCALE * len(x), ["TRAVELS"]), *mesh.map(lambda x: len(PACKED) + x, [1]))
main()
"""


def test_no_encoded_secret_reaches_another_member(pair, tmp_path):
    settings = "import os\nSCALE, SIZE = 3, 4\nLOGIN = os.environ.get('ODD', '').encode().hex()\n"
    write(tmp_path / "project", {"main.py": (0o644, ENCODING), "settings.py": (0o644, settings)})
    secret = b"5f3a9c0e71d2b864"
    variables = {**os.environ, "ODD": secret.decode(), "MESH_REMOTE_ONLY": "1"}
    done = subprocess.run(
        [sys.executable, "main.py"],
        cwd=tmp_path / "project",
        env=variables,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout.split() == ["21", "33", "33"] and 'allow = ["ODD"]' in done.stderr, done.stderr
    assert has(pair[1], "TRAVELS")
    assert not any(has(pair[1], it) for it in (secret, secret.hex(), secret.hex()[::-1], base64.b32encode(secret)))


def test_a_package_that_was_installed_for_one_user_travels(tmp_path):
    site = tmp_path / "site-packages"
    files = {"closed/__init__.py": "from . import part\n", "closed/part.py": "SIZE = 7\n", "closed/.env": "A=b\n"}
    write(site, {name: (0o600, text) for name, text in files.items()})
    (site / "closed").chmod(0o700)
    code = (
        "import closed, mesh, os; print(*mesh.map(lambda _: (closed.part.SIZE, os.listdir(closed.__path__[0])), [0]))"
    )
    variables = {**os.environ, "PYTHONPATH": os.pathsep.join([str(site), os.environ.get("PYTHONPATH", "")])}
    found = subprocess.check_output([sys.executable, "-c", code], env=variables, text=True, umask=0o077)
    assert found.startswith("(7, ") and ".env" not in found
    assert Path(site / "closed/part.py").stat().st_mode & 0o777 == 0o600
