"""The speed-ups of a run as a picture in SVG: one panel by project, and one by the number of slots."""

from __future__ import annotations

import math
from collections import Counter
from html import escape

from harness.network import LINES
from plan import PROJECTS, WAYS
from results import NOTICE, Result, rows

# Colours that differ for colour-blind readers too (Okabe and Ito).
COLOURS = {"mesh": "#56b4e9", "mesh-j": "#0072b2", "distcc": "#e69f00", "icecream": "#999999"}

WIDTH, TOP, BAR, GAP = 940, 100, 10, 9


def text(x: float, y: float, content: str, anchor: str = "start", size: int = 12) -> str:
    """Returns a label whose middle line is at `y`."""
    return (
        f'<text x="{x:.1f}" y="{y + size / 3:.1f}" text-anchor="{anchor}" font-size="{size}">{escape(content)}</text>'
    )


def path(points: list[tuple[float, float]], colour: str = "#dddddd", style: str = "") -> str:
    """Returns a line through points."""
    listed = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline points="{listed}" fill="none" stroke="{colour}" {style}/>'


def box(x: float, y: float, width: float, height: float, colour: str) -> str:
    """Returns a filled rectangle."""
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height:.1f}" fill="{colour}"/>'


def by_project(results: list[Result], slots: int, left: int, width: int) -> tuple[list[str], int]:
    """Returns a group of bars for each project, and the lower edge of the panel."""
    bars, y = [], TOP
    for (line, _, project), row in rows([result for result in results if result.slots == slots]).items():
        title = PROJECTS[project].title + ("" if line == "lan" else f", {LINES[line].title}")
        bars.append(text(left - 8, y + BAR * len(row) / 2, title, "end"))
        for way, result in row.items():
            length = width * result.build.speedup / slots
            bars.append(box(left, y, length, BAR - 1, COLOURS[way]))
            bars.append(text(left + length + 4, y + BAR / 2, f"{result.build.speedup:.1f}", size=9))
            y += BAR
        y += GAP
    frame = [text(left, TOP - 18, f"Speed-up over one slot, with {slots} slots", size=14)]
    for quarter in range(5):
        x = left + width * quarter / 4
        frame += [path([(x, TOP - 4), (x, y)]), text(x, y + 10, f"{slots * quarter / 4:g}", "middle")]
    return frame + bars, y + 20


def by_slots(results: list[Result], left: int, side: int) -> tuple[list[str], int]:
    """Returns a curve for each way with logarithmic axes, and the lower edge of the panel."""
    counts = sorted({result.slots for result in results})
    least = max(min(result.build.speedup for result in results), 1)
    low, high = math.floor(math.log2(least)), math.ceil(math.log2(counts[-1]))

    def point(slots: float, speedup: float) -> tuple[float, float]:
        x, y = ((math.log2(max(value, 2**low)) - low) / max(high - low, 1) for value in (slots, speedup))
        return left + side * x, TOP + side * (1 - y)

    title = f"Speed-up by slots: {PROJECTS[results[0].project].title}"
    parts = [text(left, TOP - 18, title, size=14), text(left + side / 2, TOP + side + 28, "slots", "middle")]
    for power in range(low, high + 1):
        x, y = point(2**power, 2**power)
        parts += [path([(x, TOP), (x, TOP + side)]), text(x, TOP + side + 10, str(2**power), "middle")]
        parts += [path([(left, y), (left + side, y)]), text(left - 6, y, str(2**power), "end")]
    parts.append(path([(left, TOP + side), (left + side, TOP)], "black", 'stroke-dasharray="4 4"'))
    parts.append(text(left + side / 2 - 8, TOP + side / 2 - 10, "ideal", "end"))
    for way in reversed(WAYS):
        points = sorted(point(result.slots, result.build.speedup) for result in results if result.way == way)
        if len(points) > 1:
            parts.append(path(points, COLOURS[way], 'stroke-width="2"'))
            parts += [f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3" fill="{COLOURS[way]}"/>' for x, y in points]
    return parts, TOP + side + 40


def picture(results: list[Result]) -> str:
    """Returns the content of an SVG file."""
    [(slots, _)] = Counter(result.slots for result in results).most_common(1)
    parts, bottom = by_project(results, slots, left=180, width=380)
    first = [result for result in results if (result.line, result.project) == (results[0].line, results[0].project)]
    if len({result.slots for result in first}) > 1:
        curves, curves_bottom = by_slots(first, left=640, side=270)
        parts, bottom = parts + curves, max(bottom, curves_bottom)
    parts.append(text(20, 20, NOTICE, size=14))
    for number, way in enumerate(way for way in WAYS if any(result.way == way for result in results)):
        title = {"mesh": "mesh, no -j", "mesh-j": WAYS[way]}.get(way, f"{way}, best -j")
        parts += [box(20 + 160 * number, 41, 12, 12, COLOURS[way]), text(38 + 160 * number, 47, title)]
    height = bottom + 10
    start = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif">'
    return "\n".join([start, box(0, 0, WIDTH, height, "white"), *parts, "</svg>", ""])
