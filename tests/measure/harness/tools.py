"""The programs that spread a build over the hosts of a network: mesh, distcc and icecream."""

from __future__ import annotations

import abc
import shutil
import threading
import time
from pathlib import Path

from harness.emulation import c_source
from harness.lab import Words, put
from harness.network import SUBNET, Host, Network
from harness.nodes import Member, Nodes


def priority(is_shared: bool) -> list[str]:
    """Returns the options for the nice level of a peer's daemon."""
    return [] if is_shared else ["--nice", "0"]


def copy_load(core: int, path: Path) -> None:
    """Keeps the times of one core in a file, as the total of a /proc/stat, until this program ends."""
    with path.open("r+b", buffering=0) as file:
        while True:
            ticks = Path("/proc/stat").read_text().partition(f"\ncpu{core} ")[2].partition("\n")[0]
            # The daemon keeps the file open, so it cannot be replaced. The times only grow longer.
            file.seek(0)
            file.write(f"cpu  {ticks}\n".encode())
            time.sleep(0.25)


class Tool(abc.ABC):
    """The daemons of one tool. Creating it starts them."""

    # Value of the variable CC.
    compiler = "gcc"

    def __init__(self, network: Network) -> None:
        self.network, self.lab = network, network.lab
        self.directory = self.lab.directory / type(self).__name__.lower()
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        # Variables of builds, by the name of their requester.
        self.variables_of: dict[str, dict[str, str]] = {}
        # The process that serves the builds of the first requester.
        self.daemon: int | None = None

    @property
    def variables(self) -> dict[str, str]:
        """Variables of builds on the first requester."""
        return self.variables_of[self.network.requester.name]

    @abc.abstractmethod
    def wait_until_ready(self) -> None:
        """Waits until all workers accept work."""

    @abc.abstractmethod
    def send_compiler(self) -> None:
        """Provides all workers with the compiler."""

    def is_at_rest(self) -> bool:
        """Returns true if the daemons have nothing left to do for earlier builds."""
        return True

    def come_to_rest(self) -> None:
        """Waits for that, so that the next tool has the cores and the lines for itself."""
        self.lab.wait_until("the daemons to rest", self.is_at_rest)

    def compile(self, requester: Host, sources: list[str], recipe: str) -> None:
        """Runs a recipe for sources with these stems, all at once."""
        tree = self.directory / f"first-{requester.name}"
        (tree / ".git").mkdir(parents=True)
        for stem in sources:
            put(tree / f"{stem}.c", c_source(1))
        put(tree / "Makefile", f"all: {' '.join(f'{stem}.o' for stem in sources)}", "%.o: %.c", f"\t{recipe}")
        self.lab.run([*requester.enter, *self.command(["make", "-j"])], self.variables_of[requester.name], tree)
        self.come_to_rest()

    def command(self, build: list[str]) -> list[str]:
        """Returns a build command as the user of this tool types it."""
        return build

    def hiding(self, host: Host, path: str, replacement: Path) -> list[str]:
        """Returns words that run a command on a host, where it finds another file at `path`."""
        script = 'mount --bind "$0" "$1" && shift && exec "$@"'
        return [*host.enter, "unshare", "--mount", "sh", "-c", script, str(replacement), path]


class Mesh(Tool):
    """A node on each host, with `options`. With `is_cold`, the workers lack GCC's compiler proper, and fetch it."""

    def __init__(self, network: Network, program: Path, is_cold: bool, options: Words = ()) -> None:
        super().__init__(network)
        self.program = program
        for host in network.requesters:
            put(self.directory / host.name / "config.toml", "[build]", f"slots = {host.slots}")
        put(self.directory / "empty")
        compiler = self.lab.run(["gcc", "-print-prog-name=cc1"])

        def member(host: Host, lacks_compiler: bool = False) -> Member:
            enter = self.hiding(host, compiler, self.directory / "empty") if lacks_compiler else host.enter
            return Member(host.name, host.slots, enter, f"/ip4/{host.address}/tcp/6374", options)

        first, *others = map(member, network.requesters)
        workers = [member(host, is_cold) for host in network.workers]
        self.nodes = Nodes(self.lab, program, self.directory, first, [*others, *workers])
        self.variables_of = {it.name: self.nodes.home(it) for it in (first, *others)}
        self.daemon = self.nodes.requester_pid

    def wait_until_ready(self) -> None:
        self.nodes.wait_until_connected()

    def is_at_rest(self) -> bool:
        return not any(map(self.nodes.copies_waiting, self.variables_of.values()))

    def send_compiler(self) -> None:
        for host in self.network.requesters:
            self.compile(host, [f"unit{number}" for number in range(self.network.slots)], "gcc -c $<")

    def command(self, build: list[str]) -> list[str]:
        return [str(self.program), *([] if build[0] == "make" else ["build", "--"]), *build]


class Distcc(Tool):
    """Daemons on each worker. The requester preprocesses, and compresses on a slow line.

    With `is_shared`, the hosts have owners and faults: the daemons keep their nice level, and a failed compile runs
    again on its requester, both as by default.
    """

    compiler = "distcc gcc"
    programs = ("distcc", "distccd")

    # A daemon adds only one slot a second at its start.
    DAEMON_SLOTS = 4

    def __init__(self, network: Network, is_shared: bool = False) -> None:
        super().__init__(network)
        self.daemons: list[int] = []
        ports = []
        # A call takes the first free host, so that the order of the workers is that of preference.
        for host in sorted(network.lenders, key=lambda it: it in network.requesters):
            for first in range(0, host.slots, self.DAEMON_SLOTS):
                slots, port = min(self.DAEMON_SLOTS, host.slots - first), 3632 + first
                name = f"distcc-{host.name}-{port}"
                options = f"--listen {host.address} --port {port} --allow {SUBNET}.0/24 --jobs {slots}"
                always = "distccd --daemon --no-detach --enable-tcp-insecure --log-stderr --log-level info"
                words = [*host.enter, *always.split(), *options.split(), *priority(is_shared)]
                self.daemons.append(self.lab.serve(name, words))
                ports.append((host, f"{host.address}:{port}/{slots}"))
        for own in network.requesters:
            hosts = [place + ",lzo" * bool(own.line.up_mbit or it.line.up_mbit) for it, place in ports if it != own]
            # Its defaults would let only 8 preprocessors run, and let a call without a free slot sleep for a second.
            limits = f"--localslots_cpp={network.slots} localhost/{own.slots}"
            (self.directory / own.name).mkdir()
            self.variables_of[own.name] = {
                "DISTCC_HOSTS": " ".join([limits, *hosts]),
                "DISTCC_DIR": str(self.directory / own.name),
                "DISTCC_FALLBACK": str(int(is_shared)),
                "DISTCC_PAUSE_TIME_MSEC": "50",
            }

    def wait_until_ready(self) -> None:
        def slots() -> int:
            children = (Path(f"/proc/{pid}/task/{pid}/children") for pid in self.daemons)
            return sum(len(path.read_text().split()) for path in children)

        self.lab.wait_until("the slots of distcc", lambda: slots() >= sum(it.slots for it in self.network.lenders))

    def send_compiler(self) -> None:
        """Does nothing, because distcc needs the compiler to be installed on each worker."""


class Icecream(Tool):
    """A daemon on each host, and the scheduler on the first worker. With `is_shared`, daemons keep their nice level."""

    compiler = "icecc gcc"
    programs = ("icecc", "icecc-create-env")

    def __init__(self, network: Network, is_shared: bool = False) -> None:
        super().__init__(network)
        shutil.chown(self.directory, "icecc")
        scheduler = network.workers[0]
        self.lab.serve("icecream", [*scheduler.enter, "icecc-scheduler", "-n", "speedup", "-vvv"])
        self.lab.wait_for("icecream", "scheduler ready")
        for host in network.hosts:
            options = [
                *f"-n speedup -s {scheduler.address} -N {host.name} -m {host.slots}".split(),
                *priority(is_shared),
            ]
            words = [*self.hiding(host, "/proc/stat", self.load_of(host)), "iceccd", *options]
            variables = {"ICECC_TEST_SOCKET": str(self.directory / f"{host.name}.socket")}
            pid = self.lab.serve(f"icecream-{host.name}", [*words, "-b", self.directory / host.name], variables)
            if host is network.requester:
                self.daemon = pid
            if host in network.requesters:
                self.variables_of[host.name] = {**variables, "ICECC_VERSION": str(self.packed_compiler())}

    def load_of(self, host: Host) -> Path:
        """Returns the /proc/stat of a host. The scheduler avoids busy hosts, and all would report this machine."""
        path = self.directory / f"{host.name}.stat"
        put(path, "cpu  1 0 1 1000000 0 0 0 0 0 0")
        if host.busy_core is not None:
            threading.Thread(target=copy_load, args=(host.busy_core, path), daemon=True).start()
        return path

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
        names = [host.name for host in self.network.lenders]
        self.compile(self.network.requester, names, "ICECC_PREFERRED_HOST=$* icecc gcc -c $<")


class Ccache(Tool):
    """A cache on the requester, which needs no workers."""

    compiler = "ccache gcc"

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self.variables_of[network.requester.name] = {"CCACHE_DIR": str(self.directory)}

    def wait_until_ready(self) -> None:
        """Does nothing, because there is no daemon."""

    def send_compiler(self) -> None:
        """Does nothing, because all compiles run on the requester."""
