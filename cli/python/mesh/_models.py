"""Finds a model for images in a folder or at Hugging Face.

A repository has a model in ONNX, or the weights of a ResNet of timm or of DETR. These are converted here, because the
usual converters would need PyTorch.
"""

from __future__ import annotations

import importlib
import itertools
import json
import os
import re
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from . import _program
from ._values import Error

numpy: Any = importlib.import_module("numpy")
onnx: Any = importlib.import_module("onnx")
hub: Any = importlib.import_module("huggingface_hub")
safetensors: Any = importlib.import_module("safetensors.numpy")
helper, numpy_helper = onnx.helper, onnx.numpy_helper

#: Repository with the names of the classes of ImageNet, which those of timm lack.
IMAGENET_LABELS = "microsoft/resnet-50"

#: Number of DETR's channels, and of its attention heads.
WIDTH, HEADS = 256, 8


class Graph:
    """Builds an ONNX graph from named weights. Methods take and return the names of tensors."""

    def __init__(self, repository: str) -> None:
        self.weights = safetensors.load_file(hub.hf_hub_download(repository, "model.safetensors"))
        self.nodes: list[Any] = []

    def add(self, kind: str, *inputs: str, **options: Any) -> str:
        self.nodes.append(helper.make_node(kind, inputs, [f"step{len(self.nodes)}"], **options))
        return str(self.nodes[-1].output[0])

    def constant(self, value: Any, kind: str = "float32") -> str:
        return self.add("Constant", value=numpy_helper.from_array(numpy.asarray(value, kind)))

    def reshape(self, last: str, *shape: int) -> str:
        return self.add("Reshape", last, self.constant(shape, "int64"))

    def apply(self, kind: str, last: str, name: str, **options: Any) -> str:
        return self.add(kind, last, f"{name}.weight", f"{name}.bias", **options)

    def linear(self, last: str, name: str) -> str:
        return self.apply("Gemm", last, name, transB=1)

    def numbered(self, prefix: str, start: int = 0) -> Iterator[str]:
        """Yields the names of the layers that a number after `prefix` distinguishes."""
        names = (f"{prefix}{number}" for number in itertools.count(start))
        return itertools.takewhile(lambda name: any(key.startswith(f"{name}.") for key in self.weights), names)

    def convolution(self, last: str, conv: str, norm: str, stride: int) -> str:
        size = self.weights[f"{conv}.weight"].shape[-1]
        last = self.add("Conv", last, f"{conv}.weight", strides=[stride] * 2, pads=[size // 2] * 4)
        parts = (f"{norm}.{part}" for part in ("weight", "bias", "running_mean", "running_var"))
        return self.add("BatchNormalization", last, *parts)

    def resnet(self, prefix: str) -> str:
        """Returns the features of the input, one for 32 x 32 pixels (He et al., CVPR 2016)."""
        last = self.add("Relu", self.convolution("pixels", f"{prefix}conv1", f"{prefix}bn1", 2))
        last = self.add("MaxPool", last, kernel_shape=[3, 3], strides=[2, 2], pads=[1] * 4)
        for layer in self.numbered(f"{prefix}layer", 1):
            for block in self.numbered(f"{layer}."):
                last = self.residual(last, block, 2 if block.endswith(".0") and not layer.endswith("1") else 1)
        return last

    def residual(self, last: str, block: str, stride: int) -> str:
        short, convs = last, list(self.numbered(f"{block}.conv", 1))
        if f"{block}.downsample.0.weight" in self.weights:
            short = self.convolution(last, f"{block}.downsample.0", f"{block}.downsample.1", stride)
        for conv in convs:
            last = self.convolution(last, conv, f"{block}.bn{conv[-1]}", stride if conv == convs[-2] else 1)
            last = self.add("Relu", self.add("Add", last, short) if conv == convs[-1] else last)
        return last

    def attention(self, name: str, last: str, places: str, source: str, source_places: str) -> str:
        def heads(tensor: str, part: str, order: Sequence[int]) -> str:
            split = self.reshape(self.linear(tensor, f"{name}.{part}_proj"), -1, HEADS, WIDTH // HEADS)
            return self.add("Transpose", split, perm=order)

        queries = heads(self.add("Add", last, places), "q", [1, 0, 2])
        keys = heads(self.add("Add", source, source_places), "k", [1, 2, 0])
        scores = self.add("Div", self.add("MatMul", queries, keys), self.constant((WIDTH / HEADS) ** 0.5))
        mixed = self.add("MatMul", self.add("Softmax", scores), heads(source, "v", [1, 0, 2]))
        mixed = self.linear(self.reshape(self.add("Transpose", mixed, perm=[1, 0, 2]), -1, WIDTH), f"{name}.out_proj")
        return self.apply("LayerNormalization", self.add("Add", last, mixed), f"{name}_layer_norm")

    def transformer(self, name: str, last: str, places: str, encoded: tuple[str, str] | None = None) -> str:
        for layer in self.numbered(f"{name}.layers."):
            last = self.attention(f"{layer}.self_attn", last, places, last, places)
            if encoded:
                last = self.attention(f"{layer}.encoder_attn", last, places, *encoded)
            step = self.linear(self.add("Relu", self.linear(last, f"{layer}.fc1")), f"{layer}.fc2")
            last = self.apply("LayerNormalization", self.add("Add", last, step), f"{layer}.final_layer_norm")
        return last

    def model(self, size: tuple[int, int], *names: str) -> Any:
        pixels = helper.make_tensor_value_info("pixels", onnx.TensorProto.FLOAT, [1, 3, *size])
        outputs = [helper.make_tensor_value_info(name, onnx.TensorProto.FLOAT, None) for name in names]
        values = [numpy_helper.from_array(value, name) for name, value in self.weights.items() if value.ndim]
        graph = helper.make_graph(self.nodes, "model", [pixels], outputs, values)
        return helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)


def classifier(repository: str) -> Any:
    """Returns the model of a ResNet."""
    graph = Graph(repository)
    features = graph.add("Flatten", graph.add("GlobalAveragePool", graph.resnet("")))
    return graph.model((224, 224), graph.linear(features, "fc"))


def waves(count: int) -> Any:
    """Encodes the positions along one axis as alternating sines and cosines."""
    channels = numpy.arange(WIDTH // 2)
    turns = numpy.arange(1, count + 1)[:, None] / count / 10000 ** (channels // 2 * 4 / WIDTH)
    return numpy.sin(2 * numpy.pi * (turns + channels % 2 / 4))


def detector(repository: str, rows: int = 15, columns: int = 20) -> Any:
    """Returns the model of DETR (Carion et al., ECCV 2020)."""
    graph = Graph(repository)
    image = graph.apply("Conv", graph.resnet("model.backbone.conv_encoder.model."), "model.input_projection")
    places = graph.constant([[*row, *column] for row in waves(rows) for column in waves(columns)])
    image = graph.transformer("model.encoder", graph.add("Transpose", graph.reshape(image, WIDTH, -1)), places)
    queries = "model.query_position_embeddings.weight"
    objects = graph.transformer("model.decoder", graph.constant(graph.weights[queries] * 0), queries, (image, places))
    boxes = objects = graph.apply("LayerNormalization", objects, "model.decoder.layernorm")
    for number, activation in enumerate(["Relu", "Relu", "Sigmoid"]):
        boxes = graph.add(activation, graph.linear(boxes, f"bbox_predictor.layers.{number}"))
    return graph.model((32 * rows, 32 * columns), graph.linear(objects, "class_labels_classifier"), boxes)


def _optional(repository: str, name: str) -> str | None:
    try:
        return str(hub.hf_hub_download(repository, name))
    except hub.utils.EntryNotFoundError:
        return None


def _fetch(repository: str, directory: Path) -> None:
    """Fills a directory with the model of a repository and its settings."""
    config = json.loads(Path(hub.hf_hub_download(repository, "config.json")).read_text())
    is_detr = config.get("model_type") == "detr" and config.get("d_model") == WIDTH and not config.get("dilation")
    if re.fullmatch(r"resnet\d+", config.get("architecture", "")):
        onnx.save(classifier(repository), directory / "model.onnx")
        names = config.get("label_names")
        if names:
            config = {"id2label": dict(enumerate(names))}
        elif config.get("num_classes") == 1000:
            config = json.loads(Path(hub.hf_hub_download(IMAGENET_LABELS, "config.json")).read_text())
    elif is_detr:
        onnx.save(detector(repository), directory / "model.onnx")
    elif model := _optional(repository, "model.onnx") or _optional(repository, "onnx/model.onnx"):
        shutil.copyfile(model, directory / "model.onnx")
        if settings := _optional(repository, "preprocessor_config.json"):
            shutil.copyfile(settings, directory / "preprocessor_config.json")
    else:
        raise Error(f"{repository} has no model.onnx, and is neither a ResNet of timm nor DETR")
    (directory / "config.json").write_text(json.dumps(config))


def directory_of(model: str) -> Path:
    """Returns the folder with a model. That of a repository is made once, in the home of mesh."""
    if os.path.isdir(model):
        return Path(model)
    if not re.fullmatch(r"\w[\w.-]*/\w[\w.-]*", model):
        raise Error(f"{model} is neither a folder nor a name at Hugging Face, such as timm/resnet18.a1_in1k")
    directory = Path(_program.home(), "models", model)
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
        return {int(number): str(name) for number, name in json.loads(file.read_text())["id2label"].items()}
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise Error(f"{file} has no table id2label with the names of the labels") from error
