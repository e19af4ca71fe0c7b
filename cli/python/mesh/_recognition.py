"""Runs in the sandbox: applies a model for images to some photos."""

from __future__ import annotations

import importlib
import importlib.util
import os
from collections.abc import Sequence
from typing import Any, NamedTuple

from ._preparation import Preparation
from ._values import Error

# Otherwise, onnxruntime reports to its maker as soon as it is imported.
os.putenv("ORT_DISABLE_TELEMETRY", "1")

numpy: Any = importlib.import_module("numpy")
onnxruntime: Any = importlib.import_module("onnxruntime")
Image: Any = importlib.import_module("PIL.Image")
ImageOps: Any = importlib.import_module("PIL.ImageOps")

#: Packages that the calls need.
PACKAGES = ["numpy", "onnxruntime", "PIL"]
if importlib.util.find_spec("pillow_heif"):
    importlib.import_module("pillow_heif").register_heif_opener(decode_threads=1)
    PACKAGES.append("pillow_heif")

#: Probability from which an object counts as detected.
CERTAIN = 0.9

#: Maximum number of pixels after resizing, which makes a thin strip very long.
PIXELS_MAX = 1 << 26

#: Optional input of a detector, which marks the pixels that are no padding.
MASK = "pixel_mask"

#: Number of a label, its probability, and the left, top, right and bottom edge of a located object in pixels.
Found = tuple[int, float, list[int]]


class Model(NamedTuple):
    """A classifier with one output, or a detector with boxes as its second one."""

    file: os.PathLike[str]
    preparation: Preparation
    #: True if each label has a probability of its own (sigmoid), and false if they add up to one (softmax).
    has_independent_labels: bool


class Outcome(NamedTuple):
    """The objects in a photo, or `None` if it has not been labelled, and the rest of a sentence about an omission."""

    objects: list[Found] | None
    remark: str = ""


class Unusable(Exception):
    """A photo cannot be labelled. The text follows its name."""


def as_shown(image: Any) -> Any:
    """Returns an image upright, with 8 bits for red, green and blue, and on white where it is transparent."""
    image = ImageOps.exif_transpose(image)
    if image.mode[0] in "IF":
        # Pillow would clip these values instead of scaling them.
        values, white = numpy.asarray(image), 1 if image.mode == "F" else 65535
        if not 0 <= values.min() <= values.max() <= white:
            raise Unusable(f"has values outside of 0 to {white}; convert it to 8 or 16 bits")
        values = numpy.where(values == image.info.get("transparency"), white, values)
        image = Image.fromarray((values * numpy.float32(255 / white)).round().astype("uint8"))
    if image.has_transparency_data:
        image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image.convert("RGBA"))
    return image.convert("RGB")


def read(photo: os.PathLike[str]) -> tuple[Any, int]:
    """Returns the picture in a file, and the number of pictures that the file has."""
    # Outside of the handler: a file that a worker cannot open says nothing about the photo, and results are cached.
    with open(photo, "rb") as file:
        try:
            image = Image.open(file)
            # The further pictures in a JPEG are previews and maps of the first.
            return as_shown(image), 1 if image.format == "MPO" else getattr(image, "n_frames", 1)
        except (MemoryError, Unusable):
            raise
        except Image.DecompressionBombError as error:
            raise Unusable(f"has more than {2 * Image.MAX_IMAGE_PIXELS:,} pixels") from error
        except Exception as error:
            # Each decoder has its own exceptions for damaged files.
            if os.path.splitext(photo)[1].lower() not in Image.registered_extensions():
                raise Unusable("needs a decoder that is missing; install mesh-compute[labels] again") from error
            raise Unusable("is no complete image") from error


def pixels_of(image: Any, steps: Preparation) -> Any:
    """Returns the input of a model for an image."""
    size = steps.resized(image.size)
    if size[0] * size[1] > PIXELS_MAX:
        raise Unusable(f"would have {size[0]} x {size[1]} pixels for this model, which is too large")
    values = numpy.asarray(image.resize(size, steps.resample).crop(steps.window(size))) * float(steps.factor)
    return ((values - steps.mean) / steps.deviation).transpose(2, 0, 1)[None].astype("float32")


def _evaluate(session: Any, pixels: Any) -> list[Any]:
    """Returns the outputs of a model, with one row for each object."""
    inputs = {}
    for source in session.get_inputs():
        inputs[source.name] = pixels
        if source.name == MASK:
            edges = (it if isinstance(it, int) else own for it, own in zip(source.shape[1:], pixels.shape[2:]))
            inputs[MASK] = numpy.ones((1, *edges), "int64")
    try:
        return [output.reshape(-1, output.shape[-1]) for output in session.run(None, inputs)]
    except Exception as error:
        raise Error(f"the model fails for {pixels.shape[3]} x {pixels.shape[2]} pixels: {error}") from None


def _find(session: Any, model: Model, image: Any) -> list[Found]:
    """Returns the subject of an image, or all its objects."""
    scores, *others = _evaluate(session, pixels_of(image, model.preparation))
    if (others[0].shape != (len(scores), 4) if others else len(scores) != 1) or numpy.isnan(scores).any():
        raise Error("the outputs of the model are neither one row of scores, nor scores and boxes")
    if model.has_independent_labels:
        chances = numpy.exp(-numpy.logaddexp(0, -scores))
    else:
        chances = numpy.exp(scores - scores.max(1, keepdims=True))
        chances /= chances.sum(1, keepdims=True)
    if not others:
        return [(int(scores.argmax()), float(chances.max()), [])]
    centres, sizes = others[0][:, :2], others[0][:, 2:]
    shares = numpy.hstack([centres - sizes / 2, centres + sizes / 2])
    resized = model.preparation.resized(image.size)
    left, top, right, bottom = numpy.divide(model.preparation.window(resized), resized * 2)
    edges = (shares * ((right - left, bottom - top) * 2) + (left, top) * 2).clip(0, 1) * (image.size * 2)
    # Among labels that exclude each other, the last stands for no object.
    certain = numpy.argwhere((chances if model.has_independent_labels else chances[:, :-1]) > CERTAIN)
    found = [(int(label), float(chances[row, label]), edges[row].astype(int).tolist()) for row, label in certain]
    return sorted(found, key=lambda it: -it[1])


def recognise(photos: Sequence[os.PathLike[str]], model: Model) -> list[Outcome]:
    """Returns the outcome for each photo."""
    options = onnxruntime.SessionOptions()
    # mesh runs one process per core.
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    try:
        session = onnxruntime.InferenceSession(os.fspath(model.file), options, providers=["CPUExecutionProvider"])
    except Exception as error:
        raise Error(f"the model cannot be loaded: {error}") from None
    outcomes = []
    for photo in photos:
        try:
            image, count = read(photo)
            remark = f"has {count} pictures; all but one are left out" if count > 1 else ""
            outcomes.append(Outcome(_find(session, model, image), remark))
        except Unusable as problem:
            outcomes.append(Outcome(None, str(problem)))
    return outcomes
