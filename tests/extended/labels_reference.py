"""The comparisons of `tests/extended/labels`. The argument is a Python with mesh-compute[labels] and scikit-image."""

import csv
import json
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy
import timm.data
import transformers
from mesh import _preparation, _recognition
from PIL import Image

PYTHON = sys.argv[1]
DATA = next(Path(PYTHON).parents[1].glob("lib/*/site-packages/skimage/data"))

MODELS = {
    "microsoft/resnet-50": "image-classification",
    "timm/resnet18.a1_in1k": "image-classification",
    "facebook/detr-resnet-50": "object-detection",
}

PROCESSORS = "Beit Bit CLIP ConvNext DeiT MobileNetV1 MobileNetV2 Siglip ViT".split()
DETECTORS = "ConditionalDetr DeformableDetr Detr Yolos".split()


def configurations(draw):
    """Yields the defaults of each processor, random changes of them, and random settings of timm."""
    for name in [*PROCESSORS, *DETECTORS, "RTDetr"]:
        yield {"image_processor_type": f"{name}ImageProcessor"}
        for _ in range(20):
            edge = draw.randint(80, 120)
            fixed, limited = {"height": edge, "width": 99}, {"shortest_edge": edge, "longest_edge": 150}
            sizes = [edge, fixed, limited] + [{"shortest_edge": edge}] * (name in PROCESSORS)
            sizes = {"ConvNext": [edge, {"shortest_edge": edge}], "RTDetr": [fixed]}.get(name, sizes)
            changes = {"resample": draw.randrange(4), "do_normalize": False, "do_rescale": False, "crop_pct": 0.9}
            changes |= {"rescale_factor": 1 / 128, "image_mean": [0.1, 0.2, 0.3], "do_resize": False}
            config = {"size": draw.choice(sizes), **dict(draw.sample(list(changes.items()), 2))}
            if name in PROCESSORS and name != "ConvNext" and draw.random() < 0.5:
                config |= {"do_center_crop": True, "crop_size": draw.choice([31, {"height": 30, "width": 35}])}
            yield {"image_processor_type": f"{name}ImageProcessor", **config}
    for _ in range(40):
        yield {
            "input_size": [3, *[draw.randint(30, 90)] * 2],
            "crop_pct": draw.choice([0.875, 0.95, 1.0]),
            "crop_mode": draw.choice(["center", "squash"]),
            "interpolation": draw.choice(["bilinear", "bicubic"]),
        }


def reference_pixels(config, image):
    if "input_size" in config:
        return timm.data.create_transform(**timm.data.resolve_data_config(pretrained_cfg=config))(image).numpy()[None]
    processor = getattr(transformers, config["image_processor_type"] + "Pil").from_dict(config)
    return processor(image, return_tensors="np")["pixel_values"]


def compare_preparations():
    """Returns the number of configurations for which the inputs of a model differ."""
    seed = int(os.environ.get("MESH_TESTS_SEED", 1))
    noise = numpy.random.default_rng(seed)
    configs = configurations(random.Random(seed))
    cases = [(it, noise.integers(256, size=(*noise.integers(40, 160, 2), 3), dtype="uint8")) for it in configs]
    wrong = 0
    for config, picture in cases:
        # In this process, because the versions of Pillow resize differently.
        if "input_size" in config:
            steps = _preparation.of_timm(config)
        else:
            steps = _preparation.of_transformers(config, "", _preparation.Preparation())
        ours = _recognition.pixels_of(Image.fromarray(picture), steps)
        theirs = reference_pixels(config, Image.fromarray(picture))
        if ours.shape != theirs.shape or not numpy.allclose(ours, theirs, atol=1e-4):
            print(f"DIFFERENT: {picture.shape} gives {ours.shape} and {theirs.shape} with {json.dumps(config)}")
            wrong += 1
    print(f"preparations: {len(cases) - wrong} of {len(cases)} give the pixels of the reference", flush=True)
    return wrong


def write_photos(place):
    """Writes ten photos with ten shapes."""
    cat, cup, bike, person, grey = (
        Image.open(DATA / f"{it}.png") for it in ("chelsea", "coffee", "motorcycle_left", "astronaut", "camera")
    )
    tower = Image.new("RGB", (450, 900))
    for row, part in enumerate([cat, cup, bike]):
        tower.paste(part.resize((450, 300)), (0, 300 * row))
    tower.save(place / "tower.png")
    cat.save(place / "cat.png")
    person.save(place / "square.png")
    grey.crop((0, 0, 431, 512)).save(place / "grey.png")
    bike.crop((0, 120, 741, 330)).save(place / "panorama.jpg")
    bike.resize((4032, 2268), box=(0, 50, 741, 467)).save(place / "large.jpg")
    cup.resize((120, 90), box=(30, 0, 563, 400)).save(place / "small.png")
    person.crop((130, 0, 311, 512)).save(place / "strip.webp")
    Image.open(DATA / "rocket.jpg").crop((60, 0, 593, 427)).save(place / "rocket.jpg")
    orientation = Image.Exif()
    orientation[0x0112] = 6
    cup.crop((140, 0, 440, 400)).rotate(90, expand=True).save(place / "turned.jpg", exif=orientation)


def compare_labels(model, task, place):
    """Returns the number of photos for which the labels differ, or their probabilities or boxes."""
    table = subprocess.check_output([PYTHON, "-m", "mesh.labels", "-q", "--model", model, place], text=True)
    rows = [row for row in csv.DictReader(table.splitlines()) if row["label"]]
    pipeline = transformers.pipeline(task, model=model)
    options = {"threshold": 0.9} if task == "object-detection" else {"top_k": 1}
    wrong = chance_max = edge_max = 0
    for photo in map(str, sorted(place.iterdir())):
        size = transformers.image_utils.load_image(photo).size
        found = pipeline(photo, **options)
        boxes = ([min(max(edge, 0), end) for edge, end in zip(it.get("box", {}).values(), size * 2)] for it in found)
        theirs = sorted((it["label"], box, it["score"]) for it, box in zip(found, boxes))
        own = (list(row.values())[2:] for row in rows if row["file"] == photo)
        ours = sorted((label, [int(it) for it in box if it], float(chance)) for label, chance, *box in own)
        chance = max((abs(one[2] - other[2]) for one, other in zip(ours, theirs)), default=0)
        edge = max((abs(a - b) for one, other in zip(ours, theirs) for a, b in zip(one[1], other[1])), default=0)
        chance_max, edge_max = max(chance_max, chance), max(edge_max, edge)
        # The pipelines resize with torchvision, which rounds differently from Pillow.
        if [it[0] for it in ours] != [it[0] for it in theirs] or chance > 0.02 or edge > 1 + max(size) / 500:
            print(f"DIFFERENT: {photo}: {ours} instead of {theirs}")
            wrong += 1
    figures = f"probabilities within {chance_max:.4f}, edges within {edge_max} pixels"
    print(f"{model}: {10 - wrong} of 10 photos agree; {len(rows)} labels, {figures}", flush=True)
    return wrong


def main():
    transformers.logging.set_verbosity_error()
    transformers.logging.disable_progress_bar()
    wrong = compare_preparations()
    with tempfile.TemporaryDirectory() as scratch:
        os.environ["MESH_HOME"] = f"{scratch}/home"
        (place := Path(scratch, "photos")).mkdir()
        write_photos(place)
        wrong += sum(compare_labels(model, task, place) for model, task in MODELS.items())
    return int(wrong > 0)


if __name__ == "__main__":
    sys.exit(main())
