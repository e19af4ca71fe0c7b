"""Reads the frames and tracks of a film with ffmpeg, and compares those of two films."""

from __future__ import annotations

import bisect
import contextlib
import functools
import math
import re
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from fractions import Fraction
from pathlib import Path
from typing import NamedTuple

from ._media import ffmpeg, ffmpeg_words
from ._values import Error

#: Selects the first picture that is no cover, and that with all sound and subtitles.
PICTURE = ["-map", "0:V:0"]
TRACKS = [*PICTURE, "-map", "0:a?", "-map", "0:s?"]

#: Further output that keeps all tracks in use. In a transport stream, ffmpeg counts time from the earliest track in
#: use, so each call has to use the same ones.
SAME_CLOCK = [*TRACKS, "-c", "copy", "-f", "null", "-"]

#: Output that lists each decoded frame, with its time in microseconds.
FRAMES = [*PICTURE, "-fps_mode", "passthrough", "-enc_time_base", "1:1000000", "-f", "framecrc"]

#: Output that lists each packet.
PACKETS = [*TRACKS, "-c", "copy", "-f", "framecrc"]

#: Seconds by which sound and subtitles may move. Formats differ in whether they count Opus's delay of 6.5 ms, and ASS
#: has hundredths.
SLACK = 0.011


class Packet(NamedTuple):
    """A packet, or a decoded frame. Times are in seconds."""

    time: float
    duration: float
    size: int
    checksum: str
    is_key: bool
    #: True if an edit list tells players to skip it.
    is_hidden: bool


class Track(NamedTuple):
    """A picture, a sound or subtitles."""

    header: dict[str, str]
    packets: list[Packet]

    @property
    def tick(self) -> Fraction:
        """The time base, in seconds."""
        return Fraction(self.header["tb"])


def tracks_in(listing: str) -> list[Track]:
    """Parses ffmpeg's format framecrc."""
    tracks: dict[str, Track] = {}
    for name, number, value in re.findall(r"(?m)^#(\w+) (\d+): (.*)", listing):
        tracks.setdefault(number, Track({}, [])).header[name] = value
    ticks = {number: float(track.tick) for number, track in tracks.items()}
    for row in re.finditer(r"(?m)^(\d+), *\S+, *(\S+), *(\S+), *(\d+), (\w+)(?:, F=(\w+))?", listing):
        number, time, duration, size, checksum, marks = row.groups("1")
        seconds, flags = (int(time) * ticks[number], int(duration) * ticks[number]), int(marks, 16)
        tracks[number].packets.append(Packet(*seconds, int(size), checksum, bool(flags & 1), bool(flags & 4)))
    return [tracks[number] for number in sorted(tracks, key=int)]


def frames_in(listing: str) -> list[Packet]:
    """Parses the output of `FRAMES`."""
    return [frame for track in tracks_in(listing) for frame in track.packets]


class Video:
    """What the packets and the first frame of a film tell about it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        with tempfile.TemporaryDirectory(prefix="mesh-encode-") as scratch:
            words = ["-i", str(path), *PACKETS, "-", "-frames:v", "1", *FRAMES, f"{scratch}/first"]
            # By default, the time base of an output is the duration of a frame.
            words += ["-frames:v", "1", *PICTURE, "-f", "framecrc", f"{scratch}/rate"]
            command = [*ffmpeg_words(), "-loglevel", "info", *words]
            done = subprocess.run(command, capture_output=True, text=True, errors="replace")
            if done.returncode and "Input #0" in done.stderr and ": Video: " not in done.stderr:
                print(f"mesh-encode: {path} has no picture", file=sys.stderr)
                done.check_returncode()
            # After a failure, ffmpeg says why.
            self.tracks = tracks_in(ffmpeg(*words) if done.returncode else done.stdout)
            first, rate = (tracks_in(Path(scratch, name).read_text()) for name in ("first", "rate"))
        if not (first and first[0].packets):
            raise Error(f"{path} has no picture")
        picture, description = self.tracks[0], done.stderr.partition("\nStream mapping:")[0]
        width, height, wide, high = map(int, re.findall(r"\d+", "{dimensions} {sar}".format_map(first[0].header)))
        self.size, self.aspect = f"{width}x{height}", f"{width * (wide or high)}:{height * high}"
        self.codec = picture.header["codec_id"]
        #: Number, kind and description of each stream that is not among the tracks.
        self.others: list[tuple[str, str, str]] = [
            (number, kind, text)
            for number, kind, text in re.findall(r"(?m)^ +Stream #0:(\d+)\S*: (\w+): ([^,\n]*)", description)
            if f"Stream #0:{number} -> " not in done.stderr
        ]
        #: False if a frame is shown before the key frame that precedes it: it needs an earlier one, or is skipped.
        self.can_be_cut = "rotation of" not in description and self.codec in ("av1", "h264", "hevc", "vp8", "vp9")
        key = 0.0
        for packet in picture.packets:
            self.can_be_cut &= packet.time >= key and not packet.is_hidden
            key = packet.time if packet.is_key else key
        times = sorted(it.time for it in picture.packets if it.time >= 0 and not it.is_hidden)
        #: Times of the first and the last frame, in seconds. The sound may begin earlier.
        self.start, self.end, self.frames = first[0].packets[0].time, max(times, default=0), len(picture.packets)
        #: Duration of a frame at the stated rate.
        self.step = step = rate[0].tick
        tick = picture.tick
        drift = (abs(time - times[0] - at * float(step)) for at, time in enumerate(times))
        self.has_constant_rate = max(drift, default=0) <= tick
        # Milliseconds can only approximate 29.97 frames a second. The result then has the exact rate, as ffmpeg's does.
        is_rounded = self.has_constant_rate and step % tick != 0 and step > 4 * tick
        unit = (step if is_rounded else tick).denominator
        #: Ticks a second in all pieces. ffmpeg joins them in microseconds, so a finer source gets a multiple of the
        #: usual rates. A coarse one gets room to separate frames with equal times.
        self.timescale = unit * math.ceil(10_000 / unit) if unit < 1_000_000 else 720_000
        #: The distances of all frames are multiples of this.
        self.grid = step if is_rounded else Fraction(1, self.timescale)

    def placed(self, time: float) -> float:
        """Returns the time in the result for that of a frame of the source."""
        return self.start + round((time - self.start) / float(self.grid)) * float(self.grid)

    def times_of(self, frames: Sequence[Packet]) -> list[float]:
        """Returns the times in the result for all frames of the source. No two are equal."""
        times = [-math.inf]
        for frame in frames:
            times.append(max(self.placed(frame.time), times[-1] + 1 / self.timescale))
        return times[1:]


@contextlib.contextmanager
def decoding(path: Path) -> Iterator[Callable[[], list[Packet]]]:
    """Decodes a whole film in the background. Yields a function that waits for its frames."""
    command = [*ffmpeg_words(), "-i", str(path), *FRAMES, "-", *SAME_CLOCK]
    with tempfile.TemporaryFile("w+") as listing, subprocess.Popen(command, stdout=listing) as process:

        @functools.cache
        def frames() -> list[Packet]:
            if process.wait():
                raise subprocess.CalledProcessError(process.returncode, command)
            listing.seek(0)
            return frames_in(listing.read())

        try:
            yield frames
        finally:
            process.kill()


def _span(track: Track, zero: float) -> tuple[float, float, float]:
    """Returns the start and the end of a sound, counted from `zero`, and the usual duration of a packet."""
    times = [it.time - zero for it in track.packets]
    usual = statistics.median(it.duration for it in track.packets)
    return min(times), max(times) + track.packets[-1].duration, usual


def _sound_differences(video: Video, number: int, result: Track, shift: float) -> Iterator[str]:
    source = video.tracks[number]
    is_copy = source.header["codec_id"] == result.header["codec_id"]
    if not is_copy:
        # Some decoders consume packets before they give any sound.
        [source] = tracks_in(ffmpeg("-i", video.path, "-map", f"0:a:{number - 1}", "-f", "framecrc", "-", *SAME_CLOCK))
    if not (source.packets and result.packets):
        yield from ["is empty"] * any(it.time >= 0 for it in source.packets)
        return
    if is_copy and len(source.packets) == len(result.packets):
        moved = statistics.median(new.time - shift - old.time for old, new in zip(source.packets, result.packets))
        if abs(moved) > SLACK:
            yield f"has moved by {moved:.3f} s"
    (start, end, packet), (new_start, new_end, new_packet) = _span(source, 0), _span(result, shift)
    # An encoder puts a packet before the sound, and a format may omit what precedes the film.
    is_on_time = start - (0 if is_copy else new_packet) - SLACK <= new_start <= max(start, 0) + SLACK
    # Only some formats can shorten the last packet.
    if not is_on_time or abs(new_end - end) > SLACK + packet + new_packet:
        yield f"lasts from {new_start:.3f} to {new_end:.3f} s instead of {start:.3f} to {end:.3f} s"


def _subtitle_differences(video: Video, number: int, result: Track, shift: float) -> Iterator[str]:
    source = video.tracks[number]
    is_copy = source.header["codec_id"] == result.header["codec_id"]
    times = [*sorted(max(it.time - shift, 0) for it in result.packets), math.inf]
    for cue in source.packets:
        # MP4 fills each pause with an empty text of two bytes. Bitmaps, which are only copied, need no duration.
        is_shown = cue.size > 2 and cue.time >= 0 and (is_copy or cue.duration > 0)
        if is_shown and times[bisect.bisect(times, cue.time - SLACK)] > cue.time + SLACK:
            yield f"lacks the subtitle at {cue.time:.3f} s"


def differences(video: Video, frames: Sequence[Packet], result: Path) -> Iterator[str]:
    """Yields how an encoded film differs from its source, whose decoded frames are `frames`."""
    tracks = tracks_in(ffmpeg("-i", result, *PACKETS, "-"))
    kinds, new_kinds = (", ".join(it.header["media_type"] for it in film) for film in (video.tracks, tracks))
    times = sorted(it.time for it in tracks[0].packets if not it.is_hidden)
    if new_kinds != kinds:
        yield f"it has the tracks {new_kinds} instead of {kinds}"
    elif tracks[0].header["dimensions"] != video.size:
        yield f"it has {tracks[0].header['dimensions']} pixels instead of {video.size}"
    elif len(times) != len(frames):
        yield f"it has {len(times)} frames instead of {len(frames)}"
    else:
        # A format without negative times moves all tracks alike.
        wanted = video.times_of(frames)
        shift, rounding = times[0] - wanted[0], 1.5 * tracks[0].tick + 2e-6
        for number, (time, right) in enumerate(zip(times, wanted), 1):
            if abs(time - shift - right) > rounding:
                yield f"frame {number} is at {time - shift:.6f} s instead of {right:.6f} s"
        for number, new in enumerate(tracks[1:], 1):
            compare = _sound_differences if new.header["media_type"] == "audio" else _subtitle_differences
            yield from (
                f"track {number} {it}, by the clock of the picture" for it in compare(video, number, new, shift)
            )
