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
import time
from collections import Counter
from dataclasses import asdict, dataclass, field
from pathlib import Path

import tomllib
from accounting import TICKS_PER_S, Accounting
from projects import COMPILERS, Unfit, detect

REQUESTER, WORKER = 61001, 61002
# Mount point of the laboratory. mesh has special rules for sources in /tmp.
PLACE = Path("/srv")
PROJECT = PLACE / str(REQUESTER) / "project"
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
    def __init__(self, compiler: str) -> None:
        self.system = detect(PLACE / "source")
        self.variables = COMPILERS[compiler].variables

    def start(self, user: int, command: str, log: str) -> subprocess.Popen[bytes]:
        home = PLACE / str(user)
        path = f"{PLACE}/bin:{PLACE}/rust/bin:/usr/bin:/bin"
        with open(PLACE / "logs" / log, "wb") as output:
            return subprocess.Popen(
                command,
                shell=True,
                cwd=home,
                env={"HOME": str(home), "PATH": path, "LANG": "C.UTF-8", "PYTHONPATH": f"{PLACE}/py", **self.variables},
                user=user,
                group=user,
                extra_groups=[],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    def configure(self) -> None:
        for user in REQUESTER, WORKER:
            (PLACE / str(user)).mkdir(mode=0o700)
            os.chown(PLACE / str(user), user, user)
        (PLACE / "source").rename(PROJECT)
        subprocess.run(["chown", "-hR", f"{REQUESTER}:{REQUESTER}", PROJECT], check=True)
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

    def build(self, name: str, prefix: str = "", cpu_s_max: float = float("inf")) -> Build:
        shutil.rmtree(PROJECT, ignore_errors=True)
        subprocess.run(["cp", "-a", PLACE / "configured", PROJECT], check=True)
        accounting = Accounting(PLACE / f"{name}.accounting")
        process = self.start(REQUESTER, f"cd project; timeout {WALL_S_MAX} {prefix} {self.system.build}", name)
        while process.poll() is None:
            if sum(accounting.ticks(REQUESTER).values()) > cpu_s_max * TICKS_PER_S:
                raise Unfit(f"it needs more than {cpu_s_max:.0f} s")
            time.sleep(0.5)
        ticks = {"requester": accounting.ticks(REQUESTER), "worker": accounting.ticks(WORKER)}
        (PLACE / "logs" / f"{name}.ticks").write_text(json.dumps({who: +it for who, it in ticks.items()}))
        files = {str(path.relative_to(PROJECT)): describe(path) for path in PROJECT.rglob("*")}
        return Build(process.returncode, files, accounting.compilers_s(REQUESTER), accounting.compilers_s(WORKER))

    def judge(self, cpu_s_max: float) -> Verdict:
        self.configure()
        plain = self.build("plain", cpu_s_max=cpu_s_max)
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


def vendor(place: Path) -> str:
    """Fetches the crates that the source needs, and returns the directory of the toolchain."""
    done = subprocess.run(["cargo", "vendor", place / "crates"], cwd=place / "source", capture_output=True, text=True)
    if done.returncode:
        raise Unfit("its crates cannot be fetched")
    (place / ".cargo").mkdir()
    (place / ".cargo/config.toml").write_text(done.stdout.replace(str(place), str(PLACE)))
    subprocess.run(["chmod", "-R", "a+rX", place], check=True)
    return subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip()


def install_requirements(place: Path) -> None:
    """Installs what the build of a Python package needs, unless Debian has named that."""
    file = place / "source/pyproject.toml"
    if file.exists() and not file.with_name("debian").exists():
        wanted = tomllib.loads(file.read_text()).get("build-system", {}).get("requires", ["setuptools"])
        subprocess.run(["/usr/bin/python3", "-m", "venv", place / "venv"], check=True)
        if subprocess.call([place / "venv/bin/pip", "install", "-qq", "--target", place / "py", "--", *wanted]):
            raise Unfit("its requirements cannot be installed")


def examine(source: Path, mesh: Path, compiler: str, cpu_s_max: float, logs: Path) -> Verdict:
    """Judges a project in new namespaces, whose processes all end with them."""
    with tempfile.TemporaryDirectory(prefix="mesh-survey.") as name:
        place = Path(name)
        place.chmod(0o755)
        for directory in "bin", "logs", "rust":
            (place / directory).mkdir()
        os.chown(place / "logs", REQUESTER, REQUESTER)
        shutil.copy(mesh, place / "bin/mesh")
        subprocess.run(["cp", "-a", source, place / "source"], check=True)
        rust = vendor(place) if detect(source).name == "cargo" else place / "rust"
        if detect(source).name == "setuptools":
            install_requirements(place)
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        # The shell stays, and reaps orphans.
        enter = f'ip link set lo up; mount -Br "$1" "$2/rust"; mount -R "$2" {PLACE}; shift 2; "$@"; exit'
        inside = [sys.executable, "-B", __file__, compiler, str(cpu_s_max)]
        try:
            printed = subprocess.check_output([*unshare, "bash", "-ec", enter, "-", rust, place, *inside])
        finally:
            shutil.rmtree(logs, ignore_errors=True)
            shutil.copytree(place / "logs", logs)
        return Verdict(**json.loads(printed))


if __name__ == "__main__":
    try:
        verdict = Lab(sys.argv[1]).judge(float(sys.argv[2]))
    except Unfit as unfit:
        verdict = Verdict("unfit", str(unfit))
    print(json.dumps(asdict(verdict)))
