"""Results of simulations, read from the files of `mesh sim`."""

from __future__ import annotations

import html
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .._values import Error

if TYPE_CHECKING:
    import pandas


class ScenarioWarning(UserWarning):
    """A setting, or a part of a file, that the simulation does not model."""


class Incomplete(Error):
    """A simulation has failed or reached its horizon. `result` has the metrics that exist."""

    def __init__(self, message: str, result: Result) -> None:
        super().__init__(message)
        self.result = result


@dataclass(frozen=True)
class Figure:
    """Figure of a report. A notebook displays it."""

    title: str
    caption: str
    svg: str = field(repr=False)

    def save(self, path: str | os.PathLike[str]) -> None:
        """Writes the figure as an SVG file."""
        if Path(path).suffix.lower() != ".svg":
            raise ValueError(f"{path}: a figure is an SVG file, so its name must end in .svg")
        Path(path).write_text(self.svg, encoding="utf-8")

    def _repr_svg_(self) -> str:
        return self.svg


class Result:
    """Result of a sweep, and the part of a run that covers all seeds."""

    def __init__(self, directory: Path, description: Mapping[str, Any], settings: Iterable[str] = ()) -> None:
        #: Main result, in sentences.
        self.answer: str = description["answer"]
        #: Version of mesh, scenario, settings, seeds, and the SHA-256 of all files that were read.
        self.provenance: dict[str, Any] = description["provenance"]
        self.warnings: list[str] = description["warnings"]
        #: Simulations that failed or reached their horizon.
        self.problems: list[str] = description["problems"]
        self.figures = {
            it["name"]: Figure(it["title"], it["caption"], (directory / f"{it['name']}.svg").read_text("utf-8"))
            for it in description["figures"]
        }
        #: Metrics, with one row per seed and combination of settings.
        self.summary = self._read(directory / "summary.csv", settings)

    def _read(self, path: Path, texts: Iterable[str] = ()) -> pandas.DataFrame:
        """Reads a table. The columns `texts` stay as they are, even if they look like numbers or like `NA`."""
        import pandas

        frame = pandas.DataFrame()
        # The table of a sweep is empty if all its simulations failed.
        if path.stat().st_size:
            types = dict.fromkeys(texts, "str")
            missing = {name: ["", "NaN"] for name in pandas.read_csv(path, nrows=0).columns if name not in types}
            frame = pandas.read_csv(path, dtype=types, keep_default_na=False, na_values=missing)
        frame.attrs.update(self.provenance)
        return frame

    def __repr__(self) -> str:
        return self.answer

    def _repr_html_(self) -> str:
        first = next(iter(self.figures.values()), None)
        return f"<p>{html.escape(self.answer)}</p>{first.svg if first else ''}"


class Run(Result):
    """Result of one scenario. Its tables other than `summary` and `users` describe the first seed."""

    def __init__(self, directory: Path, description: Mapping[str, Any]) -> None:
        super().__init__(directory, description)
        #: Response times and slowdowns, with one row per seed, user and workload.
        self.users = self._read(directory / "users.csv", ["workload"])
        self.hosts = self._read(directory / "hosts.csv", ["name", "group"])
        self.tasks = self._read(directory / "tasks.csv", ["name", "class"])
        self.transfers = self._read(directory / "transfers.csv")
        self.outages = self._read(directory / "outages.csv")
        for frame in (self.hosts, self.tasks, self.transfers, self.outages):
            frame["seed"] = self.provenance["seeds"][0]
