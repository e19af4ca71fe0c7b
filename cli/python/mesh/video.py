"""Encodes a film on all slots of the mesh, with its sound, subtitles and chapters.

Cuts the picture into pieces, encodes each on any member, joins them, and compares the result with the source. A piece
that was encoded before is not encoded again. ffmpeg 5.1 or newer must be in PATH, or FFMPEG its path.
"""

from __future__ import annotations

import argparse
import csv
import os
import shlex
import shutil
import struct
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import mesh

from . import _film
from ._film import Packet, Video
from ._media import ffmpeg, ffmpeg_words, status_of

#: Options with which ffmpeg neither drops nor repeats frames.
EVERY_FRAME = ["-fps_mode", "passthrough"]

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


def encoder_line(encoder: str, quality: int, preset: str, video: Video | None = None) -> str:
    """Returns the command that encodes the piece {} of `video` as {.}.out, and lists its frames in {.}.frames.

    With one thread, the result is the same on each member.
    """
    decoder = f"{shlex.join(ffmpeg_words())} -threads 1 -i {{}} {shlex.join(_film.FRAMES)} {{.}}.frames"
    decoder += f" {shlex.join(EVERY_FRAME)}"
    if encoder == "vpxenc":
        return (
            f"{decoder} -vf settb=1/25,setpts=N -enc_time_base 1:25 -pix_fmt yuv420p -f yuv4mpegpipe -"
            " | vpxenc --quiet --ivf --codec=vp8 --passes=1 --good --cpu-used=5 --threads=1 --end-usage=q"
            f" --cq-level={quality} --target-bitrate=100000 -o {{.}}.out -"
        )
    # The joined film has the header of the first piece only. For x264, ffmpeg repeats the others by itself.
    own = " -x265-params pools=none:frame-threads=1:repeat-headers=1:log-level=error" * (encoder == "x265")
    how = f"-c:v lib{encoder} -preset {preset} -crf {quality} -threads 1{own}"
    if video:
        how += f" -enc_time_base {video.grid} -video_track_timescale {video.timescale}"
    return f"{decoder} {how} -bitexact -f mp4 -use_editlist 0 {{.}}.out"


def cut(source: Path, video: Video, frames: int | None, place: Path) -> dict[str, float]:
    """Cuts a picture at its key frames, or else after each `frames` frames. Returns the start of each piece."""
    seconds = min(max((video.end - video.start) / PIECES, PIECE_SECONDS[0]), PIECE_SECONDS[1])
    how: list[object] = ["-c", "copy", "-segment_time", seconds]
    is_copied = video.can_be_cut and not frames
    if not is_copied:
        # A piece has to begin with a key frame, which needs a lossless copy.
        frames = frames or min(max(video.frames // PIECES, 48), 250)
        how = [*EVERY_FRAME, "-enc_time_base", f"1:{video.timescale}", "-g", frames]
        how += "-c:v libx264 -preset ultrafast -qp 0 -threads 1 -segment_time 0".split()
    how += ["-map_chapters", "-1"]
    how += "-f segment -segment_list starts.csv -reset_timestamps 1 -avoid_negative_ts disabled".split()
    # Matroska rounds times to milliseconds, but MP4 cannot contain VP8.
    pieces = ["-segment_format_options", f"use_editlist=0:video_track_timescale={video.timescale}", "%06d.mp4"]
    pieces = ["%06d.mkv"] if is_copied and video.codec == "vp8" else pieces
    ffmpeg("-i", source, *_film.PICTURE, *how, "-bitexact", *pieces, *_film.SAME_CLOCK, cwd=place)
    rows = csv.reader((place / "starts.csv").read_text().splitlines())
    return {piece: video.placed(max(float(start), video.start)) for piece, start, _ in rows}


def playlist(starts: dict[str, float]) -> Iterator[str]:
    """Yields the lines from which ffmpeg joins the encoded pieces."""
    # Rounding the durations instead would add up their errors.
    times = [round(start - next(iter(starts.values())), 6) for start in starts.values()]
    for piece, start, end in zip(starts, times, [*times[1:], None]):
        yield f"file {Path(piece).stem}.out\n" + (f"duration {end - start:.6f}\n" if end else "")


def _restore_times(piece: Path, times: Iterator[float], timescale: int) -> None:
    """Writes the next `times` into a piece in the format IVF. vpxenc receives frames without their times."""
    content, at, start = bytearray(piece.read_bytes()), 32, None
    struct.pack_into("<II", content, 16, timescale, 1)
    while at < len(content) and (time := next(times, None)) is not None:
        start = time if start is None else start
        struct.pack_into("<q", content, at + 4, round((time - start) * timescale))
        at += 12 + struct.unpack_from("<I", content, at)[0]
    piece.unlink()
    piece.write_bytes(content)


class _Mismatch(mesh.Error):
    """The result would differ from the source."""


def join(source: Path, video: Video, place: Path, target: Path, frames: Sequence[Packet] | None = None) -> None:
    """Writes the encoded pieces with the other tracks of the source, whose decoded frames are `frames`.

    The target appears only when it is complete and matches the source.
    """
    if frames is None:
        with _film.decoding(source) as decoded:
            frames = decoded()
    words: list[object] = ["-i", source, "-itsoffset", f"{video.start:.6f}", "-f", "concat", "-i", place / "names"]
    words += [*"-map 1:v -map 0:a? -map 0:s? -c:v copy -bitexact -aspect".split(), video.aspect]
    if target.suffix == ".mkv":
        # Fonts of subtitles are attachments, which only Matroska has.
        words += ["-map", "0:t?", "-c:t", "copy"]
    else:
        words += ["-video_track_timescale", video.timescale]
        if all(round((it.time - video.start) / video.step) == at for at, it in enumerate(frames)):
            # A piece too short for B-frames is decoded later than the others, which would falsify the stated rate.
            words += ["-bsf:v", f"setts=pts=PTS:dts=min(DTS\\,STARTDTS+round(N*{video.step}/TB))"]
    joined = place / f"joined{target.suffix}"
    ways = [[*sound, *text] for sound in SOUNDS for text in SUBTITLES[target.suffix]]
    found: list[str | None] = []
    for way in ways:
        is_last = way is ways[-1]
        try:
            ffmpeg(*words, *way, joined, *_film.SAME_CLOCK, stderr=None if is_last else subprocess.DEVNULL)
        except subprocess.CalledProcessError:
            if is_last and not found:
                raise
            continue
        # A copy can differ where a conversion does not: MP4 closes the gaps in uncompressed sound.
        found.append(next(_film.differences(video, frames, joined), None))
        if not found[-1]:
            os.replace(joined, target)
            return
    raise _Mismatch(f"{target} was not written, because it would differ from the source: {found[0]}")


def _attempt(options: argparse.Namespace, video: Video, decoded: Callable[[], list[Packet]]) -> None:
    """Cuts, encodes and joins a film. `decoded` returns its frames."""
    source, target = Path(options.source).absolute(), Path(options.target).absolute()
    # Results are remembered for their directory, so it has the same name each time.
    place = Path(f"{target}.mesh-pieces")
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    try:
        starts = cut(source, video, options.frames, place)
        line = encoder_line(options.encoder, options.quality, options.preset, video)
        mesh.xargs(line, list(starts), cache="always", progress=not options.quiet, cwd=place, check=True)
        pieces = [place / name for name in starts]
        if video.can_be_cut:
            seen = (it for piece in pieces for it in _film.frames_in(piece.with_suffix(".frames").read_text()))
            if [it.checksum for it in seen] != [it.checksum for it in decoded()]:
                raise _Mismatch("the pieces have other frames than the source")
        if options.encoder == "vpxenc":
            times = iter(video.times_of(decoded()))
            for piece in pieces:
                _restore_times(piece.with_suffix(".out"), times, video.timescale)
        (place / "names").write_text("".join(playlist(starts)))
        join(source, video, place, target, decoded())
    finally:
        shutil.rmtree(place)


def encode(options: argparse.Namespace) -> int:
    """Does the work of the command."""
    source, target = Path(options.source).absolute(), Path(options.target).absolute()
    if options.encoder == "vpxenc" and not shutil.which("vpxenc"):
        raise mesh.Error("vpxenc is not installed; on Debian, it is in the package vpx-tools")
    video = Video(source)
    if target.exists() and target.samefile(source):
        raise mesh.Error(f"{options.target} is the source; name another target")
    for number, kind, text in video.others:
        # MP4 has its chapters in a stream of text.
        if (kind, target.suffix) != ("Attachment", ".mkv") and not text.startswith("bin_data (text"):
            print(f"mesh-encode: stream {number} is left out ({kind.lower()}: {text})", file=sys.stderr)
    video.can_be_cut &= not options.frames
    with _film.decoding(source) as decoded:
        try:
            _attempt(options, video, decoded)
        except _Mismatch:
            if not video.can_be_cut:
                raise
            if not options.quiet:
                print("mesh-encode: the result differs from the source; retrying from a lossless copy", file=sys.stderr)
            video.can_be_cut = False
            _attempt(options, video, decoded)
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
