#!/usr/bin/env python3
"""Prints what photos show: recognise.py MODEL PHOTO...

MODEL is a directory from fetch_model.py: `model.onnx`, and `config.json` with the labels. A detector also prints the
left, top, right and bottom edge of each object, in pixels.
Needs the packages mesh, numpy, onnxruntime and pillow.
"""

import functools
import itertools
import json
import sys
from pathlib import Path

import numpy
import onnxruntime
from PIL import Image, ImageOps

import mesh


#: Number of photos in one call, which loads the model once. With ResNet-18, its start is then a tenth of its time.
BATCH = 128

#: Probability from which an object counts as detected.
CERTAIN = 0.9


def load(model):
    """Loads the model."""
    options = onnxruntime.SessionOptions()
    # mesh runs one process per core.
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    return onnxruntime.InferenceSession(str(model), options, providers=["CPUExecutionProvider"])


def recognise(photos, model):
    """Returns the objects in each photo (number of the label, probability, edges), or why it cannot be read."""
    session = load(model)
    find = classify if len(session.get_outputs()) == 1 else detect
    results = []
    for photo in photos:
        try:
            results.append(find(ImageOps.exif_transpose(Image.open(photo)).convert("RGB"), session))
        except OSError:
            results.append("not a complete image; convert it to JPEG or PNG")
    return results


def evaluate(image, session, fit):
    """Returns the probabilities of all labels, one row for each object, and the other outputs of the model."""
    [source] = session.get_inputs()
    height, width = (edge if isinstance(edge, int) else 224 for edge in source.shape[2:])
    pixels = (numpy.asarray(fit(image, (width, height))) / 255 - (0.485, 0.456, 0.406)) / (0.229, 0.224, 0.225)
    scores, *others = session.run(None, {source.name: pixels.transpose(2, 0, 1)[None].astype("float32")})
    chances = numpy.exp(scores - scores.max(1, keepdims=True))
    return chances / chances.sum(1, keepdims=True), *others


def classify(image, session):
    [chances] = evaluate(image, session, ImageOps.fit)
    return [(int(chances.argmax()), float(chances.max()), [])]


def detect(image, session):
    chances, boxes = evaluate(image, session, Image.Image.resize)
    centres, sizes = boxes[:, :2], boxes[:, 2:]
    edges = numpy.hstack([centres - sizes / 2, centres + sizes / 2]).clip(0, 1) * (image.size * 2)
    # The last label stands for no object.
    found = [(int(row.argmax()), float(row.max()), box.astype(int).tolist()) for row, box in zip(chances[:, :-1], edges)]
    return sorted((it for it in found if it[1] > CERTAIN), key=lambda it: -it[1])


def main(model, *photos):
    """Returns true if a photo could not be read."""
    labels = json.loads(Path(model, "config.json").read_text())["id2label"]
    files = [mesh.File(photo) for photo in photos]
    # A few photos at the end are not worth a call of their own.
    starts = range(0, max(len(files) - BATCH // 4, 1), BATCH)
    batches = [files[start:end] for start, end in zip(starts, [*starts[1:], None])]
    results = mesh.map(functools.partial(recognise, model=mesh.File(Path(model, "model.onnx"))), batches)
    has_failed = False
    for photo, objects in zip(photos, itertools.chain.from_iterable(results)):
        if isinstance(objects, str):
            print(f"recognise.py: {photo}: {objects}", file=sys.stderr)
            has_failed = True
            continue
        texts = (f"{labels[str(label)]} ({chance:.0%}) {edges or ''}".rstrip() for label, chance, edges in objects)
        print(f"{photo}: {'; '.join(texts) or 'nothing'}")
    return has_failed


if __name__ == "__main__":
    try:
        sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 2 else __doc__)
    except (OSError, mesh.Error) as error:
        sys.exit(f"recognise.py: {error}")
