"""`mesh-encode` keeps the frames, tracks and times of random films. MESH_TESTS_ROUNDS sets their number."""

import array
import itertools
import os
import random
import re
import shutil
import subprocess
from pathlib import Path

import mesh
import pytest
from mesh import video

imageio_ffmpeg = pytest.importorskip("imageio_ffmpeg", reason="run tests/prepare/python to install it")
FFMPEG = os.environ.get("FFMPEG") or imageio_ffmpeg.get_ffmpeg_exe()
SEED, ROUNDS = int(os.environ.get("MESH_TESTS_SEED", 1)), int(os.environ.get("MESH_TESTS_ROUNDS", 12))

#: Encoders for the picture, the sound and the subtitles of each format.
FORMATS = {
    "mp4": (["libx264", "libx264", "libx265", "mpeg4"], ["aac", "ac3"], ["mov_text"]),
    "mov": (["libx264", "mjpeg"], ["aac", "pcm_s16le"], []),
    "mkv": (["libx264", "libx264", "ffv1"], ["flac", "aac", "libopus"], ["srt", "ass"]),
    "webm": (["libvpx", "libvpx-vp9"], ["libopus", "libvorbis"], ["webvtt"]),
    "ts": (["libx264", "libx264", "mpeg2video"], ["aac", "mp2", "ac3"], []),
    "mpg": (["mpeg2video"], ["mp2"], []),
    "avi": (["mpeg4", "libx264"], ["libmp3lame", "pcm_s16le"], []),
    "flv": (["libx264"], ["aac"], []),
}

#: Silence, and a tone after two seconds.
SOUND = "-f lavfi -i sine=r=48000:d=1,adelay=2000"

#: Filter after which the position of a sample is its time.
ON_TIME = "aresample=8000:async=1:min_hard_comp=0.005:first_pts=0"

#: A static ffmpeg crashes when it reads the usual names of a transport stream, for which glibc loads a converter.
IN_UTF8 = "-metadata service_name=é -metadata service_provider=é"


def picture(rate="25", size="64x48"):
    """Returns an input whose neighbouring frames differ in their brightness."""
    return f"-f lavfi -i color=s=2x2:r={rate}:d=4.5,geq=30+14*mod(N\\,14):128:128,scale={size},setsar=1"


def ffmpeg(line):
    done = subprocess.run([FFMPEG, "-nostdin", "-y", *line.split()], capture_output=True)
    assert done.returncode == 0, f"{line}\n{done.stderr.decode()}"
    return done.stdout, done.stderr.decode()


def one_by_one(line, pieces, cache, progress, **options):
    for piece in pieces:
        subprocess.run(line.replace("{.}", Path(piece).stem).replace("{}", piece), shell=True, **options)


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FFMPEG", FFMPEG)
    monkeypatch.setattr(mesh, "xargs", one_by_one)
    Path("text.srt").write_text("1\n00:00:01,500 --> 00:00:02,000\nhello\n\n2\n00:00:02,500 --> 00:00:03,000\nagain\n")


def encode(line):
    return video.main(["--preset=veryfast", "--quality=10", *line.split()])


class Played:
    """What a player presents, from ffmpeg's decoders. Times count from the first frame."""

    def __init__(self, film):
        # On standard error, the messages of other threads land within the line of a frame.
        filters = "settb=AVTB,showinfo=checksum=0,signalstats,metadata=print:lavfi.signalstats.YAVG:file=-"
        listing, said = ffmpeg(f"-copyts -i {film} -map 0:v:0 -vf {filters} -fps_mode passthrough -f null -")
        frames = re.findall(rb" pts:(-?\d+) .*\n.*YAVG=(\S+)", listing)
        start = int(frames[0][0]) / 1e6
        # In a program stream, ffmpeg guesses most times, and some go backwards.
        self.times = list(itertools.accumulate((int(it[0]) / 1e6 - start for it in frames), max))
        self.sizes, self.brightness = set(re.findall(r" s:(\d+x\d+) ", said)), [float(it[1]) for it in frames]
        assert self.sizes
        streams = said.partition("Stream mapping")[0]
        self.sounds, self.tones, self.cues = re.findall(r": Audio: (\w+)", streams), [], []
        for number in range(len(self.sounds)):
            samples, _ = ffmpeg(f"-copyts -i {film} -map 0:a:{number} -af {ON_TIME} -f s16le -")
            self.tones.append(next(at for at, it in enumerate(array.array("h", samples)) if it > 2000) / 8000 - start)
        for number in range(streams.count(": Subtitle:")):
            text, _ = ffmpeg(f"-copyts -i {film} -map 0:s:{number} -f srt -")
            self.cues += [int(s) + int(ms) / 1000 - start for s, ms in re.findall(rb"(\d+),(\d+) -->", text)]


def draw_film(draw):
    """Writes a random film, and returns its name."""
    kind = draw.choice([*FORMATS, "mp4", "mkv", "ts"])
    pictures, sounds, subtitles = FORMATS[kind]
    codec, gop = draw.choice(pictures), draw.choice([7, 12, 30, 300])
    inputs = [picture(draw.choice(["25", "30000/1001", "24000/1001"]))]
    how = f"-c:v {codec} -g {gop} -fps_mode passthrough {IN_UTF8}"
    if codec in ("libx264", "mpeg4", "mpeg2video"):
        how += f" -bf {draw.choice([0, 2, 3])}"
    if codec == "libx264":
        how += f" -x264-params b-adapt=0:scenecut=0:open-gop={draw.choice([0, 0, 1])}"
    if kind not in ("avi", "mpg") and draw.random() < 0.35:
        gaps = f"-vf select=lt(mod(n\\,{draw.randint(9, 40)})\\,{draw.randint(2, 8)})"
        jitter = "-vf settb=1/60000,setpts=PTS+mod(N*N*37\\,700) -enc_time_base 1:60000"
        how += " " + draw.choice([gaps, jitter] if codec == "libx264" else [gaps])
    for number in range(draw.randint(0, 1 if kind == "flv" else 2)):
        inputs.append(SOUND)
        how += f" -c:a:{number} {draw.choice(sounds)}"
    for number in range(draw.randint(0, 2) if subtitles else 0):
        inputs.append("-i text.srt")
        how += f" -c:s:{number} {draw.choice(subtitles)}"
    line = " ".join(f"-itsoffset {draw.choice([0, draw.randint(1, 900) / 1000])} {it}" for it in inputs)
    lines = [f"{line} {' '.join(f'-map {at}' for at in range(len(inputs)))} {how} 0.{kind}"]
    if kind in ("mp4", "mov") and draw.random() < 0.5:
        # The copy begins at a key frame, and an edit list hides the frames before the cut.
        lines.append(f"-ss {draw.randint(100, 1300) / 1000} -i 0.{kind} -map 0 -c copy 1.{kind}")
    if kind in ("mp4", "mov") and draw.random() < 0.3:
        angle, last = draw.choice([90, 180, 270]), f"-i {len(lines) - 1}.{kind}"
        is_new = b"-display_rotation" in ffmpeg("-h long")[0]
        turn = f"-display_rotation {angle} {last}" if is_new else f"{last} -metadata:s:v rotate={angle}"
        lines.append(f"{turn} -map 0 -c copy {len(lines)}.{kind}")
    for line in lines:
        print(line)
        ffmpeg(line)
    return lines[-1].split()[-1]


@pytest.mark.parametrize("seed", range(SEED, SEED + ROUNDS))
def test_a_random_film_plays_as_its_source(seed, capfd):
    draw = random.Random(seed)
    source, target = draw_film(draw), draw.choice(["out.mkv", "out.mp4"])
    options = draw.choice(["", "", "", f"--frames={draw.randint(15, 60)}"])
    encoder = draw.choice(["x264"] * 4 + ["x265", "vpxenc"])
    encoder = "x264" if encoder == "vpxenc" and not (target == "out.mkv" and shutil.which(encoder)) else encoder
    print(target, encoder, options)
    assert encode(f"{source} {target} --encoder={encoder} {options}") == 0
    old, new = Played(source), Played(target)
    has_milliseconds = target == "out.mkv" or source.endswith(("mkv", "webm", "flv"))
    assert new.times == pytest.approx(old.times, abs=0.0011 if has_milliseconds else 0.00005)
    assert new.sizes == old.sizes
    # vpxenc cannot keep the full range of a JPEG.
    assert new.brightness == pytest.approx(old.brightness, abs=20 if encoder == "vpxenc" else 5)
    assert new.tones == pytest.approx(old.tones, abs=0.011)
    assert new.cues == pytest.approx(old.cues, abs=0.011)
    assert new.sounds == old.sounds or target == "out.mp4" and {"flac", "mp2", "pcm_s16le"} & {*old.sounds}
    assert "lossless copy" not in capfd.readouterr().err


@pytest.mark.parametrize("source", ["in.mp4", "in.mkv", "in.avi"])
@pytest.mark.parametrize("options", ["", "--frames=67"])
def test_a_constant_rate_stays_exact(source, options):
    ffmpeg(f"{picture('30000/1001')} -c:v libx264 -g 20 {source}")
    assert encode(f"{source} out.mp4 {options}") == encode(f"{source} out.mkv {options}") == 0
    assert Played("out.mp4").times == pytest.approx([it * 1001 / 30000 for it in range(135)], abs=2e-6)
    assert all("29.97 fps" in ffmpeg(f"-i out.{it} -t 0 -f null -")[1].split("Output")[0] for it in ("mp4", "mkv"))


@pytest.mark.parametrize("kind", ["sound first", "two recordings", "two sizes", "begins late", "ends early"])
def test_a_transport_stream_gives_the_film_of_plain_ffmpeg(kind):
    def recording(size="64x48"):
        sound = f"{SOUND},apad=whole_dur=5.1"
        return ffmpeg(f"-itsoffset 0.6 {picture(size=size)} {sound} -c:v libx264 -g 25 {IN_UTF8} -f mpegts -")[0]

    whole = recording()
    part = len(whole) // 188 // 4 * 188
    others = {"two recordings": whole * 2, "begins late": whole[part:], "ends early": whole[:-part]}
    Path("in.ts").write_bytes(whole + recording("32x32") if kind == "two sizes" else others.get(kind, whole))
    ffmpeg("-i in.ts -c:v libx264 -crf 10 -fps_mode passthrough -enc_time_base 1:90000 -c:a copy plain.mkv")
    assert encode("in.ts out.mkv") == 0
    plain, new = Played("plain.mkv"), Played("out.mkv")
    assert [*new.times, *new.tones] == pytest.approx([*plain.times, *plain.tones], abs=0.002)
    assert new.sizes == plain.sizes and new.brightness == pytest.approx(plain.brightness, abs=5)


@pytest.mark.parametrize("target", ["out.mkv", "out.mp4"])
def test_colours_shape_and_chapters_stay_and_other_streams_are_named(target, capfd):
    Path("data").write_text(";FFMETADATA1\ntitle=Trip\n[CHAPTER]\nTIMEBASE=1/1\nSTART=0\nEND=2\ntitle=Dawn\n")
    colours = "format=yuv420p10,setparams=colorspace=bt2020nc:color_primaries=bt2020:color_trc=smpte2084,setsar=4/3"
    ffmpeg(f"{picture()} -i data -map 0 -map 0 -map_metadata 1 -vf {colours} -c:v libx264 -g 20 in.mp4")
    assert encode(f"in.mp4 {target}") == 0
    assert re.findall(r"stream (\d) is left out \((\w+)", capfd.readouterr().err) == [("1", "video")]
    said = ffmpeg(f"-i {target} -t 0 -f null -")[1]
    assert all(it in said for it in ("yuv420p10le", "bt2020nc/bt2020/smpte2084", "DAR 16:9", "Trip", "Dawn")), said


@pytest.mark.parametrize(
    "right, wrong, message",
    [
        ("-crf", "-frames:v 30 -crf", "frames instead of 113"),
        ("-crf", "-s 32x32 -crf", "32x32 pixels instead of 64x48"),
        ("-f concat", "-itsscale 1.01 -f concat", "frame 2 is at"),
        ("-f concat", "-itsoffset 0.64 -f concat", " -0.040 "),
        ("-aspect", "-bsf:a noise=drop=gt\\(n\\\\,9\\) -aspect", "track 1 lasts from"),
        ("-aspect", "-an -aspect", "the tracks video, subtitle instead of video, audio, subtitle"),
        ("-aspect", "-bsf:s setts=ts=TS*2 -aspect", "lacks the subtitle at 1.500 s"),
    ],
)
def test_a_result_that_differs_is_not_written(right, wrong, message, monkeypatch, capfd):
    ffmpeg(f"-itsoffset 0.6 {picture()} {SOUND} -i text.srt -c:v libx264 -c:a alac in.mkv")
    Path("faulty").write_text(f'#!/bin/bash\nset -f\nline="$*"\nexec {FFMPEG} ${{line/{right}/{wrong}}}\n')
    os.chmod("faulty", 0o755)
    monkeypatch.setenv("FFMPEG", os.path.abspath("faulty"))
    Path("out.mp4").write_text("earlier")
    assert encode("in.mkv out.mp4 --frames=60") == 1
    assert message in capfd.readouterr().err and Path("out.mp4").read_text() == "earlier"


def test_pieces_with_other_frames_are_cut_again(capfd):
    # These key frames are complete only some frames later.
    ffmpeg("-f lavfi -i testsrc2=s=96x64:d=5 -c:v libx264 -x264-params intra-refresh=1:keyint=20:bframes=0 in.mkv")
    assert encode("in.mkv out.mkv") == 0
    assert "lossless copy" in capfd.readouterr().err
    assert Played("out.mkv").brightness == pytest.approx(Played("in.mkv").brightness, abs=1)


@pytest.mark.parametrize("sound", ["-c:a wmav2", "-c:a pcm_s16le -af aselect=not(between(t\\,0.5\\,1))"])
def test_sound_that_mp4_cannot_copy_stays_in_step(sound):
    ffmpeg(f"{picture()} {SOUND} -c:v libx264 {sound} in.mkv")
    assert encode("in.mkv out.mp4") == 0
    assert Played("out.mp4").tones == pytest.approx(Played("in.mkv").tones, abs=0.025)
