"""Finds a model for images in a folder or at Hugging Face, and reads its configuration."""

from __future__ import annotations

import importlib
import json
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

from . import _conversion, _preparation, _program
from ._preparation import Preparation
from ._recognition import MASK, Model
from ._values import Error, File

onnx: Any = importlib.import_module("onnx")
hub: Any = importlib.import_module("huggingface_hub")
safetensors: Any = importlib.import_module("safetensors.numpy")

#: Repository with the names of the classes of ImageNet, which those of timm lack.
IMAGENET_LABELS = "microsoft/resnet-50"

#: Suffix of a downloaded model's folder. Those without it have a fixed size, and lack the settings for pictures.
LAYOUT = "@2"

SETTINGS = "preprocessor_config.json"

#: Edge of the input of a model that states none.
USUAL_EDGE = 224

#: Types of detectors that have no label for "no object".
INDEPENDENT = ("conditional_detr", "d_fine", "dab-detr", "deformable_detr", "rt_detr", "rt_detr_v2")


def _table(file: str | Path) -> dict[str, Any]:
    try:
        return {**json.loads(Path(file).read_bytes())}
    except (TypeError, ValueError) as error:
        raise Error(f"{file} is no table in JSON: {error}") from error


def _optional(repository: str, name: str) -> str | None:
    try:
        return str(hub.hf_hub_download(repository, name))
    except hub.utils.LocalEntryNotFoundError:
        # The hub is unreachable, so the file may well exist.
        raise
    except hub.utils.EntryNotFoundError:
        return None


def _fetch(repository: str, directory: Path) -> None:
    """Fills a directory with the model of a repository and its settings."""
    config = _table(hub.hf_hub_download(repository, "config.json"))
    convert = _conversion.converter_for(config)
    if convert and (weights := _optional(repository, "model.safetensors")):
        onnx.save(convert(safetensors.load_file(weights)), directory / "model.onnx")
    elif model := _optional(repository, "model.onnx") or _optional(repository, "onnx/model.onnx"):
        shutil.copyfile(model, directory / "model.onnx")
    else:
        raise Error(f"{repository} has no model.onnx, and is neither a plain ResNet nor DETR")
    if "pretrained_cfg" not in config and (settings := _optional(repository, SETTINGS)):
        shutil.copyfile(settings, directory / SETTINGS)
    if names := config.get("label_names"):
        config["id2label"] = dict(enumerate(names))
    elif "id2label" not in config and config.get("num_classes") == 1000:
        config["id2label"] = _table(hub.hf_hub_download(IMAGENET_LABELS, "config.json"))["id2label"]
    (directory / "config.json").write_text(json.dumps(config))


def directory_of(model: str) -> Path:
    """Returns the folder with a model. That of a repository is made once, in the home of mesh."""
    if os.path.isdir(model):
        return Path(model)
    if not re.fullmatch(r"\w[\w.-]*/\w[\w.-]*", model):
        raise Error(f"{model} is neither a folder nor a name at Hugging Face, such as timm/resnet18.a1_in1k")
    directory = Path(_program.home(), "models", model + LAYOUT)
    if not directory.exists():
        os.makedirs(_program.home(), mode=0o700, exist_ok=True)
        directory.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory.parent) as staging:
            (new := Path(staging, "model")).mkdir()
            try:
                _fetch(model, new)
            except KeyError as error:
                raise Error(f"{model} lacks the weights {error}") from error
            new.rename(directory)
    return directory


def labels_in(directory: Path) -> dict[int, str]:
    """Returns the names of the labels of a model."""
    file = directory / "config.json"
    try:
        return {int(number): str(name) for number, name in _table(file)["id2label"].items()}
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise Error(f"{file} has no table id2label with the names of the labels") from error


def _interface(file: Path) -> tuple[int, int, bool]:
    """Returns the width and height of a model's input, with 0 for any, and whether the model is a detector."""
    try:
        graph = onnx.load(file, load_external_data=False).graph
    except importlib.import_module("google.protobuf.message").DecodeError as error:
        raise Error(f"{file} is no model in ONNX") from error
    others = {MASK, *(it.name for it in graph.initializer)}
    inputs = [it.type.tensor_type.shape.dim for it in graph.input if it.name not in others]
    shape = [max(it.dim_value, 0) for it in inputs[0]] if len(inputs) == 1 else []
    if len(shape) != 4 or shape[1] not in (0, 3):
        raise Error(f"{file} needs other inputs than pixels in the shape 1 x 3 x height x width")
    return shape[3], shape[2], len(graph.output) > 1


def model_in(directory: Path) -> Model:
    """Returns the model in a folder. Raises `Error` unless pictures can be prepared as its configuration says."""
    config, file = _table(directory / "config.json"), directory / SETTINGS
    width, height, is_detector = _interface(directory / "model.onnx")
    size = width or USUAL_EDGE, height or USUAL_EDGE
    unsized = Preparation(size=size) if is_detector else Preparation(crop=size, covers_crop=True)
    unsized = unsized._replace(is_size_assumed=not (width and height))
    try:
        if "pretrained_cfg" in config and not file.exists():
            file = directory / "config.json"
            steps = _preparation.of_timm(config["pretrained_cfg"])
        elif file.exists():
            steps = _preparation.of_transformers(_table(file), config.get("model_type", ""), unsized)
        else:
            steps = unsized
            print(f"mesh-label: {file} does not exist; assuming the colours of ImageNet", file=sys.stderr)
    except ValueError as error:
        raise Error(f"{file} asks for a preparation of pictures that mesh-label does not know: {error}") from error
    made = steps.crop or steps.size
    if (made or steps.shortest) and any(edge not in (0, own) for edge, own in zip((width, height), made or (0, 0))):
        asked = "{} x {} pixels".format(*made) if made else "the shape of each photo"
        raise Error(f"{file} asks for {asked}, but model.onnx takes only {width or 'any'} x {height or 'any'}")
    if made and steps.is_size_assumed:
        print(f"mesh-label: {directory} states no size; assuming {made[0]} x {made[1]} pixels", file=sys.stderr)
    is_multiple = config.get("problem_type") == "multi_label_classification" or len(labels_in(directory)) == 1
    is_independent = config.get("model_type") in INDEPENDENT if is_detector else is_multiple
    return Model(File(directory / "model.onnx"), steps, is_independent)
