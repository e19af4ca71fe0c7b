"""Encodes a film on all slots of the mesh, with its sound, subtitles and chapters.

Cuts the picture into pieces, encodes each on any member, and joins them. A piece that was encoded before is not
encoded again. ffmpeg 5.1 or newer must be in PATH, or FFMPEG its path.
"""

from __future__ import annotations

import argparse
import contextlib
import csv
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import mesh

from ._media import ffmpeg, ffmpeg_words, status_of

#: Options with which ffmpeg neither drops nor repeats frames, nor rounds their times.
EVERY_FRAME = ["-fps_mode", "passthrough", "-enc_time_base", "1:1000"]

#: Time of a packet in a format that has only a frame rate.
NO_TIME = -(2**63)

#: Usual and worst quality of each encoder.
QUALITIES = {"x264": (23, 51), "x265": (28, 51), "vpxenc": (20, 63)}

PRESETS = "ultrafast superfast veryfast faster fast medium slow slower veryslow".split()

#: Shortest and longest piece in seconds, and the number of pieces of a film in between. Each begins with a key frame,
#: as one encoder would write about every ten seconds.
PIECE_SECONDS, PIECES = (2, 10), 16

#: Ways to carry sound and subtitles over, the best first. The others convert to a format that the target has.
SOUNDS: tuple[list[str], ...] = (["-c:a", "copy"], [])
SUBTITLES: dict[str, tuple[list[str], ...]] = {
    ".mkv": (["-c:s", "copy"], []),
    ".mp4": (["-c:s", "copy"], ["-c:s", "mov_text"]),
}


def encoder_line(encoder: str, quality: int, preset: str) -> str:
    """Returns the command that encodes the piece {} as {.}.out. With one thread, it is the same on each member."""
    decoder = f"{shlex.join(ffmpeg_words())} -threads 1 -i {{}}"
    if encoder == "vpxenc":
        return (
            f"{decoder} -fps_mode passthrough -pix_fmt yuv420p -f yuv4mpegpipe - | vpxenc --quiet --ivf --codec=vp8"
            f" --passes=1 --good --cpu-used=5 --threads=1 --end-usage=q --cq-level={quality} --target-bitrate=100000"
            " -o {.}.out -"
        )
    own = " -x265-params pools=none:frame-threads=1:log-level=error" * (encoder == "x265")
    how = f"-c:v lib{encoder} -preset {preset} -crf {quality} -threads 1{own}"
    return f"{decoder} {shlex.join(EVERY_FRAME)} {how} -bitexact -f matroska {{.}}.out"


class Video:
    """What the packets of a film's picture tell about it."""

    def __init__(self, path: Path) -> None:
        listing = ["-i", str(path), "-map", "0:v:0", "-c", "copy", "-f", "framecrc", "-"]
        command = [*ffmpeg_words(), "-loglevel", "info", *listing]
        done = subprocess.run(command, capture_output=True, text=True, errors="replace")
        # After a failure, ffmpeg says why.
        text = ffmpeg(*listing) if done.returncode else done.stdout
        shape = re.search(r"#tb 0: (\d+)/(\d+)\n.*#dimensions 0: (\d+)x(\d+)\n#sar 0: (\d+)/(\d+)", text, re.DOTALL)
        if not shape:
            raise mesh.Error(f"{path} has no picture")
        ticks, per_second, width, height, wide, high = map(int, shape.groups())
        turn = re.search(r"rotation of -?(\d+)", done.stderr)
        edges = [width * (wide or high), height * high]
        self.aspect = "{}:{}".format(*edges[:: -1 if turn and turn[1] == "90" else 1])
        #: False if a frame is shown before the key frame that precedes it: it needs an earlier one, or is skipped.
        self.can_be_cut = not turn and bool(re.search(r"#codec_id 0: (av1|h264|hevc|vp8|vp9)\n", text))
        times, key = [], 0
        for line in re.findall(r"(?m)^0,.*", text):
            times.append(int(line.split(",")[2]))
            self.can_be_cut &= times[-1] >= key
            key = key if "F=" in line else times[-1]
        lacks_times, self.frames = NO_TIME in times, len(times)
        times = sorted(time for time in times if time >= 0)
        #: Times of the first and the last frame, in seconds. The sound may begin earlier.
        self.start, self.end = (time * ticks / per_second for time in (times[:1] + times[-1:] or [0, 0]))
        # A film that was cut off may lack some of its last frames.
        steps = [later - time for time, later in zip(times, times[1:-4])]
        self.has_constant_rate = lacks_times or not steps or max(steps) < 1.5 * min(steps)


def cut(source: Path, video: Video, frames: int | None, place: Path) -> dict[str, float]:
    """Cuts a picture at its key frames, or else after each `frames` frames. Returns the start of each piece."""
    seconds = min(max((video.end - video.start) / PIECES, PIECE_SECONDS[0]), PIECE_SECONDS[1])
    how: list[object] = ["-c", "copy", "-segment_time", seconds]
    if frames or not video.can_be_cut:
        # A piece has to begin with a key frame, which needs a lossless copy.
        frames = frames or min(max(video.frames // PIECES, 48), 250)
        how = [*EVERY_FRAME, *"-c:v libx264 -preset ultrafast -qp 0 -threads 1 -segment_time 0 -g".split(), frames]
    how += "-f segment -segment_list starts.csv -reset_timestamps 1 -avoid_negative_ts disabled".split()
    ffmpeg("-i", source, "-map", "0:v:0", *how, "-bitexact", "%06d.mkv", cwd=place)
    rows = csv.reader((place / "starts.csv").read_text().splitlines())
    return {piece: max(float(start), video.start) for piece, start, _ in rows}


def playlist(starts: dict[str, float]) -> Iterator[str]:
    """Yields the lines from which ffmpeg joins the encoded pieces."""
    for (piece, start), end in zip(starts.items(), [*list(starts.values())[1:], None]):
        yield f"file {Path(piece).stem}.out\n" + (f"duration {end - start:.6f}\n" if end else "")


def join(source: Path, video: Video, place: Path, target: Path) -> None:
    """Writes the encoded pieces with the other tracks of the source. The target appears only when it is complete."""
    inputs = ["-itsoffset", video.start, "-f", "concat", "-i", place / "names", "-i", source]
    # Fonts of subtitles are attachments, which only Matroska has.
    maps = "-map 0:v -map 1:a? -map 1:s? -map_metadata 1 -map_chapters 1" + " -map 1:t?" * (target.suffix == ".mkv")
    joined = place / f"joined{target.suffix}"
    words = [*inputs, *maps.split(), "-c:v", "copy", "-c:t", "copy", "-aspect", video.aspect, "-bitexact"]
    *better, last = ([*sound, *text] for sound in SOUNDS for text in SUBTITLES[target.suffix])
    for tracks in better:
        with contextlib.suppress(subprocess.CalledProcessError):
            ffmpeg(*words, *tracks, joined, stderr=subprocess.DEVNULL)
            break
    else:
        ffmpeg(*words, *last, joined)
    os.replace(joined, target)


def encode(options: argparse.Namespace) -> int:
    """Does the work of the command."""
    source, target = Path(options.source).absolute(), Path(options.target).absolute()
    if options.encoder == "vpxenc" and not shutil.which("vpxenc"):
        raise mesh.Error("vpxenc is not installed; on Debian, it is in the package vpx-tools")
    video = Video(source)
    if target.exists() and target.samefile(source):
        raise mesh.Error(f"{options.target} is the source; name another target")
    if options.encoder == "vpxenc" and not video.has_constant_rate:
        raise mesh.Error(f"{options.source} has a variable frame rate, which vpxenc cannot keep; use x264")
    # Results are remembered for their directory, so it has the same name each time.
    place = Path(f"{target}.mesh-pieces")
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    try:
        starts = cut(source, video, options.frames, place)
        line = encoder_line(options.encoder, options.quality, options.preset)
        mesh.xargs(line, list(starts), memo="always", progress=not options.quiet, cwd=place, check=True)
        (place / "names").write_text("".join(playlist(starts)))
        join(source, video, place, target)
    finally:
        shutil.rmtree(place)
    return 0


def main(words: Sequence[str] | None = None) -> int:
    """Runs `mesh-encode`, and returns its exit status."""
    parser = argparse.ArgumentParser(prog="mesh-encode", description=__doc__)
    parser.add_argument("source")
    parser.add_argument("target", help="a file that ends in .mkv or .mp4")
    parser.add_argument("--encoder", choices=QUALITIES, default="x264")
    parser.add_argument("--quality", type=int, help="the encoder's CRF; lower is better (default: 23 for x264)")
    parser.add_argument("--preset", choices=PRESETS, default="medium", help="slower ones give smaller files")
    parser.add_argument("--frames", type=int, help="length of a piece; short ones use more members, and more bytes")
    parser.add_argument("-q", "--quiet", action="store_true", help="show no progress")
    options = parser.parse_args(words)
    usual, worst = QUALITIES[options.encoder]
    options.quality = usual if options.quality is None else options.quality
    if not 0 <= options.quality <= worst:
        parser.error(f"the quality of {options.encoder} is a number from 0 to {worst}")
    if options.frames is not None and options.frames < 1:
        parser.error("a piece has at least one frame")
    if Path(options.target).suffix not in ((".mkv",) if options.encoder == "vpxenc" else (".mkv", ".mp4")):
        parser.error("the target must end in .mkv, or with x264 and x265 in .mp4")
    return status_of(parser.prog, lambda: encode(options))


if __name__ == "__main__":
    sys.exit(main())
