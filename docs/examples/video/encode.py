#!/usr/bin/env python3
"""Encodes a video in parallel, without its sound.

Cuts the video into pieces, encodes each on any member of the mesh, and joins them. A piece that was encoded before is
not encoded again. `ffmpeg` must be in PATH, or FFMPEG its path.
"""

import argparse
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import mesh

FFMPEG = [os.environ.get("FFMPEG", "ffmpeg"), "-nostdin", "-loglevel", "error", "-y"]

#: Commands that encode the piece {} as {.}.out. With one thread, the result does not depend on the number of cores.
ENCODERS = {
    "x264": f"{shlex.join(FFMPEG)} -threads 1 -i {{}} -c:v libx264 -preset veryfast -threads 1 -bitexact -f matroska {{.}}.out",
    "vpxenc": f"{shlex.join(FFMPEG)} -threads 1 -i {{}} -f yuv4mpegpipe - | vpxenc --quiet --ivf --codec=vp8 --passes=1"
    " --good --cpu-used=5 --threads=1 --end-usage=q --cq-level=20 --target-bitrate=100000 -o {.}.out -",
}


def ffmpeg(*arguments, **options):
    return subprocess.check_output([*FFMPEG, *map(str, arguments)], text=True, **options)


def probe(source):
    """Returns the aspect ratio of a video, and whether it begins with frames that players skip."""
    head = ffmpeg("-i", source, "-map", "0:v:0", "-c", "copy", "-frames:v", 1, "-f", "framecrc", "-")
    width, height, wide, high = map(int, re.search(r"#dimensions 0: (\d+)x(\d+)\n#sar 0: (\d+)/(\d+)", head).groups())
    return f"{width * (wide or high)}:{height * high}", int(head.splitlines()[-1].split(",")[2]) < 0


def cut(source, frames, place):
    """Cuts a video at its key frames into pieces of about two seconds, or else after each `frames` frames."""
    if frames:
        # A piece has to begin with a key frame, which needs a lossless copy.
        how = ["-c:v", "libx264", "-preset", "ultrafast", "-qp", 0, "-threads", 1, "-g", frames, "-segment_time", 0]
    else:
        how = ["-c", "copy", "-segment_time", 2]
    ffmpeg("-i", source, "-map", "0:v:0", *how, "-f", "segment", "-reset_timestamps", 1, "-bitexact", "%06d.mkv", cwd=place)
    return sorted(piece.name for piece in place.glob("*.mkv"))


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
    aspect, is_trimmed = probe(options.source)
    # Results are remembered for their directory, so it has the same name each time.
    place = Path(f"{options.target}.mesh-pieces").absolute()
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    try:
        pieces = cut(Path(options.source).absolute(), options.frames or is_trimmed and 48, place)
        mesh.xargs(ENCODERS[options.encoder], pieces, cwd=place, check=True)
        (place / "names").write_text("".join(f"file {Path(piece).stem}.out\n" for piece in pieces))
        ffmpeg("-f", "concat", "-i", place / "names", "-c", "copy", "-aspect", aspect, "-bitexact", options.target)
    finally:
        shutil.rmtree(place)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except subprocess.CalledProcessError as error:
        # The program has said why.
        sys.exit(error.returncode)
    except OSError as error:
        sys.exit(f"encode.py: {error}")
