"""Converts the weights of a ResNet or of DETR to ONNX. The usual converters would need PyTorch."""

from __future__ import annotations

import importlib
import itertools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

numpy: Any = importlib.import_module("numpy")
onnx: Any = importlib.import_module("onnx")
helper, numpy_helper = onnx.helper, onnx.numpy_helper

#: Number of DETR's channels, and of its attention heads.
WIDTH, HEADS = 256, 8

#: Settings of transformers that the weights do not reveal, with the values for which the graphs are right.
ASSUMED: dict[str, dict[str, object]] = {
    "resnet": {"hidden_act": "relu", "downsample_in_first_stage": False, "downsample_in_bottleneck": False},
    "detr": {
        "activation_function": "relu",
        "d_model": WIDTH,
        "decoder_attention_heads": HEADS,
        "dilation": False,
        "encoder_attention_heads": HEADS,
        "position_embedding_type": "sine",
    },
}


class Graph:
    """Builds an ONNX graph from named weights. Methods take and return the names of tensors."""

    def __init__(self, weights: Mapping[str, Any]) -> None:
        self.weights = weights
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

    def places(self, image: str) -> str:
        """Encodes the row and the column of each feature as alternating sines and cosines."""
        channels = numpy.arange(WIDTH // 2)
        speeds, phases = 2 * numpy.pi / 10000 ** (channels // 2 * 4 / WIDTH), channels % 2 * numpy.pi / 2
        ones = self.add("Expand", self.constant(1), self.add("Shape", image, start=2))
        waves = []
        for axis in 0, 1:
            counts = self.reshape(self.add("CumSum", ones, self.constant(axis, "int64")), -1, 1)
            angles = self.add("Mul", self.add("Div", counts, self.add("ReduceMax", counts)), self.constant(speeds))
            waves.append(self.add("Sin", self.add("Add", angles, self.constant(phases))))
        return self.add("Concat", *waves, axis=1)

    def model(self, *names: str) -> Any:
        pixels = helper.make_tensor_value_info("pixels", onnx.TensorProto.FLOAT, [1, 3, "height", "width"])
        outputs = [helper.make_tensor_value_info(name, onnx.TensorProto.FLOAT, None) for name in names]
        values = [numpy_helper.from_array(value, name) for name, value in self.weights.items() if value.ndim]
        graph = helper.make_graph(self.nodes, "model", [pixels], outputs, values)
        return helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)


def _as_in_timm(name: str) -> str:
    """Returns timm's name for a weight of a ResNet of transformers."""
    name = name.replace("resnet.embedder.embedder.", "layer.0.").replace("classifier.1.", "fc.")
    name = re.sub(r"resnet\.encoder\.stages\.(\d+)\.layers", lambda it: f"layer{int(it[1]) + 1}", name)
    name = re.sub(r"layer\.(\d)\.convolution", lambda it: f"conv{int(it[1]) + 1}", name)
    name = re.sub(r"layer\.(\d)\.normalization", lambda it: f"bn{int(it[1]) + 1}", name)
    return name.replace("shortcut.convolution", "downsample.0").replace("shortcut.normalization", "downsample.1")


def classifier(weights: Mapping[str, Any]) -> Any:
    """Returns the model of a ResNet."""
    graph = Graph({_as_in_timm(name): value for name, value in weights.items()})
    features = graph.add("Flatten", graph.add("GlobalAveragePool", graph.resnet("")))
    return graph.model(graph.linear(features, "fc"))


def detector(weights: Mapping[str, Any]) -> Any:
    """Returns the model of DETR (Carion et al., ECCV 2020)."""
    graph = Graph(weights)
    image = graph.apply("Conv", graph.resnet("model.backbone.conv_encoder.model."), "model.input_projection")
    places = graph.places(image)
    image = graph.transformer("model.encoder", graph.add("Transpose", graph.reshape(image, WIDTH, -1)), places)
    queries = "model.query_position_embeddings.weight"
    objects = graph.transformer("model.decoder", graph.constant(graph.weights[queries] * 0), queries, (image, places))
    boxes = objects = graph.apply("LayerNormalization", objects, "model.decoder.layernorm")
    for number, activation in enumerate(["Relu", "Relu", "Sigmoid"]):
        boxes = graph.add(activation, graph.linear(boxes, f"bbox_predictor.layers.{number}"))
    return graph.model(graph.linear(objects, "class_labels_classifier"), boxes)


def converter_for(config: Mapping[str, Any]) -> Callable[[Mapping[str, Any]], Any] | None:
    """Returns the function that converts the weights of a model with this config.json."""
    kind = config.get("model_type")
    if re.fullmatch(r"resnet\d+", config.get("architecture", "")) and config.get("global_pool", "avg") == "avg":
        return None if config.get("model_args") else classifier
    if kind in ASSUMED and all(config.get(name, value) == value for name, value in ASSUMED[kind].items()):
        return detector if kind == "detr" else classifier
    return None
