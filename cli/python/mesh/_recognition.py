"""Runs in the sandbox: applies a model for images to some photos."""

from __future__ import annotations

import importlib
import os
from collections.abc import Sequence
from typing import Any

numpy: Any = importlib.import_module("numpy")
onnxruntime: Any = importlib.import_module("onnxruntime")
Image: Any = importlib.import_module("PIL.Image")
ImageOps: Any = importlib.import_module("PIL.ImageOps")

#: Packages that the calls need.
PACKAGES = ("numpy", "onnxruntime", "PIL")

#: Probability from which an object counts as detected.
CERTAIN = 0.9

#: Number of a label, its probability, and the left, top, right and bottom edge of a located object in pixels.
Found = tuple[int, float, list[int]]


class Model:
    """A classifier with one output, or a detector with boxes as its second one."""

    def __init__(self, file: os.PathLike[str], mean: Sequence[float], deviation: Sequence[float]) -> None:
        options = onnxruntime.SessionOptions()
        # mesh runs one process per core.
        options.intra_op_num_threads = options.inter_op_num_threads = 1
        self.session = onnxruntime.InferenceSession(os.fspath(file), options, providers=["CPUExecutionProvider"])
        self.mean, self.deviation = mean, deviation

    def find(self, image: Any) -> list[Found]:
        """Returns the subject of an image, or all its objects."""
        if len(self.session.get_outputs()) == 1:
            [chances] = self._evaluate(image, ImageOps.fit)
            return [(int(chances.argmax()), float(chances.max()), [])]
        chances, boxes = self._evaluate(image, Image.Image.resize)
        centres, sizes = boxes[:, :2], boxes[:, 2:]
        edges = numpy.hstack([centres - sizes / 2, centres + sizes / 2]).clip(0, 1) * (image.size * 2)
        # The last label stands for no object.
        rows = zip(chances[:, :-1], edges)
        found = [(int(row.argmax()), float(row.max()), box.astype(int).tolist()) for row, box in rows]
        return sorted((it for it in found if it[1] > CERTAIN), key=lambda it: -it[1])

    def _evaluate(self, image: Any, fit: Any) -> list[Any]:
        """Returns the probabilities of all labels, one row for each object, and the other outputs of the model."""
        [source] = self.session.get_inputs()
        height, width = (edge if isinstance(edge, int) else 224 for edge in source.shape[2:])
        pixels = (numpy.asarray(fit(image, (width, height))) / 255 - self.mean) / self.deviation
        outputs = self.session.run(None, {source.name: pixels.transpose(2, 0, 1)[None].astype("float32")})
        scores, *others = (output.reshape(-1, output.shape[-1]) for output in outputs)
        chances = numpy.exp(scores - scores.max(1, keepdims=True))
        return [chances / chances.sum(1, keepdims=True), *others]


def recognise(photos: Sequence[os.PathLike[str]], model: Sequence[Any]) -> list[list[Found] | None]:
    """Returns the objects in each photo, or `None` if it cannot be read. `model` has the arguments of `Model`."""
    loaded = Model(*model)
    results: list[list[Found] | None] = []
    for photo in photos:
        try:
            image = ImageOps.exif_transpose(Image.open(os.fspath(photo))).convert("RGB")
        except (OSError, Image.DecompressionBombError):
            results.append(None)
        else:
            results.append(loaded.find(image))
    return results
