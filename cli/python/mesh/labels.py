"""Writes a table of what photos or the frames of a film show, on all slots of the mesh.

The table is CSV with one row for each label. A detector also gives the edges of each object, in pixels. Photos that
were labelled before are not labelled again.
"""

from __future__ import annotations

import argparse
import csv
import functools
import itertools
import math
import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import mesh

from ._media import ffmpeg, status_of

PHOTOS = frozenset(".avif .bmp .gif .heic .heif .hif .jfif .jpe .jpeg .jpg .png .ppm .tif .tiff .webp".split())

COLUMNS = ("file", "seconds", "label", "probability", "left", "top", "right", "bottom")

#: Maximum number of photos in one call, which loads the model once. With ResNet-18, that is a tenth of its time.
BATCH = 128

#: Minimum size of a batch, and the number of batches from which they grow.
BATCH_MIN, BATCHES = 16, 16


class Picture(NamedTuple):
    """A photo, or a frame of a film."""

    source: Path
    seconds: str
    file: Path


def _remark(file: Path, text: str) -> None:
    print(f"mesh-label: {str(file)!r} {text}", file=sys.stderr)


def _photos_in(folder: Path) -> Iterator[Path]:
    """Yields the photos in a folder and below it, and names all else."""
    for entry in sorted(folder.iterdir()):
        if entry.is_dir() and not os.access(entry, os.R_OK | os.X_OK) or not entry.exists():
            _remark(entry, "is left out: it cannot be read")
        elif entry.is_dir() and entry.is_symlink():
            _remark(entry, "is left out: a link to a folder counts only as an argument")
        elif entry.is_dir():
            yield from _photos_in(entry)
        elif entry.suffix.lower() in PHOTOS and entry.is_file():
            yield entry
        else:
            _remark(entry, "is left out: it is no photo in a known format; a film counts only as an argument")


def pictures(source: Path, every: float, scratch: str) -> Iterator[Picture]:
    """Yields the photos in a folder and below it, a photo, or a frame for each `every` seconds of a film."""
    if source.is_dir():
        yield from (Picture(it, "", it) for it in _photos_in(source))
    elif source.stat() and source.suffix.lower() in PHOTOS:
        yield Picture(source, "", source)
    else:
        place = Path(tempfile.mkdtemp(dir=scratch))
        how = ["-map", "0:v:0", "-vf", f"fps=1/{every}:round=up", "-q:v", 2, "-bitexact"]
        ffmpeg("-i", source.absolute(), *how, "%08d.jpg", cwd=place)
        if not any(place.iterdir()):
            _remark(source, "is left out: it has no frame")
        yield from (Picture(source, f"{at * every:.10g}", it) for at, it in enumerate(sorted(place.iterdir())))


def as_text(cell: object) -> str:
    """Returns a cell that a spreadsheet does not take for a formula."""
    return f"'{cell}" if str(cell).startswith(("=", "+", "-", "@")) else str(cell)


def label(options: argparse.Namespace, scratch: str) -> int:
    """Does the work of the command."""
    try:
        from . import _models, _recognition
    except ImportError as error:
        raise mesh.Error(f"{error}; install mesh-compute[labels]") from error
    found = [it for source in options.sources for it in pictures(Path(source), options.every, scratch)]
    if not found:
        raise mesh.Error(f"there is no photo in {', '.join(options.sources)}")
    directory = _models.directory_of(options.model)
    names, model = _models.labels_in(directory), _models.model_in(directory)
    # The batches do not depend on the width of the mesh, so that a later call finds their results.
    size = min(max(math.ceil(len(found) / BATCHES), BATCH_MIN), BATCH)
    batches = [[mesh.File(it.file) for it in found[start : start + size]] for start in range(0, len(found), size)]
    function = functools.partial(_recognition.recognise, model=model)
    results: Any = mesh.map(function, batches, packages=_recognition.PACKAGES, cache="always")
    table, status = csv.writer(sys.stdout, lineterminator="\n"), 0
    table.writerow(COLUMNS)
    for done, (picture, (objects, remark)) in enumerate(zip(found, itertools.chain.from_iterable(results)), 1):
        if remark:
            _remark(picture.source, remark)
        if objects is None:
            status = 1
        elif unnamed := {it[0] for it in objects} - names.keys():
            raise mesh.Error(f"id2label in {directory / 'config.json'} has no name for the label {min(unnamed)}")
        rows = [(names[number], f"{chance:.3f}", *edges) for number, chance, edges in objects or ()]
        for row in rows or [()] * (objects is not None):
            cells = (picture.source, picture.seconds, *row)
            table.writerow([*map(as_text, cells), *[""] * (len(COLUMNS) - len(cells))])
        if not options.quiet and (done % size == 0 or done == len(found)):
            is_redrawn = sys.stderr.isatty() and not sys.stdout.isatty() and done < len(found)
            print(f"mesh-label: {done} of {len(found)} pictures", end="\r" if is_redrawn else "\n", file=sys.stderr)
    return status


def main(words: Sequence[str] | None = None) -> int:
    """Runs `mesh-label`, and returns its exit status."""
    parser = argparse.ArgumentParser(prog="mesh-label", description=__doc__)
    parser.add_argument("sources", nargs="+", metavar="source", help="a folder of photos, a photo or a film")
    parser.add_argument(
        "--model",
        default="facebook/detr-resnet-50",
        help="a name at Hugging Face, or a folder with model.onnx and config.json (default: %(default)s)",
    )
    parser.add_argument("--every", type=float, default=1, metavar="SECONDS", help="distance of a film's frames")
    parser.add_argument("-q", "--quiet", action="store_true", help="show no progress")
    options = parser.parse_args(words)
    if not 0.001 <= options.every <= 86400:
        parser.error("--every needs a number of seconds from 0.001 to 86400")
    with tempfile.TemporaryDirectory(prefix="mesh-label-") as scratch:
        return status_of(parser.prog, lambda: label(options, scratch))


if __name__ == "__main__":
    sys.exit(main())
