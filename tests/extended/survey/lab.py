"""Builds one project with and without mesh, as the first process of namespaces of its own.

The requester and the worker are two ordinary users, so that the owner of a compiler tells where it ran.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import asdict, dataclass, field
from pathlib import Path

import tomllib
from accounting import Accounting
from projects import COMPILERS, System, Unfit, detect

REQUESTER, WORKER = 61001, 61002
# Mount point of the laboratory. mesh has special rules for sources in /tmp.
PLACE = Path("/srv")
PROJECT = PLACE / str(REQUESTER) / "project"
PATH = f"{PLACE}/bin:{PROJECT.parent}/python/bin:{PLACE}/rust/bin:/usr/bin:/bin"
SHARE_MIN = 0.9
# Below that, the ticks of the accounting are too coarse.
CPU_S_MIN = 0.5
WALL_S_MAX = 3600
# Cargo's cache of the compiler's answers depends on RUSTC_WRAPPER.
IGNORED = {"target/.rustc_info.json"}


@dataclass
class Verdict:
    outcome: str  # "holds", "fails" or "unfit"
    summary: str
    reasons: list[str] = field(default_factory=list)


@dataclass
class Build:
    status: int
    files: dict[str, str]
    here_s: float
    elsewhere_s: float

    def differences(self, other: Build) -> set[str]:
        return {path for path, _ in self.files.items() ^ other.files.items()} - IGNORED


def describe(path: Path) -> str:
    if path.is_symlink():
        return os.readlink(path)
    return f"{path.stat().st_mode:o} {hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else ''}"


def reasons_in(report: Path) -> list[str]:
    """Returns why calls were no thunks."""
    found = json.loads(report.read_text()) if report.exists() else {}
    calls = found.get("local", []) + found.get("watched_calls", [])
    counts = Counter(f"{Path(call['argv'][0]).name}: {call['reason']}" for call in calls)
    return [f"{count} x {reason}" for reason, count in counts.most_common(6)]


class Lab:
    def __init__(self, variables: dict[str, str]) -> None:
        self.variables = variables

    @property
    def system(self) -> System:
        return detect(PLACE / "configured" if (PLACE / "configured").exists() else PROJECT)

    def start(self, user: int, command: str, log: str) -> subprocess.Popen[bytes]:
        home = PLACE / str(user)
        with open(PLACE / "logs" / log, "wb") as output:
            return subprocess.Popen(
                command,
                shell=True,
                cwd=home,
                env={"HOME": str(home), "PATH": PATH, "LANG": "C.UTF-8", "PYTHONPATH": f"{PLACE}/py", **self.variables},
                user=user,
                group=user,
                extra_groups=[],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    def move_in(self) -> None:
        """Gives each user a home that the other one cannot enter."""
        for user in REQUESTER, WORKER:
            (PLACE / str(user)).mkdir(exist_ok=True)
            (PLACE / str(user)).chmod(0o700)
            subprocess.run(["chown", "-hR", f"{user}:{user}", PLACE / str(user)], check=True)

    def configure(self) -> None:
        self.move_in()
        if self.start(REQUESTER, f"cd project; {self.system.configure}", "configure").wait(WALL_S_MAX):
            raise Unfit("it cannot be configured")
        PROJECT.rename(PLACE / "configured")

    def connect(self) -> None:
        join = "mesh join --detach --no-mdns --listen /ip4/127.0.0.1/tcp/0"
        for user, command, log in [
            (REQUESTER, f"mesh init --name requester && {join}", "requester"),
            (REQUESTER, "mesh invite 2> /dev/null", "ticket"),
            (WORKER, f"{join} --name worker $(cat {PLACE}/logs/ticket)", "worker"),
            (REQUESTER, "until mesh peers | grep '^connected.* worker'; do sleep 0.2; done", "peers"),
        ]:
            if self.start(user, command, log).wait(120):
                raise RuntimeError((PLACE / "logs" / log).read_text())

    def build(self, name: str, prefix: str = "") -> Build:
        shutil.rmtree(PROJECT, ignore_errors=True)
        subprocess.run(["cp", "-a", PLACE / "configured", PROJECT], check=True)
        accounting = Accounting(PLACE / f"{name}.accounting")
        process = self.start(REQUESTER, f"cd project; timeout {WALL_S_MAX} {prefix} {self.system.build}", name)
        process.wait()
        ticks = {"requester": accounting.ticks(REQUESTER), "worker": accounting.ticks(WORKER)}
        (PLACE / "logs" / f"{name}.ticks").write_text(json.dumps({who: +it for who, it in ticks.items()}))
        files = {str(path.relative_to(PROJECT)): describe(path) for path in PROJECT.rglob("*")}
        return Build(process.returncode, files, accounting.compilers_s(REQUESTER), accounting.compilers_s(WORKER))

    def judge(self) -> Verdict:
        self.configure()
        plain = self.build("plain")
        if plain.status:
            raise Unfit("its plain build fails")
        if plain.here_s < CPU_S_MIN:
            raise Unfit("it compiles next to nothing")
        self.connect()
        first = self.build("first", f"mesh build --slots 0 --report {PLACE}/logs/first.json --")
        repeated = self.build("repeated", f"mesh build --report {PLACE}/logs/repeated.json --")
        reasons = [f"exit status {it.status}" for it in (first, repeated) if it.status]
        different = plain.differences(first) | plain.differences(repeated)
        unsteady = different & plain.differences(self.build("control")) if different else set()
        # Whatever they contain, these files must exist.
        unsteady &= first.files.keys() & repeated.files.keys()
        reasons += [f"differs: {path}" for path in sorted(different - unsteady)[:6]]
        remote = first.elsewhere_s / (first.here_s + first.elsewhere_s or 1)
        reused = max(0, 1 - (repeated.here_s + repeated.elsewhere_s) / plain.here_s)
        if remote < SHARE_MIN:
            reasons += [f"compilers took {first.here_s:.1f} s at the requester", *reasons_in(PLACE / "logs/first.json")]
        if reused < SHARE_MIN:
            reasons.append(f"repeated, they took {repeated.here_s:.1f} s here, {repeated.elsewhere_s:.1f} s elsewhere")
            reasons += [it for it in reasons_in(PLACE / "logs/repeated.json") if it not in reasons]
        summary = f"{self.system.name}, {plain.here_s:.1f} s, {remote:.0%} remote, {reused:.0%} reused"
        summary += f", files that vary without mesh: {len(unsteady)}" if unsteady else ""
        return Verdict("fails" if reasons else "holds", summary, reasons)


def vendor(place: Path, source: Path) -> str:
    """Fetches the crates that the source needs, and returns the directory of the toolchain."""
    done = subprocess.run(["cargo", "vendor", place / "crates"], cwd=source, capture_output=True, text=True)
    if done.returncode:
        raise Unfit("its crates cannot be fetched")
    (place / ".cargo").mkdir()
    (place / ".cargo/config.toml").write_text(done.stdout.replace(str(place), str(PLACE)))
    subprocess.run(["chmod", "-R", "a+rX", place], check=True)
    return subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip()


def install_requirements(place: Path, source: Path) -> None:
    """Installs what the build of a Python package needs, unless Debian has named that."""
    file = source / "pyproject.toml"
    if file.exists() and not file.with_name("debian").exists():
        wanted = tomllib.loads(file.read_text()).get("build-system", {}).get("requires", ["setuptools"])
        subprocess.run(["/usr/bin/python3", "-m", "venv", place / "venv"], check=True)
        if subprocess.call([place / "venv/bin/pip", "install", "-qq", "--target", place / "py", "--", *wanted]):
            raise Unfit("its requirements cannot be installed")


def install(place: Path, script: str) -> None:
    """Runs a script in the project, at the path that it has in the laboratory, but with the network."""
    enter = f'mount -R "$0" {PLACE}; cd {PROJECT}; PATH={PATH}:$PATH; {script}'
    with open(place / "logs/install", "wb") as log:
        command = ["timeout", "120", "unshare", "--mount", "sh", "-ec", enter, str(place)]
        if subprocess.call(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log):
            raise Unfit("it cannot be installed")


def examine(source: Path, mesh: Path, judge: list[str], script: str | None, logs: Path) -> Verdict:
    """Runs a judge of this directory in new namespaces, whose processes all end with them. `script` installs what tests
    need; without it, the project is only built."""
    with tempfile.TemporaryDirectory(prefix="mesh-survey.") as name:
        place = Path(name)
        place.chmod(0o755)
        for directory in "bin", "logs", "rust", str(REQUESTER):
            (place / directory).mkdir()
        os.chown(place / "logs", REQUESTER, REQUESTER)
        shutil.copy(mesh, place / "bin/mesh")
        copy = place / PROJECT.relative_to(PLACE)
        subprocess.run(["cp", "-a", source, copy], check=True)
        rust = vendor(place, copy) if (copy / "Cargo.toml").exists() else place / "rust"
        if script is not None:
            install(place, script)
        elif detect(source).name == "setuptools":
            install_requirements(place, copy)
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        # The shell stays, and reaps orphans.
        enter = f'ip link set lo up; mount -Br "$1" "$2/rust"; mount -R "$2" {PLACE}; shift 2; "$@"; exit'
        inside = [sys.executable, "-B", str(Path(__file__).with_name(judge[0])), *judge[1:]]
        try:
            printed = subprocess.check_output([*unshare, "bash", "-ec", enter, "-", rust, place, *inside])
        finally:
            shutil.rmtree(logs, ignore_errors=True)
            shutil.copytree(place / "logs", logs)
        return Verdict(**json.loads(printed))


if __name__ == "__main__":
    try:
        verdict = Lab(COMPILERS[sys.argv[1]].variables).judge()
    except Unfit as unfit:
        verdict = Verdict("unfit", str(unfit))
    print(json.dumps(asdict(verdict)))
