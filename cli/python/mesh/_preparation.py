"""Reads from the configuration of a model how a picture becomes its input.

The meaning of a setting, and its default, depend on the image processor of transformers that the configuration names,
or on timm. `tests/extended/labels` compares each processor of this module with the original.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

#: Width and height, in pixels.
Size = tuple[int, int]

#: Maximum length of an edge in a configuration.
EDGE_MAX = 8192

#: Filters by their names in timm, in the order of their numbers in Pillow.
FILTERS = ("nearest", "lanczos", "bilinear", "bicubic", "box", "hamming")
BILINEAR, BICUBIC = 2, 3

IMAGENET = {"image_mean": (0.485, 0.456, 0.406), "image_std": (0.229, 0.224, 0.225)}
_CENTRED = {"image_mean": 0.5, "image_std": 0.5}
_CROPPED = {"do_center_crop": True, "crop_size": 224}
_VIT = {**_CENTRED, "size": 224, "resample": BILINEAR}
_MOBILENET = {**_VIT, **_CROPPED, "size": 256, "default_to_square": False}
_CLIP = {
    **_CROPPED,
    "size": 224,
    "default_to_square": False,
    "image_mean": (0.48145466, 0.4578275, 0.40821073),
    "image_std": (0.26862954, 0.26130258, 0.27577711),
}
_DETR = {"size": 800, "max_size": 1333, "default_to_square": False, "resample": BILINEAR}

#: All settings that this module applies, with their defaults.
SETTINGS: dict[str, Any] = {
    **IMAGENET,
    **dict.fromkeys(("do_resize", "do_rescale", "do_normalize", "default_to_square"), True),
    **dict.fromkeys(("size", "max_size", "do_center_crop", "crop_size", "crop_pct")),
    "resample": BICUBIC,
    "rescale_factor": 1 / 255,
}

#: Other defaults of each processor.
PROCESSORS: dict[str, Mapping[str, Any]] = {
    "beit": {**_CENTRED, "size": 224, "crop_size": 224},
    "bit": _CLIP,
    "clip": _CLIP,
    "conditionaldetr": _DETR,
    "convnext": {**_CENTRED, "size": 384, "default_to_square": False, "crop_pct": 0.875},
    "deformabledetr": _DETR,
    "deit": {**_CENTRED, **_CROPPED, "size": 256},
    "detr": _DETR,
    "mobilenetv1": _MOBILENET,
    "mobilenetv2": _MOBILENET,
    "rtdetr": {"size": {"height": 640, "width": 640}, "resample": BILINEAR, "do_normalize": False},
    "siglip": {**_CENTRED, "size": {"height": 224, "width": 224}, "default_to_square": False},
    "vit": _VIT,
    "yolos": _DETR,
}

#: Settings without an effect on one picture in RGB. `do_pad` pads to the largest picture of a batch.
IRRELEVANT = frozenset(
    "_processor_class _valid_processor_keys data_format do_convert_annotations do_convert_rgb do_pad do_reduce_labels"
    " feature_extractor_type format image_processor_type pad_and_return_pixel_mask processor_class reduce_labels"
    " transformers_version".split()
)


class Preparation(NamedTuple):
    """The steps from a picture to the input of a model: resize, crop at the centre, rescale, and normalise."""

    #: Size after resizing, or else the shorter edge and a limit for the longer one. With neither, the size stays.
    size: Size | None = None
    shortest: int | None = None
    longest: int | None = None
    #: Edges that follow from `shortest` are rounded down to a multiple of this.
    multiple: int = 1
    resample: int = BICUBIC
    crop: Size | None = None
    #: True if the picture is resized to the smallest size of its shape that covers `crop`.
    covers_crop: bool = False
    #: True if neither the model nor its configuration states the size.
    is_size_assumed: bool = False
    #: timm rounds a margin of half a pixel to an even number, and transformers down.
    rounds_margin: bool = False
    factor: float = 1 / 255
    mean: Sequence[float] = IMAGENET["image_mean"]
    deviation: Sequence[float] = IMAGENET["image_std"]

    def resized(self, size: Size) -> Size:
        """Returns the size of a picture after the first step."""
        if self.crop and self.covers_crop:
            scale = max(self.crop[0] / size[0], self.crop[1] / size[1])
            return round(size[0] * scale), round(size[1] * scale)
        if not self.shortest:
            return self.size or size
        short, long = sorted(size)
        wanted = min(self.shortest, (self.longest or math.inf) * short / long)
        if round(wanted) != short:
            short, long = round(wanted), int(wanted * long / short)
        short, long = (max(edge // self.multiple, 1) * self.multiple for edge in (short, long))
        return (short, long) if size[0] < size[1] else (long, short)

    def window(self, size: Size) -> tuple[int, int, int, int]:
        """Returns the left, top, right and bottom edge of the part of a resized picture that the model receives."""
        width, height = self.crop or size
        spare = size[0] - width, size[1] - height
        left, top = (round(it / 2) if self.rounds_margin else it // 2 for it in spare)
        return left, top, left + width, top + height


def _require(is_known: object, name: str, value: object) -> None:
    if not is_known:
        raise ValueError(f"{name} = {value!r}")


def _edge(name: str, value: Any) -> int:
    _require(type(value) is int and 0 < value <= EDGE_MAX, name, value)
    return int(value)


def _number(name: str, value: Any, above: float = 0) -> float:
    _require(type(value) in (int, float) and above < value < math.inf, name, value)
    return float(value)


def _channels(name: str, value: Any, above: float = -math.inf) -> list[float]:
    values = value if isinstance(value, (list, tuple)) and len(value) == 3 else [value] * 3
    return [_number(name, it, above) for it in values]


def _edges(name: str, value: Any) -> dict[str, int]:
    """Returns a size in the current form of transformers. Older configurations have a number or a pair."""
    if not isinstance(value, dict):
        value = dict(zip(("height", "width"), value if isinstance(value, list) and len(value) == 2 else [value] * 2))
    return {key: _edge(name, edge) for key, edge in value.items() if edge is not None}


def _size(name: str, value: Any) -> Size:
    edges = _edges(name, value)
    _require(set(edges) == {"height", "width"}, name, value)
    return edges["width"], edges["height"]


def _resizing(settings: Mapping[str, Any]) -> Preparation:
    size, share = settings["size"], settings["crop_pct"]
    if isinstance(size, int) and (settings["max_size"] or share or not settings["default_to_square"]):
        size = {"shortest_edge": size, "longest_edge": settings["max_size"]}
    edges = _edges("size", size)
    if share is not None:
        _require(set(edges) == {"shortest_edge"}, "crop_pct with size", size)
        edge = edges["shortest_edge"]
        # The processor of ConvNeXt crops only small inputs.
        if edge >= 384:
            return Preparation(size=(edge, edge))
        return Preparation(shortest=int(edge / _number("crop_pct", share, 0.1)), crop=(edge, edge))
    if set(edges) - {"longest_edge"} == {"shortest_edge"}:
        return Preparation(shortest=edges["shortest_edge"], longest=edges.get("longest_edge"))
    return Preparation(size=_size("size", size))


def of_transformers(given: Mapping[str, Any], model_type: str, unsized: Preparation) -> Preparation:
    """Reads a preprocessor_config.json. `unsized` resizes and crops if that names neither a size nor a processor.

    Raises `ValueError` with the first setting that this module cannot apply.
    """
    named = given.get("image_processor_type") or given.get("feature_extractor_type")
    kind = re.sub(r"(ImageProcessor(Fast|Pil)?|FeatureExtractor)$|_", "", str(named or model_type)).lower()
    _require(not named or kind in PROCESSORS, "image_processor_type", named)
    for name, value in given.items():
        _require(name in SETTINGS or name in IRRELEVANT or value is None or value is False, name, value)
        _require(not name.startswith("do_") or value in (None, True, False), name, value)
    settings = {**SETTINGS, **PROCESSORS.get(kind, {}), **{name: it for name, it in given.items() if it is not None}}
    _require(settings["resample"] in range(len(FILTERS)), "resample", settings["resample"])
    if named and kind != "convnext":
        settings["crop_pct"] = None
    steps = Preparation()
    if settings["do_resize"]:
        steps = unsized if settings["size"] is None else _resizing(settings)
    if settings["do_center_crop"]:
        crop = _size("crop_size", settings["crop_size"])
        _require(steps is unsized or steps.crop in (None, crop), "crop_pct with crop_size", settings["crop_size"])
        steps = steps._replace(crop=crop)
    return steps._replace(
        multiple=16 if kind == "yolos" else 1,
        resample=int(settings["resample"]),
        factor=_number("rescale_factor", settings["rescale_factor"]) if settings["do_rescale"] else 1,
        mean=_channels("image_mean", settings["image_mean"] if settings["do_normalize"] else 0),
        deviation=_channels("image_std", settings["image_std"] if settings["do_normalize"] else 1, 0),
    )


def of_timm(given: Any) -> Preparation:
    """Reads the table pretrained_cfg of a config.json. Raises `ValueError` as `of_transformers` does."""
    _require(isinstance(given, dict), "pretrained_cfg", given)
    shape, mode = given.get("input_size", [3, 224, 224]), given.get("crop_mode", "center")
    _require(isinstance(shape, list) and shape[:1] == [3], "input_size", shape)
    crop = _size("input_size", shape[1:])
    _require(mode == "squash" or (mode == "center" and crop[0] == crop[1]), f"input_size = {shape}, crop_mode", mode)
    interpolation = given.get("interpolation", "bicubic")
    _require(interpolation in FILTERS, "interpolation", interpolation)
    width, height = (int(edge / _number("crop_pct", given.get("crop_pct") or 0.875, 0.1)) for edge in crop)
    _require(width >= crop[0], "crop_pct", given.get("crop_pct"))
    steps = Preparation(size=(width, height)) if mode == "squash" else Preparation(shortest=width)
    return steps._replace(
        resample=FILTERS.index(interpolation),
        crop=crop,
        rounds_margin=True,
        mean=_channels("mean", given.get("mean", steps.mean)),
        deviation=_channels("std", given.get("std", steps.deviation), 0),
    )
