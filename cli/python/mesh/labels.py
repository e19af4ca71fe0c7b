"""Writes a table of what photos or the frames of a film show, on all slots of the mesh.

The table is CSV with one row for each label. A detector also gives the edges of each object, in pixels. Photos that
were labelled before are not labelled again.
"""

from __future__ import annotations

import argparse
import csv
import functools
import itertools
import json
import math
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import mesh

from ._media import ffmpeg, status_of

PHOTOS = frozenset(".bmp .gif .jpeg .jpg .png .ppm .tif .tiff .webp".split())

COLUMNS = ("file", "seconds", "label", "probability", "left", "top", "right", "bottom")

#: Maximum number of photos in one call, which loads the model once. With ResNet-18, that is a tenth of its time.
BATCH = 128

#: Minimum size of a batch, and the number of batches from which they grow.
BATCH_MIN, BATCHES = 16, 16

#: Mean and deviation of the colours of ImageNet, for a model that names none.
IMAGENET = {"image_mean": (0.485, 0.456, 0.406), "image_std": (0.229, 0.224, 0.225)}


class Picture(NamedTuple):
    """A photo, or a frame of a film."""

    source: Path
    seconds: str
    file: Path


def pictures(source: Path, every: float, scratch: str) -> Iterator[Picture]:
    """Yields the photos in a folder and below it, a photo, or a frame for each `every` seconds of a film."""
    if source.is_dir():
        files = sorted(it for it in source.rglob("*") if it.suffix.lower() in PHOTOS and it.is_file())
        yield from (Picture(it, "", it) for it in files)
    elif source.stat() and source.suffix.lower() in PHOTOS:
        yield Picture(source, "", source)
    else:
        place = Path(tempfile.mkdtemp(dir=scratch))
        how = ["-map", "0:v:0", "-vf", f"fps=1/{every}:round=up", "-q:v", 2, "-bitexact"]
        ffmpeg("-i", source.absolute(), *how, "%08d.jpg", cwd=place)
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
    names, colours = _models.labels_in(directory), dict(IMAGENET)
    if (settings := directory / "preprocessor_config.json").exists():
        colours.update(json.loads(settings.read_text()))
    model = (mesh.File(directory / "model.onnx"), colours["image_mean"], colours["image_std"])
    # The batches do not depend on the width of the mesh, so that a later call finds their results.
    size = min(max(math.ceil(len(found) / BATCHES), BATCH_MIN), BATCH)
    batches = [[mesh.File(it.file) for it in found[start : start + size]] for start in range(0, len(found), size)]
    function = functools.partial(_recognition.recognise, model=model)
    results: Any = mesh.map(function, batches, packages=_recognition.PACKAGES, memo="always")
    table, status = csv.writer(sys.stdout, lineterminator="\n"), 0
    table.writerow(COLUMNS)
    for done, (picture, objects) in enumerate(zip(found, itertools.chain.from_iterable(results)), 1):
        if objects is None:
            print(f"mesh-label: {str(picture.source)!r} is no complete image", file=sys.stderr)
            status = 1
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
