"""`mesh-encode`, `mesh-label` and the examples in `docs/examples` give the results of a serial run, on a real clip and with a real model."""

import csv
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
from mesh import labels, video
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


def frames(ffmpeg, film):
    command = [ffmpeg, "-loglevel", "error", "-i", film, "-map", "0:v", "-f", "framehash", "-"]
    return [line for line in subprocess.check_output(command, text=True).splitlines() if line[0] != "#"]


def encode(*words):
    return video.main(["--preset=veryfast", *map(str, words)])


def one_by_one(line, pieces, cache, progress, **options):
    for piece in pieces:
        subprocess.run(line.replace("{.}", Path(piece).stem).replace("{}", piece), shell=True, **options)


def test_video(anywhere, clip, ffmpeg, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # This part of Big Buck Bunny has a single key frame.
    subprocess.run([ffmpeg, "-i", clip.with_name("bigbuckbunny.mp4"), "-frames:v", "18", "-c", "copy", "bunny.mp4"], check=True)
    # This one begins with frames that players skip.
    subprocess.run([ffmpeg, "-ss", "1", "-i", clip.with_name("carphone_distorted.mp4"), "-c", "copy", "cut.mp4"], check=True)
    for source, count, options in [
        (clip, 250, []),
        ("cut.mp4", 90, []),
        ("bunny.mp4", 18, ["--encoder=vpxenc", "--frames=6"]),
    ]:
        assert encode(source, "parallel.mkv", *options) == 0
        with monkeypatch.context() as patch:
            patch.setattr(mesh, "xargs", one_by_one)
            assert encode(source, "serial.mkv", *options) == 0
        assert Path("parallel.mkv").read_bytes() == Path("serial.mkv").read_bytes()
        assert len(frames(ffmpeg, "parallel.mkv")) == count


def test_each_frame_keeps_its_time_and_its_shape(clip, ffmpeg, tmp_path, monkeypatch):
    def shown(film):
        said = subprocess.run([ffmpeg, "-i", film, "-vf", "showinfo", "-f", "null", "-"], capture_output=True, text=True).stderr
        return [float(part) for parts in re.findall(r"pts_time:(\S+).* s:(\d+)x", said) for part in parts]

    monkeypatch.chdir(tmp_path)
    for before, after in [
        ([], ["-x264-params", "open-gop=1:keyint=10:b-adapt=0"]),
        ([], ["-vf", "select='lt(n,30)+not(mod(n,10))'", "-fps_mode", "vfr", "-g", "5"]),
        (["-display_rotation", "90"], ["-c", "copy"]),
    ]:
        subprocess.run([ffmpeg, "-y", *before, "-i", clip.with_name("carphone_distorted.mp4"), *after, "in.mp4"], check=True)
        assert encode("in.mp4", "out.mkv") == 0
        assert shown("out.mkv") == pytest.approx(shown("in.mp4"), abs=0.002) != []
    assert encode("out.mkv", "./out.mkv") == 1


@pytest.mark.parametrize("target", ["out.mkv", "out.mp4"])
def test_a_film_keeps_its_sound_and_subtitles_and_resumes(target, clip, ffmpeg, tmp_path, monkeypatch, capfd):
    def track(film, kind, *how):
        return subprocess.check_output([ffmpeg, "-loglevel", "error", "-i", film, "-map", f"0:{kind}", *how, "-"])

    monkeypatch.chdir(tmp_path)
    Path("text.srt").write_text("1\n00:00:01,000 --> 00:00:02,000\nhello\n")
    inputs = ["-itsoffset", "0.5", "-i", clip.with_name("carphone_distorted.mp4"), "-f", "lavfi", "-i", "sine=d=4", "-i", "text.srt"]
    subprocess.run([ffmpeg, *inputs, "-c:v", "copy", "-c:a", "flac", "in.mkv"], check=True)
    sizes = []
    for quality in 40, 20:
        assert encode("in.mkv", target, "--quality", quality) == 0
        sizes.append(os.path.getsize(target))
    assert sizes[0] < sizes[1] and "100%" in capfd.readouterr().err.replace(" %", "%")
    assert track(target, "a", "-f", "s16le") == track("in.mkv", "a", "-f", "s16le")
    assert b"00:00:01,000 --> 00:00:02,000\nhello" in track(target, "s", "-f", "srt")
    shown = subprocess.run([ffmpeg, "-i", target, "-vf", "showinfo", "-f", "null", "-"], capture_output=True, text=True).stderr
    assert float(re.search(r"pts_time:(\S+)", shown)[1]) == pytest.approx(0.5, abs=0.002)
    monkeypatch.setattr(mesh._commands, "_flags", lambda *_: ["--report", str(tmp_path / "report")])
    assert encode("in.mkv", target, "--quality", 20) == 0
    totals = json.loads(Path("report").read_text())
    assert os.path.getsize(target) == sizes[1] and totals["reused"] > 0 and totals["executed"] == 0, totals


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
        return 1 / number, os.stat("/proc/self").st_mtime

    monkeypatch.setenv("MESH_HOME", members.homes[0])
    job = mesh.submit(stamp, [1, 2, 0], chunksize=3)
    subprocess.run([program(), "attach", "--keep", job], check=False)
    ended, results = time.time(), mesh.map(stamp, [2, 1, 0])
    assert [(value, at < ended) for value, at in (next(results), next(results))] == [(0.5, True), (1, True)]
    with pytest.raises(ZeroDivisionError):
        next(results)
    assert job not in members.call(0, "jobs") and mesh.submit(stamp, [1, 2]) is None


@pytest.fixture(scope="module")
def models():
    from mesh._models import directory_of

    try:
        found = [directory_of(name) for name in ("timm/resnet18.a1_in1k", "facebook/detr-resnet-50")]
    except OSError as error:
        pytest.skip(f"the models cannot be downloaded: {error}")
    yield found
    shutil.rmtree(found[0].parents[1])


def test_recognition(models, anywhere, clip, tmp_path, monkeypatch, capfd):
    data = Path(importlib.util.find_spec("skimage").origin).parent / "data"
    (tmp_path / "below").mkdir()
    shutil.copy(data / "chelsea.png", tmp_path / "below")
    shutil.copy(data / "coffee.png", tmp_path)
    (tmp_path / "z.jpg").write_text("broken")
    monkeypatch.setattr(labels, "BATCH_MIN", 4)
    for model, films, words in zip(models, [[clip.with_name("bigbuckbunny.mp4")], []], [["cat", "espresso"], ["cat", "cup"]]):
        command = list(map(str, ["--model", model, "--every", 2, tmp_path, *films]))
        assert labels.main(command) == 1
        parallel = capfd.readouterr()
        with monkeypatch.context() as patch:
            patch.setattr(mesh, "map", serially)
            labels.main(command)
        assert parallel.out == capfd.readouterr().out and "z.jpg' is no complete image" in parallel.err
        rows = list(csv.DictReader(parallel.out.splitlines()))
        for name, word in zip(["chelsea.png", "coffee.png"], words):
            assert any(row["file"].endswith(name) and word in row["label"] for row in rows), rows
        assert [row["seconds"] for row in rows if row["seconds"]] == ["0", "2", "4"] * len(films)
        assert all(bool(row["right"]) != bool(films) for row in rows)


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


def test_joblib_and_dask_learn_the_width_of_the_mesh(members, monkeypatch):
    joblib = pytest.importorskip("joblib")
    import mesh.joblib

    monkeypatch.setenv("MESH_HOME", members.homes[0])
    assert mesh.width() >= 4 and mesh.Executor()._max_workers >= mesh.width()
    with joblib.parallel_config("mesh"):
        assert joblib.effective_n_jobs() == mesh.width()
        assert joblib.Parallel()(joblib.delayed(pow)(it, 2) for it in range(9)) == [it**2 for it in range(9)]
