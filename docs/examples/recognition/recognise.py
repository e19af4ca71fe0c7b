#!/usr/bin/env python3
"""Prints what photos show: recognise.py MODEL PHOTO...

MODEL is a directory with an image classifier, as on Hugging Face: `model.onnx`, and `config.json` with the labels.
Needs the packages mesh, numpy, onnxruntime and pillow.
"""

import functools
import itertools
import json
import sys
from pathlib import Path

import numpy
import onnxruntime
from PIL import Image

import mesh


#: Number of photos in one call, which loads the model once.
BATCH = 64


def load(model):
    """Loads the model."""
    options = onnxruntime.SessionOptions()
    # mesh runs one process per core.
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    return onnxruntime.InferenceSession(str(model), options, providers=["CPUExecutionProvider"])


def recognise(photos, model):
    """Returns the most likely label of each photo."""
    session = load(model)
    return [label(photo, session) for photo in photos]


def label(photo, session):
    """Returns the number of the most likely label, and its probability."""
    image = Image.open(photo).convert("RGB")
    edge = min(image.size)
    left, top = (image.width - edge) // 2, (image.height - edge) // 2
    image = image.resize((224, 224), Image.Resampling.BICUBIC, (left, top, left + edge, top + edge))
    pixels = (numpy.asarray(image, "float32") / 255 - (0.485, 0.456, 0.406)) / (0.229, 0.224, 0.225)
    name = session.get_inputs()[0].name
    scores = session.run(None, {name: pixels.transpose(2, 0, 1)[None].astype("float32")})[0][0]
    chances = numpy.exp(scores - scores.max())
    best = int(chances.argmax())
    return best, float(chances[best] / chances.sum())


def main(model, *photos):
    labels = json.loads(Path(model, "config.json").read_text())["id2label"]
    classifier = mesh.File(Path(model, "model.onnx"))
    files = [mesh.File(photo) for photo in photos]
    batches = [files[start : start + BATCH] for start in range(0, len(files), BATCH)]
    results = mesh.map(functools.partial(recognise, model=classifier), batches)
    for photo, (number, chance) in zip(photos, itertools.chain.from_iterable(results)):
        print(f"{photo}: {labels[str(number)]} ({chance:.0%})")


if __name__ == "__main__":
    try:
        main(*sys.argv[1:] or sys.exit(__doc__))
    except OSError as error:
        sys.exit(error)
