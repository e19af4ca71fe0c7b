"""The programs that spread a build over the hosts of a network: mesh, distcc and icecream."""

from __future__ import annotations

import abc
import shutil
from pathlib import Path

from harness.emulation import c_source
from harness.nodes import Member, Nodes
from network import SUBNET, Host, Network
from shapes import put


class Tool(abc.ABC):
    """The daemons of one tool. Creating it starts them."""

    # Value of the variable CC.
    compiler = "gcc"

    def __init__(self, network: Network) -> None:
        self.network, self.lab = network, network.lab
        self.directory = self.lab.directory / type(self).__name__.lower()
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        # Variables of builds, and the process that serves them on the requester.
        self.variables: dict[str, str] = {}
        self.daemon: int | None = None

    @abc.abstractmethod
    def wait_until_ready(self) -> None:
        """Waits until all workers accept work."""

    @abc.abstractmethod
    def send_compiler(self) -> None:
        """Provides all workers with the compiler."""

    def compile(self, sources: list[str], recipe: str) -> None:
        """Runs a recipe for sources with these stems, all at once."""
        tree = self.directory / "first"
        (tree / ".git").mkdir(parents=True)
        for stem in sources:
            put(tree / f"{stem}.c", c_source(1))
        put(tree / "Makefile", f"all: {' '.join(f'{stem}.o' for stem in sources)}", "%.o: %.c", f"\t{recipe}")
        self.lab.run([*self.network.requester.enter, *self.command(["make", "-j"])], self.variables, tree)

    def command(self, build: list[str]) -> list[str]:
        """Returns a build command as the user of this tool types it."""
        return build

    def hiding(self, host: Host, path: str, replacement: Path) -> list[str]:
        """Returns words that run a command on a host, where it finds another file at `path`."""
        script = 'mount --bind "$0" "$1" && shift && exec "$@"'
        return [*host.enter, "unshare", "--mount", "sh", "-c", script, str(replacement), path]


class Mesh(Tool):
    """A node on each host. With `is_cold`, the workers lack GCC's compiler proper, and have to fetch it."""

    def __init__(self, network: Network, program: Path, is_cold: bool) -> None:
        super().__init__(network)
        self.program = program
        put(self.directory / "requester/config.toml", "[build]", f"slots = {network.requester.slots}")
        put(self.directory / "empty")
        compiler = self.lab.run(["gcc", "-print-prog-name=cc1"])

        def member(host: Host, lacks_compiler: bool = False) -> Member:
            enter = self.hiding(host, compiler, self.directory / "empty") if lacks_compiler else host.enter
            return Member(host.name, host.slots, enter, f"/ip4/{host.address}/tcp/6374")

        workers = [member(host, is_cold) for host in network.workers]
        self.nodes = Nodes(self.lab, program, self.directory, member(network.requester), workers)
        self.variables = self.nodes.variables
        self.daemon = self.nodes.requester_pid

    def wait_until_ready(self) -> None:
        self.nodes.wait_until_connected()

    def send_compiler(self) -> None:
        self.compile([f"unit{number}" for number in range(self.network.slots)], "gcc -c $<")

    def command(self, build: list[str]) -> list[str]:
        return [str(self.program), *([] if build[0] == "make" else ["build", "--"]), *build]


class Distcc(Tool):
    """Daemons on each worker. The requester preprocesses, and compresses on a slow line."""

    compiler = "distcc gcc"
    programs = ("distcc", "distccd")

    # A daemon adds only one slot a second at its start.
    DAEMON_SLOTS = 4

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self.daemons: list[int] = []
        hosts = []
        for host in network.workers:
            for first in range(0, host.slots, self.DAEMON_SLOTS):
                slots, port = min(self.DAEMON_SLOTS, host.slots - first), 3632 + first
                name = f"distcc-{host.name}-{port}"
                options = f"--listen {host.address} --port {port} --allow {SUBNET}.1 --jobs {slots} --nice 0"
                always = "distccd --daemon --no-detach --enable-tcp-insecure --log-stderr --log-level info"
                self.daemons.append(self.lab.serve(name, [*host.enter, *always.split(), *options.split()]))
                hosts.append(f"{host.address}:{port}/{slots}{',lzo' if network.line.up_mbit else ''}")
        # Its defaults would let only 8 preprocessors run, and let a call that finds no free slot sleep for a second.
        limits = f"--localslots_cpp={network.slots} localhost/{network.requester.slots}"
        self.variables = {
            "DISTCC_HOSTS": " ".join([limits, *hosts]),
            "DISTCC_DIR": str(self.directory),
            "DISTCC_FALLBACK": "0",
            "DISTCC_PAUSE_TIME_MSEC": "50",
        }

    def wait_until_ready(self) -> None:
        def slots() -> int:
            children = (Path(f"/proc/{pid}/task/{pid}/children") for pid in self.daemons)
            return sum(len(path.read_text().split()) for path in children)

        self.lab.wait_until("the slots of distcc", lambda: slots() >= self.network.slots - self.network.requester.slots)

    def send_compiler(self) -> None:
        """Does nothing, because distcc needs the compiler to be installed on each worker."""


class Icecream(Tool):
    """A daemon on each host, and the scheduler on the first worker."""

    compiler = "icecc gcc"
    programs = ("icecc", "icecc-create-env")

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        shutil.chown(self.directory, "icecc")
        scheduler = network.workers[0]
        self.lab.serve("icecream", [*scheduler.enter, "icecc-scheduler", "-n", "speedup", "-vvv"])
        self.lab.wait_for("icecream", "scheduler ready")
        # The scheduler avoids busy hosts, and all hosts would report the load of this machine.
        put(self.directory / "stat", "cpu  1 0 1 1000000 0 0 0 0 0 0")
        for host in network.hosts:
            options = f"-n speedup -s {scheduler.address} -N {host.name} -m {host.slots} --nice 0".split()
            words = [*self.hiding(host, "/proc/stat", self.directory / "stat"), "iceccd", *options]
            variables = {"ICECC_TEST_SOCKET": str(self.directory / f"{host.name}.socket")}
            pid = self.lab.serve(f"icecream-{host.name}", [*words, "-b", self.directory / host.name], variables)
            if host is network.requester:
                self.daemon, self.variables = pid, variables
        self.variables["ICECC_VERSION"] = str(self.packed_compiler())

    def packed_compiler(self) -> Path:
        """Returns the archive that the requester sends to each worker."""
        place = self.lab.directory / "icecream-compiler"
        if not place.exists():
            place.mkdir()
            self.lab.run(["icecc-create-env", shutil.which("gcc") or "gcc", "--compression", "zstd"], cwd=place)
        return next(place.iterdir())

    def wait_until_ready(self) -> None:
        for host in self.network.hosts:
            self.lab.wait_for("icecream", f"login {host.name} ")

    def send_compiler(self) -> None:
        # By itself, the scheduler would use only some of the workers at first.
        self.compile([host.name for host in self.network.workers], "ICECC_PREFERRED_HOST=$* icecc gcc -c $<")


class Ccache(Tool):
    """A cache on the requester, which needs no workers."""

    compiler = "ccache gcc"

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self.variables = {"CCACHE_DIR": str(self.directory)}

    def wait_until_ready(self) -> None:
        """Does nothing, because there is no daemon."""

    def send_compiler(self) -> None:
        """Does nothing, because all compiles run on the requester."""
