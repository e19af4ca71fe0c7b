"""The examples in `docs/examples` give the results of a serial run, on a real clip and with a real model."""

import importlib.util
import json
import os
import re
import runpy
import shutil
import subprocess
import time
from collections import Counter
from pathlib import Path

import pytest

import mesh
from mesh._program import program

EXAMPLES = Path(__file__).parents[3] / "docs/examples"
skvideo = importlib.util.find_spec("skvideo")
imageio_ffmpeg = pytest.importorskip("imageio_ffmpeg", reason="run tests/prepare/python to install what the examples need")


@pytest.fixture(scope="module")
def clip():
    """250 frames of a street."""
    return Path(skvideo.origin).parent / "datasets/data/bikes.mp4"


@pytest.fixture(scope="module", autouse=True)
def ffmpeg():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FFMPEG", imageio_ffmpeg.get_ffmpeg_exe())
        yield imageio_ffmpeg.get_ffmpeg_exe()


def serially(function, items, **options):
    return map(function, items)


def frames(ffmpeg, video):
    command = [ffmpeg, "-loglevel", "error", "-i", video, "-map", "0:v", "-f", "framehash", "-"]
    return [line for line in subprocess.check_output(command, text=True).splitlines() if line[0] != "#"]


def one_by_one(line, pieces, **options):
    for piece in pieces:
        subprocess.run(line.replace("{.}", Path(piece).stem).replace("{}", piece), shell=True, **options)


def test_video(anywhere, clip, ffmpeg, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    main = runpy.run_path(str(EXAMPLES / "video/encode.py"))["main"]
    # This part of Big Buck Bunny has a single key frame.
    subprocess.run([ffmpeg, "-i", clip.with_name("bigbuckbunny.mp4"), "-frames:v", "18", "-c", "copy", "bunny.mp4"], check=True)
    # This one begins with frames that players skip.
    subprocess.run([ffmpeg, "-ss", "1", "-i", clip.with_name("carphone_distorted.mp4"), "-c", "copy", "cut.mp4"], check=True)
    for source, count, options in [
        (clip, 250, []),
        ("cut.mp4", 90, []),
        ("bunny.mp4", 18, ["--encoder=vpxenc", "--frames=6"]),
    ]:
        main(source, "parallel.mkv", *options)
        with monkeypatch.context() as patch:
            patch.setattr(mesh, "xargs", one_by_one)
            main(source, "serial.mkv", *options)
        assert Path("parallel.mkv").read_bytes() == Path("serial.mkv").read_bytes()
        assert len(frames(ffmpeg, "parallel.mkv")) == count


def test_each_frame_keeps_its_time_and_its_shape(clip, ffmpeg, tmp_path, monkeypatch):
    def shown(video):
        said = subprocess.run([ffmpeg, "-i", video, "-vf", "showinfo", "-f", "null", "-"], capture_output=True, text=True).stderr
        return [float(part) for parts in re.findall(r"pts_time:(\S+).* s:(\d+)x", said) for part in parts]

    monkeypatch.chdir(tmp_path)
    main = runpy.run_path(str(EXAMPLES / "video/encode.py"))["main"]
    for before, after in [
        ([], ["-x264-params", "open-gop=1:keyint=10:b-adapt=0"]),
        ([], ["-vf", "select='lt(n,30)+not(mod(n,10))'", "-fps_mode", "vfr", "-g", "5"]),
        (["-display_rotation", "90"], ["-c", "copy"]),
    ]:
        subprocess.run([ffmpeg, "-y", *before, "-i", clip.with_name("carphone_distorted.mp4"), *after, "in.mp4"], check=True)
        main("in.mp4", "out.mkv")
        assert shown("out.mkv") == pytest.approx(shown("in.mp4"), abs=0.002) != []
    with pytest.raises(SystemExit):
        main("out.mkv", "./out.mkv")


@mesh.thunk
def fibonacci(n):
    return n if n < 2 else mesh.thunk(sum)([fibonacci(n - 1), fibonacci(n - 2)])


def test_thunks_that_return_thunks(anywhere, capfd):
    pages = sorted(EXAMPLES.parent.glob("s*.md"))[:3]
    runpy.run_path(str(EXAMPLES / "word_count/count.py"))["main"](*pages)
    words = Counter(word for page in pages for word in page.read_text().lower().split())
    assert capfd.readouterr().out.splitlines() == [f"{number} {word}" for word, number in words.most_common(10)]
    runpy.run_path(str(EXAMPLES / "merge_sort/sort.py"))["main"](pages[0], 100)
    assert capfd.readouterr().out.splitlines() == sorted(pages[0].read_text().splitlines())
    assert fibonacci(4).result() == 3


def test_submitted_calls_run_before_anybody_waits(members, monkeypatch):
    def stamp(number):
        return 1 / number, time.time()

    monkeypatch.setenv("MESH_HOME", members.homes[0])
    job = mesh.submit(stamp, [1, 2, 0], chunksize=3)
    subprocess.run([program(), "attach", "--keep", job], check=False)
    ended, results = time.time(), mesh.map(stamp, [2, 1, 0])
    assert [(value, at < ended) for value, at in (next(results), next(results))] == [(0.5, True), (1, True)]
    with pytest.raises(ZeroDivisionError):
        next(results)
    assert job not in members.call(0, "jobs") and mesh.submit(stamp, [1, 2]) is None


@pytest.fixture(scope="module")
def models(tmp_path_factory):
    place = tmp_path_factory.mktemp("models")
    fetch = runpy.run_path(str(EXAMPLES / "recognition/fetch_model.py"))["main"]
    try:
        for kind in "classifier", "detector":
            fetch(kind, place / kind)
    except OSError as error:
        pytest.skip(f"the models cannot be downloaded: {error}")
    yield place
    shutil.rmtree(place)


def test_recognition(models, anywhere, clip, ffmpeg, tmp_path, monkeypatch, capfd):
    bunny = clip.with_name("bigbuckbunny.mp4")
    subprocess.run([ffmpeg, "-loglevel", "error", "-i", bunny, "-frames:v", "3", tmp_path / "%d.png"], check=True)
    data = Path(importlib.util.find_spec("skimage").origin).parent / "data"
    photos = [data / "chelsea.png", data / "coffee.png"]
    main = runpy.run_path(str(EXAMPLES / "recognition/recognise.py"))["main"]
    # Six files make two batches, and five make one.
    main.__globals__["BATCH"] = 4
    for kind, files, words in [
        ("classifier", [*photos, *tmp_path.glob("*.png")], [" cat ", ": espresso "]),
        ("detector", photos, [": cat ", " cup "]),
    ]:
        assert main(models / kind, bunny, *files)
        parallel = capfd.readouterr()
        with monkeypatch.context() as patch:
            patch.setattr(mesh, "map", serially)
            assert not main(models / kind, *files)
        assert parallel.out == capfd.readouterr().out and f"{bunny}: not a complete image" in parallel.err
        lines = parallel.out.splitlines()
        assert len(lines) == len(files) and all(word in line for word, line in zip(words, lines))


def test_a_worker_receives_a_model_once(members, tmp_path, monkeypatch):
    def sent():
        return {peer["peer"]: peer["sent_bytes"] for peer in json.loads(members.call(0, "status", "--json"))["peers"]}

    def size_of(file, _):
        # Shorter calls would share a thunk.
        time.sleep(0.5)
        return os.path.getsize(file)

    size = 64 << 20
    (tmp_path / "model").write_bytes(os.urandom(size))
    monkeypatch.setenv("MESH_HOME", members.homes[0])
    before = sent()
    with members.doing_all_work():
        assert list(mesh.map(size_of, [mesh.File(tmp_path / "model")] * 8, range(8))) == [size] * 8
    # Python itself may travel too, but is smaller.
    counts = [count - before.get(peer, 0) for peer, count in sent().items()]
    assert size <= sum(counts) and max(counts) < 2 * size
