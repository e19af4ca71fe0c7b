"""`mesh-label` with tiny models. `tests/extended/labels` compares it with transformers and timm."""

import csv
import json
from pathlib import Path

import mesh
import pytest
from mesh import labels

numpy, onnx, Image, _models, _recognition = (
    pytest.importorskip(name, reason="run tests/prepare/python to install it")
    for name in ("numpy", "onnx", "PIL.Image", "mesh._models", "mesh._recognition")
)

COLOUR = "(float[1,3,h,w] x) => (float[1,3] y) { p = GlobalAveragePool(x) y = Flatten(p) }"
DETR = {"image_processor_type": "DetrImageProcessor", "size": {"shortest_edge": 800, "longest_edge": 1333}}
RESNET = {"feature_extractor_type": "ConvNextFeatureExtractor", "crop_pct": 0.875, "size": 224}


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Image.new("RGB", (200, 100), "red").save("photo.png")


@pytest.fixture
def serially(monkeypatch):
    monkeypatch.setattr(mesh, "map", lambda function, items, **_: map(function, items))


def write_model(settings, graph=COLOUR, **config):
    Path("model").mkdir(exist_ok=True)
    onnx.save(onnx.parser.parse_model(f'<ir_version: 8, opset_import: ["": 17]> m {graph}'), "model/model.onnx")
    Path("model/config.json").write_text(json.dumps({"id2label": {0: "red", 1: "green", 2: "blue"}, **config}))
    if settings is not None:
        Path("model/preprocessor_config.json").write_text(json.dumps(settings))
    return Path("model")


def label(capfd, source="photo.png"):
    status = labels.main(["-q", "--model=model", source])
    table, said = capfd.readouterr()
    return status, list(csv.reader(table.splitlines()))[1:], said


@pytest.mark.parametrize(
    "settings, config, size, resized, window",
    [
        (DETR, {}, (640, 480), (1066, 800), None),
        (DETR, {}, (450, 900), (666, 1333), None),
        ({"size": 600, "max_size": 1000}, {"model_type": "detr"}, (900, 300), (1000, 333), None),
        ({**DETR, "image_processor_type": "YolosImageProcessor"}, {}, (640, 480), (1056, 800), None),
        (RESNET, {}, (640, 480), (341, 256), (58, 16, 282, 240)),
        ({**RESNET, "size": 384}, {}, (640, 480), (384, 384), None),
        ({"size": {"height": 384, "width": 200}}, {}, (640, 480), (200, 384), None),
        ({"image_processor_type": "DeiTImageProcessorFast"}, {}, (640, 480), (256, 256), (16, 16, 240, 240)),
        ({"do_resize": False}, {}, (64, 48), (64, 48), None),
        (None, {"pretrained_cfg": {"crop_pct": 0.95}}, (640, 480), (313, 235), (44, 6, 268, 230)),
        (None, {}, (200, 100), (448, 224), (112, 0, 336, 224)),
    ],
)
def test_a_picture_gets_the_size_of_the_configuration(settings, config, size, resized, window):
    steps = _models.model_in(write_model(settings, **config)).preparation
    assert (steps.resized(size), steps.window(resized)) == (resized, window or (0, 0, *resized))


@pytest.mark.parametrize(
    "settings, values",
    [
        ({"image_processor_type": "ViTImageProcessor"}, [1, -1, -1]),
        ({"do_normalize": False}, [1, 0, 0]),
        ({"do_rescale": False, "image_mean": [5, 10, 20], "image_std": 2}, [125, -5, -10]),
        ({"do_normalize": False, "rescale_factor": 2}, [510, 0, 0]),
    ],
)
def test_a_picture_gets_the_values_of_the_configuration(settings, values):
    steps = _models.model_in(write_model(settings)).preparation
    assert list(_recognition.pixels_of(Image.open("photo.png"), steps)[0, :, 0, 0]) == pytest.approx(values)


@pytest.mark.parametrize(
    "settings, graph, message",
    [
        ({"image_processor_type": "NewImageProcessor"}, COLOUR, "does not know: image_processor_type = 'New"),
        ({"do_flip_channel_order": True}, COLOUR, "does not know: do_flip_channel_order"),
        ({"size": {"max_height": 8, "max_width": 8}}, COLOUR, "does not know: size"),
        ({"size": 10**6}, COLOUR, "does not know: size"),
        ({"image_std": [1, 0, 1]}, COLOUR, "does not know: image_std"),
        ({"do_resize": "false"}, COLOUR, "does not know: do_resize"),
        ([], COLOUR, "is no table in JSON"),
        (DETR, COLOUR.replace("h,w", "8,9"), "takes only 9 x 8"),
        ({}, COLOUR.replace("3,h,w", "8,8,3"), "needs other inputs"),
        ({}, "(float[1,3,h,w] x) => (float[1,3,h,w] y) { y = Relu(x) }", "neither one row of scores"),
    ],
)
def test_an_unknown_preparation_is_an_error(settings, graph, message, serially, capfd):
    write_model(settings, graph)
    status, rows, said = label(capfd)
    assert (status, rows) == (1, []) and message in said


@pytest.mark.parametrize("kind, found", [("detr", ["green"]), ("rt_detr", ["blue", "green"])])
def test_a_detector_locates_objects_in_the_photo(kind, found, serially, capfd):
    graph = """(float[1,3,h,w] x, int64[1,h,w] pixel_mask) => (float[1,2,3] y, float[1,2,4] z) {
        y = Constant<value = float[1,2,3] {0, 8, 0, 0, 0, 9}>()
        z = Constant<value = float[1,2,4] {0.5, 0.5, 0.5, 1, 0.5, 0.5, 0.5, 1}>() }"""
    write_model({"size": {"shortest_edge": 16}, "do_center_crop": True, "crop_size": 16}, graph, model_type=kind)
    assert [[row[2], *row[4:]] for row in label(capfd)[1]] == [[it, "75", "0", "125", "100"] for it in found]


@pytest.mark.parametrize("suffix", ["jpg", "png", "webp", "tif", "avif", "heic"])
def test_a_photo_is_read_upright(suffix):
    upright = Image.new("RGB", (64, 96))
    upright.paste("white", (0, 0, 32, 32))
    turns = "FLIP_LEFT_RIGHT ROTATE_180 FLIP_TOP_BOTTOM TRANSPOSE ROTATE_90 TRANSVERSE ROTATE_270".split()
    for orientation, turn in enumerate(turns, 2):
        exif = Image.Exif()
        exif[0x0112] = orientation
        upright.transpose(Image.Transpose[turn]).save(f"a.{suffix}", exif=exif.tobytes())
        assert abs(numpy.asarray(_recognition.read(f"a.{suffix}")[0], int) - numpy.asarray(upright)).mean() < 3


@pytest.mark.parametrize(
    "mode, value, suffix, options, grey",
    [
        ("I;16", 100 * 257, "png", {}, 100),
        ("I;16B", 100 * 257, "tif", {}, 100),
        ("I;16", 100 * 257, "heic", {}, 100),
        ("I", 100 * 257, "ppm", {}, 100),
        ("F", 0.4, "tif", {}, 102),
        ("I;16", 7, "png", {"transparency": 7}, 255),
        ("RGBA", (0, 0, 0, 55), "png", {}, 200),
        ("LA", (0, 0), "png", {}, 255),
        ("P", 0, "gif", {"transparency": 0}, 255),
        ("CMYK", (0, 0, 0, 155), "jpg", {}, 100),
    ],
)
def test_a_photo_is_read_with_the_colours_that_it_shows(mode, value, suffix, options, grey):
    Image.new(mode, (64, 64), value).save(f"a.{suffix}", **options)
    assert _recognition.read(f"a.{suffix}")[0].getpixel((0, 0)) == pytest.approx((grey,) * 3, abs=2)


def test_each_file_of_a_folder_is_labelled_or_named(capfd):
    write_model(RESNET)
    Path("all").mkdir()
    colours = {"all/a.HEIC": "green", "all/b.avif": "blue", "all/pages.tif": "red"}
    for name, colour in colours.items():
        image = Image.new("RGB", (64, 64), colour)
        image.save(name, save_all=True, append_images=[image] * ("pages" in name))
    for name in "a.HEIC", "b.avif":
        Path(f"all/cut-{name}").write_bytes(Path("all", name).read_bytes()[:-20])
    Image.new("RGB", (1, 9000)).save("all/thread.png")
    Image.new("F", (8, 8), -3).save("all/depth.tif")
    Path("all/raw.dng").touch()
    Path("all/gone.jpg").symlink_to("nowhere")
    Path("all/loop").symlink_to(".")
    status, rows, said = label(capfd, "all")
    assert status == 1 and {row[0]: row[2] for row in rows} == colours
    assert {str(it) for it in Path("all").iterdir() if f"'{it}'" not in said} == {"all/a.HEIC", "all/b.avif"}
