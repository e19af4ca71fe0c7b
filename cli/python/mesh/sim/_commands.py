"""`run`, `sweep` and `replay`: calls of `mesh sim`."""

from __future__ import annotations

import contextlib
import importlib.util
import json
import numbers
import os
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar, Union

from .._program import program
from .._values import Error
from . import _toml
from ._policy import Policy
from ._process import PRINTED, TRACEBACK
from ._results import Incomplete, Result, Run, ScenarioWarning

FilePath = Union[str, "os.PathLike[str]"]
#: Path of a TOML file, or its content as a dictionary.
Scenario = Union[FilePath, Mapping[str, Any]]
#: Name of a built-in policy, a subclass of `Policy`, or an instance of one.
AnyPolicy = Union[str, Policy, type[Policy]]
#: Number of seeds from 1, or a range of consecutive seeds.
Seeds = Union[int, range]

R = TypeVar("R", bound=Result)

POLICY_KEY = "policy.name"
START = "from mesh.sim._process import main; main()"


def run(
    scenario: Scenario,
    settings: Mapping[str, object] | None = None,
    *,
    policy: AnyPolicy | None = None,
    seeds: Seeds | None = None,
    out: FilePath | None = None,
) -> Run:
    """Simulates a scenario. `settings` change its keys, such as `{"platform.hosts.0.count": 64}`.

    `out` is a directory that keeps the report and the tables. Raises `mesh.Error` for an invalid scenario or a policy
    that fails, and `Incomplete` if a simulation reaches its horizon.
    """
    with _Call.of(settings, policy, seeds, out) as call:
        return call.checked(Run(call.directory, call.simulate("run", scenario)))


def replay(
    trace: FilePath,
    settings: Mapping[str, object] | None = None,
    *,
    hosts: int = 4,
    policy: AnyPolicy | None = None,
    seeds: Seeds | None = None,
    out: FilePath | None = None,
) -> Run:
    """Simulates a recording of `mesh build --trace` with further hosts. The other arguments are those of `run`."""
    with _Call.of(settings, None if isinstance(policy, str) else policy, seeds, out) as call:
        call.arguments += [f"--hosts={hosts}", *([f"--policy={policy}"] if isinstance(policy, str) else [])]
        description = call.simulate("replay", trace)
        description["warnings"] += description["notes"]
        return call.checked(Run(call.directory, description))


def sweep(
    scenario: Scenario,
    over: Mapping[str, Iterable[object]],
    settings: Mapping[str, object] | None = None,
    *,
    policy: AnyPolicy | None = None,
    seeds: Seeds | None = None,
    out: FilePath | None = None,
) -> Result:
    """Simulates every combination of the values in `over`, on all cores. The other arguments are those of `run`.

    The values of `policy.name` may include your own policies. With `out`, an interrupted sweep of built-in policies
    resumes. If some combinations fail, `Incomplete` has the results of the others.
    """
    if not over:
        raise ValueError("a sweep needs at least one key with its values")
    if policy is not None and POLICY_KEY in over:
        raise ValueError(f"the sweep varies {POLICY_KEY}, so add the policy to these values")
    with _Call.of(settings, policy, seeds, out) as call:
        axes = {key: call.add_axis(key, values) for key, values in over.items()}
        result = Result(call.directory, call.simulate("sweep", scenario), axes)
        for key in axes.keys() & set(result.summary):
            result.summary[key] = result.summary[key].map(axes[key].__getitem__)
        return call.checked(result)


def _sources(kind: type) -> list[str]:
    """Returns the files of a policy's classes, and the modules in use that lie beside these or in this directory."""
    files = {name: getattr(module, "__file__", None) or "" for name, module in list(sys.modules.items())}
    own = [files.get(base.__module__) for base in kind.__mro__ if base not in Policy.__mro__]
    places = {os.getcwd(), *(os.path.dirname(os.path.abspath(path)) for path in own if path)}
    return sorted(
        {os.path.abspath(it) for it in files.values() if it and os.path.dirname(os.path.abspath(it)) in places}
    )


class _Call:
    """Command line of `mesh sim`, with the files that it needs."""

    def __init__(self, scratch: Path, out: FilePath | None) -> None:
        self.directory = scratch / "out" if out is None else Path(out)
        self.arguments = ["--json", f"--out={self.directory}"]
        self._scratch = scratch
        #: Command of each Python policy, by its name.
        self._policies: dict[str, list[str]] = {}

    @classmethod
    @contextlib.contextmanager
    def of(
        cls, settings: Mapping[str, object] | None, policy: AnyPolicy | None, seeds: Seeds | None, out: FilePath | None
    ) -> Iterator[_Call]:
        if not importlib.util.find_spec("pandas"):
            raise Error("mesh.sim needs pandas for its results: pip install pandas")
        with tempfile.TemporaryDirectory(prefix="mesh-sim-") as scratch:
            call = cls(Path(scratch), out)
            for key, value in {**(settings or {}), **({} if policy is None else {POLICY_KEY: policy})}.items():
                call.arguments.append(f"--set={key}={_toml.setting(call._named(value))}")
            if isinstance(seeds, range):
                if seeds.step != 1 or not seeds:
                    raise ValueError(f"seeds must be consecutive, and at least one, not {seeds}")
                call.arguments += [f"--first-seed={seeds.start}", f"--seeds={len(seeds)}"]
            elif isinstance(seeds, numbers.Integral):
                call.arguments.append(f"--seeds={seeds}")
            elif seeds is not None:
                raise TypeError(f"seeds must be a number or a range, not {seeds!r}")
            yield call

    def add_axis(self, key: str, values: Iterable[object]) -> dict[str, object]:
        """Adds a key to a sweep. Returns the value that each text in its column stands for."""
        if isinstance(values, (str, Mapping)) or not isinstance(values, Iterable):
            raise TypeError(f"{key} needs a list of values, not {values!r}")
        axis = {_toml.setting(value): value for value in map(self._named, values)}
        self.arguments.append(f"--over={key}={','.join(axis)}")
        # pandas cannot group by dictionaries or lists.
        return {text: text if isinstance(value, (Mapping, list)) else value for text, value in axis.items()}

    def _named(self, value: object) -> object:
        """Registers a policy and returns its name. Returns any other value unchanged."""
        if not callable(value) and not isinstance(value, Policy):
            return value
        kind = value if isinstance(value, type) else type(value)
        if not issubclass(kind, Policy):
            raise TypeError(f"{value!r} is not a subclass of mesh.sim.Policy")
        name = getattr(value, "name", "") or kind.__name__
        if name in self._policies:
            raise ValueError(f"two policies are called {name}; give each one its own `name`")
        pickled = self._scratch / f"policy-{len(self._policies)}.pickle"
        pickled.write_bytes(importlib.import_module("cloudpickle").dumps(value))
        # The simulator hashes the files that a command names.
        self._policies[name] = [sys.executable, "-u", "-c", START, str(pickled), os.getcwd(), *_sources(kind)]
        return name

    def simulate(self, command: str, scenario: Scenario) -> dict[str, Any]:
        """Runs the command, and returns its `run.json`."""
        path, text = ("-", _toml.document(scenario)) if isinstance(scenario, Mapping) else (os.fspath(scenario), "")
        tables = [{"name": name, "command": words} for name, words in self._policies.items()]
        policies = [f"--set=policies={_toml.value(tables)}"] if tables else []
        # A policy imports what its author can import, and iterates over sets in the same order each time.
        variables = {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)), "PYTHONHASHSEED": "0"}
        done = subprocess.run(
            [program(), "sim", command, *self.arguments, *policies, "--", path],
            input=text.encode(),
            capture_output=True,
            env={**os.environ, **variables},
            check=False,
        )
        sys.stdout.write(self._text_of(PRINTED))
        messages = done.stderr.decode(errors="replace")
        if not done.stdout:
            reason = messages[max(0, messages.rfind("mesh: ")) :].removeprefix("mesh: ").strip()
            raise Error(self._explained(reason or f"mesh sim ended with status {done.returncode}"))
        description: dict[str, Any] = json.loads(done.stdout)
        return description

    def checked(self, result: R) -> R:
        """Reports the warnings and problems of a result."""
        for warning in result.warnings:
            warnings.warn(warning, ScenarioWarning, stacklevel=3)
        if result.problems:
            raise Incomplete(self._explained("\n".join(result.problems)), result)
        return result

    def _explained(self, reason: str) -> str:
        """Replaces the commands of policies in a message by their names, and appends their first exception."""
        for name, words in self._policies.items():
            reason = reason.replace(f"external: {' '.join(words)}", name)
        if len(self._policies) == 1:
            reason = reason.replace("policy external", f"policy {next(iter(self._policies))}")
        return f"{reason}\n{self._text_of(TRACEBACK)}".strip()

    def _text_of(self, name: str) -> str:
        path = self._scratch / name
        return path.read_text(errors="replace") if path.exists() else ""
