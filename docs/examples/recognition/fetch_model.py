#!/usr/bin/env python3
"""Downloads a model for recognise.py from Hugging Face, and converts it: fetch_model.py KIND DIRECTORY

  classifier   ResNet-18 (46 MB, Apache-2.0), which names the subject of a photo
  detector     DETR (167 MB, Apache-2.0), which finds all objects and their places

Needs the packages huggingface_hub, onnx and safetensors. The usual converters would need PyTorch.
"""

import itertools
import json
import sys
from pathlib import Path

import numpy
import onnx
from huggingface_hub import hf_hub_download
from onnx import TensorProto, helper, numpy_helper
from safetensors.numpy import load_file

#: Number of DETR's channels, and of its attention heads.
WIDTH, HEADS = 256, 8


class Graph:
    """Builds an ONNX graph from named weights. Methods take and return the names of tensors."""

    def __init__(self, repository):
        self.weights = load_file(hf_hub_download(repository, "model.safetensors"))
        self.nodes = []

    def add(self, kind, *inputs, **options):
        self.nodes.append(helper.make_node(kind, inputs, [f"step{len(self.nodes)}"], **options))
        return self.nodes[-1].output[0]

    def constant(self, value, kind="float32"):
        return self.add("Constant", value=numpy_helper.from_array(numpy.asarray(value, kind)))

    def reshape(self, last, *shape):
        return self.add("Reshape", last, self.constant(shape, "int64"))

    def apply(self, kind, last, name, **options):
        return self.add(kind, last, f"{name}.weight", f"{name}.bias", **options)

    def linear(self, last, name):
        return self.apply("Gemm", last, name, transB=1)

    def numbered(self, prefix, start=0):
        """Yields the names of the layers that a number after `prefix` distinguishes."""
        names = (f"{prefix}{number}" for number in itertools.count(start))
        return itertools.takewhile(lambda name: any(key.startswith(f"{name}.") for key in self.weights), names)

    def convolution(self, last, conv, norm, stride):
        size = self.weights[f"{conv}.weight"].shape[-1]
        last = self.add("Conv", last, f"{conv}.weight", strides=[stride] * 2, pads=[size // 2] * 4)
        parts = (f"{norm}.{part}" for part in ("weight", "bias", "running_mean", "running_var"))
        return self.add("BatchNormalization", last, *parts)

    def resnet(self, prefix):
        """Returns the features of the input, one for 32 x 32 pixels (He et al., CVPR 2016)."""
        last = self.add("Relu", self.convolution("pixels", f"{prefix}conv1", f"{prefix}bn1", 2))
        last = self.add("MaxPool", last, kernel_shape=[3, 3], strides=[2, 2], pads=[1] * 4)
        for layer in self.numbered(f"{prefix}layer", 1):
            for block in self.numbered(f"{layer}."):
                last = self.residual(last, block, 2 if block.endswith(".0") and not layer.endswith("1") else 1)
        return last

    def residual(self, last, block, stride):
        short, convs = last, list(self.numbered(f"{block}.conv", 1))
        if f"{block}.downsample.0.weight" in self.weights:
            short = self.convolution(last, f"{block}.downsample.0", f"{block}.downsample.1", stride)
        for conv in convs:
            last = self.convolution(last, conv, f"{block}.bn{conv[-1]}", stride if conv == convs[-2] else 1)
            last = self.add("Relu", self.add("Add", last, short) if conv == convs[-1] else last)
        return last

    def attention(self, name, last, places, source, source_places):
        def heads(tensor, part, order):
            split = self.reshape(self.linear(tensor, f"{name}.{part}_proj"), -1, HEADS, WIDTH // HEADS)
            return self.add("Transpose", split, perm=order)

        queries = heads(self.add("Add", last, places), "q", [1, 0, 2])
        keys = heads(self.add("Add", source, source_places), "k", [1, 2, 0])
        scores = self.add("Div", self.add("MatMul", queries, keys), self.constant((WIDTH / HEADS) ** 0.5))
        mixed = self.add("MatMul", self.add("Softmax", scores), heads(source, "v", [1, 0, 2]))
        mixed = self.linear(self.reshape(self.add("Transpose", mixed, perm=[1, 0, 2]), -1, WIDTH), f"{name}.out_proj")
        return self.apply("LayerNormalization", self.add("Add", last, mixed), f"{name}_layer_norm")

    def transformer(self, name, last, places, encoded=None):
        for layer in self.numbered(f"{name}.layers."):
            last = self.attention(f"{layer}.self_attn", last, places, last, places)
            if encoded:
                last = self.attention(f"{layer}.encoder_attn", last, places, *encoded)
            step = self.linear(self.add("Relu", self.linear(last, f"{layer}.fc1")), f"{layer}.fc2")
            last = self.apply("LayerNormalization", self.add("Add", last, step), f"{layer}.final_layer_norm")
        return last

    def model(self, size, *outputs):
        pixels = helper.make_tensor_value_info("pixels", TensorProto.FLOAT, [1, 3, *size])
        outputs = [helper.make_tensor_value_info(name, TensorProto.FLOAT, None) for name in outputs]
        values = [numpy_helper.from_array(value, name) for name, value in self.weights.items() if value.ndim]
        graph = helper.make_graph(self.nodes, "model", [pixels], outputs, values)
        return helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)


def classifier():
    """Returns the model, and a repository that has the names of its labels."""
    graph = Graph("timm/resnet18.a1_in1k")
    features = graph.add("Flatten", graph.add("GlobalAveragePool", graph.resnet("")))
    return graph.model((224, 224), graph.linear(features, "fc")), "microsoft/resnet-50"


def waves(count):
    """Encodes the positions along one axis as alternating sines and cosines."""
    channels = numpy.arange(WIDTH // 2)
    turns = numpy.arange(1, count + 1)[:, None] / count / 10000 ** (channels // 2 * 4 / WIDTH)
    return numpy.sin(2 * numpy.pi * (turns + channels % 2 / 4))


def detector(rows=15, columns=20, repository="facebook/detr-resnet-50"):
    """Returns the same for DETR (Carion et al., ECCV 2020)."""
    graph = Graph(repository)
    image = graph.apply("Conv", graph.resnet("model.backbone.conv_encoder.model."), "model.input_projection")
    places = graph.constant([[*row, *column] for row in waves(rows) for column in waves(columns)])
    image = graph.transformer("model.encoder", graph.add("Transpose", graph.reshape(image, WIDTH, -1)), places)
    queries = "model.query_position_embeddings.weight"
    objects = graph.transformer("model.decoder", graph.constant(graph.weights[queries] * 0), queries, (image, places))
    boxes = objects = graph.apply("LayerNormalization", objects, "model.decoder.layernorm")
    for number, activation in enumerate(["Relu", "Relu", "Sigmoid"]):
        boxes = graph.add(activation, graph.linear(boxes, f"bbox_predictor.layers.{number}"))
    return graph.model((32 * rows, 32 * columns), graph.linear(objects, "class_labels_classifier"), boxes), repository


KINDS = {"classifier": classifier, "detector": detector}


def main(kind, directory):
    model, repository = KINDS[kind]()
    labels = json.loads(Path(hf_hub_download(repository, "config.json")).read_text())["id2label"]
    Path(directory).mkdir(parents=True, exist_ok=True)
    Path(directory, "config.json").write_text(json.dumps({"id2label": labels}))
    onnx.save(model, Path(directory, "model.onnx"))


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] not in KINDS:
        sys.exit(__doc__)
    try:
        main(*sys.argv[1:])
    except OSError as error:
        sys.exit(f"fetch_model.py: {error}")
