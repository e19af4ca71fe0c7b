#!/usr/bin/env python3
"""Encodes a video in parallel, without its sound.

Cuts the video into pieces, encodes each on any member of the mesh, and joins them. A piece that was encoded before is
not encoded again. `ffmpeg` 5.1 or newer must be in PATH, or FFMPEG its path.
"""

import argparse
import csv
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import mesh

FFMPEG = [os.environ.get("FFMPEG", "ffmpeg"), "-nostdin", "-loglevel", "error", "-y"]

#: Options with which ffmpeg neither drops nor repeats frames, nor rounds their times.
EVERY_FRAME = ["-fps_mode", "passthrough", "-enc_time_base", "1:1000"]

#: Time of a packet in a format that has only a frame rate.
NO_TIME = -(2**63)

#: Commands that encode the piece {} as {.}.out. With one thread, the result does not depend on the number of cores.
DECODER = f"{shlex.join(FFMPEG)} -threads 1 -i {{}}"
ENCODERS = {
    "x264": f"{DECODER} {shlex.join(EVERY_FRAME)} -c:v libx264 -preset veryfast -threads 1 -bitexact -f matroska {{.}}.out",
    "vpxenc": f"{DECODER} -fps_mode passthrough -pix_fmt yuv420p -f yuv4mpegpipe - | vpxenc --quiet --ivf --codec=vp8 --passes=1"
    " --good --cpu-used=5 --threads=1 --end-usage=q --cq-level=20 --target-bitrate=100000 -o {.}.out -",
}


def ffmpeg(*arguments, **options):
    return subprocess.check_output([*FFMPEG, *map(str, arguments)], text=True, **options)


class Video:
    """What the packets of a video tell about it."""

    def __init__(self, path):
        listing = ["-i", path, "-map", "0:v:0", "-c", "copy", "-f", "framecrc", "-"]
        done = subprocess.run([*FFMPEG, "-loglevel", "info", *listing], capture_output=True, text=True, errors="replace")
        # After a failure, ffmpeg says why.
        text = ffmpeg(*listing) if done.returncode else done.stdout
        width, height, wide, high = map(int, re.search(r"#dimensions 0: (\d+)x(\d+)\n#sar 0: (\d+)/(\d+)", text).groups())
        turn = re.search(r"rotation of -?(\d+)", done.stderr)
        edges = [width * (wide or high), height * high]
        self.aspect = "{}:{}".format(*edges[:: -1 if turn and turn[1] == "90" else 1])
        #: False if a frame is shown before the key frame that precedes it: it needs an earlier one, or players skip it.
        self.can_be_cut = not turn and bool(re.search(r"#codec_id 0: (av1|h264|hevc|vp8|vp9)\n", text))
        times, key = [], 0
        for line in re.findall(r"(?m)^0,.*", text):
            times.append(int(line.split(",")[2]))
            self.can_be_cut &= times[-1] >= key
            key = key if "F=" in line else times[-1]
        lacks_times = NO_TIME in times
        # A video that was cut off may lack some of its last frames.
        times = sorted(time for time in times if time >= 0)[:-4]
        steps = [later - time for time, later in zip(times, times[1:])]
        self.has_constant_rate = lacks_times or not steps or max(steps) < 1.5 * min(steps)


def cut(source, frames, place):
    """Cuts a video at its key frames into pieces of about two seconds, or else after each `frames` frames. Returns the
    start of each, in seconds."""
    if frames:
        # A piece has to begin with a key frame, which needs a lossless copy.
        how = [*EVERY_FRAME, "-c:v", "libx264", "-preset", "ultrafast", "-qp", 0, "-threads", 1, "-g", frames, "-segment_time", 0]
    else:
        how = ["-c", "copy", "-segment_time", 2]
    how += ["-f", "segment", "-segment_list", "starts.csv", "-reset_timestamps", 1, "-avoid_negative_ts", "disabled"]
    ffmpeg("-i", source, "-map", "0:v:0", *how, "-bitexact", "%06d.mkv", cwd=place)
    return {piece: float(start) for piece, start, _ in csv.reader((place / "starts.csv").read_text().splitlines())}


def playlist(starts):
    """Yields the lines from which ffmpeg joins the encoded pieces."""
    for (piece, start), end in zip(starts.items(), [*list(starts.values())[1:], None]):
        yield f"file {Path(piece).stem}.out\n" + (f"duration {end - start:.6f}\n" if end else "")


def main(*words):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source")
    parser.add_argument("target", help="a file that ends in .mkv")
    parser.add_argument("--encoder", choices=ENCODERS, default="x264")
    parser.add_argument("--frames", type=int, help="length of a piece; short ones use more members, and more bytes")
    options = parser.parse_args(map(str, words))
    for program, package in [(FFMPEG[0], "ffmpeg")] + [("vpxenc", "vpx-tools")] * (options.encoder == "vpxenc"):
        if not shutil.which(program):
            parser.error(f"{program} is not installed; on Debian, it is in the package {package}")
    video = Video(options.source)
    if Path(options.target).exists() and Path(options.target).samefile(options.source):
        parser.error(f"{options.target} is the source; name another target")
    if options.encoder == "vpxenc" and not video.has_constant_rate:
        parser.error(f"{options.source} has a variable frame rate, which vpxenc cannot keep; use x264")
    # Results are remembered for their directory, so it has the same name each time.
    place = Path(f"{options.target}.mesh-pieces").absolute()
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    try:
        starts = cut(Path(options.source).absolute(), options.frames or not video.can_be_cut and 48, place)
        mesh.xargs(ENCODERS[options.encoder], list(starts), cwd=place, check=True)
        (place / "names").write_text("".join(playlist(starts)))
        ffmpeg("-f", "concat", "-i", place / "names", "-c", "copy", "-aspect", video.aspect, "-bitexact", options.target)
    finally:
        shutil.rmtree(place)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except subprocess.CalledProcessError as error:
        # The program has said why, unless it crashed.
        sys.exit(error.returncode if error.returncode > 0 else f"encode.py: {error}")
    except OSError as error:
        sys.exit(f"encode.py: {error}")
