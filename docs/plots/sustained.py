#!/usr/bin/env python3
"""Draws the rate of puts, and the slowest put of each second, against the data that a sustained load has written.

tests/peers/figures.sh BINARY DIRECTORY sustained
docs/plots/sustained.py DIRECTORY/sustained.csv > docs/plots/sustained.svg
"""

import csv
import math
import sys
from collections.abc import Callable
from pathlib import Path

WIDTH, HEIGHT, LEFT, RIGHT = 720, 420, 80, 690
TOP, MIDDLE, LOWER, BOTTOM = 32, 210, 256, 376
COLOURS = {"kvrocks": "#ea580c", "flotilla": "#2563eb"}

if len(sys.argv) != 2:
    sys.exit(__doc__)
rows = list(csv.DictReader(Path(sys.argv[1]).read_text().splitlines()))
if not rows:
    sys.exit(f"{sys.argv[1]} has no measurements")
systems = [system for system in COLOURS if any(row["system"] == system for row in rows)]


def column(name: str) -> list[float]:
    return [float(row[name]) for row in rows]


def round_step(most: float) -> float:
    """Returns the smallest round number of which six reach `most`."""
    power = 10.0 ** math.floor(math.log10(most / 6))
    return next(factor * power for factor in (1, 2, 5, 10) if 6 * factor * power >= most)


most_gb, most_rate = max(column("gb")), max(column("puts_per_second"))
gb_step, rate_step = round_step(most_gb), round_step(most_rate)
rate_steps = math.ceil(most_rate / rate_step)
# A second in which no put completed has no latency. The stall shows in the second in which it ends.
latencies = [milliseconds for milliseconds in column("slowest_ms") if milliseconds > 0]
low, high = math.floor(math.log10(min(latencies))), math.floor(math.log10(max(latencies))) + 1


def x(gb: float) -> float:
    return LEFT + gb / most_gb * (RIGHT - LEFT)


def y_of_rate(rate: float) -> float:
    return MIDDLE - rate / (rate_steps * rate_step) * (MIDDLE - TOP)


def y_of_latency(milliseconds: float) -> float:
    return BOTTOM - (math.log10(milliseconds) - low) / (high - low) * (BOTTOM - LOWER)


def points(system: str, name: str, y: Callable[[float], float], least: float) -> str:
    own = [row for row in rows if row["system"] == system and float(row[name]) >= least]
    return " ".join(f"{x(float(row['gb'])):.1f},{y(float(row[name])):.1f}" for row in own)


def grid_line(y: float, label: str) -> str:
    text = f'<text x="{LEFT - 8}" y="{y + 4:.0f}" text-anchor="end">{label}</text>'
    return f'<path d="M{LEFT} {y:.1f} H{RIGHT}" stroke="#e5e7eb"/>{text}'


legend = ", ".join(f'<tspan fill="{COLOURS[system]}">{system.capitalize()}</tspan>' for system in reversed(systems))
out = [
    f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" font-family="sans-serif" font-size="12">',
    f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>',
    f'<text x="{LEFT}" y="{TOP - 14}">puts per second: {legend}</text>',
    f'<text x="{LEFT}" y="{LOWER - 14}">the slowest put of each second, on a logarithmic scale</text>',
    f'<text x="{(LEFT + RIGHT) // 2}" y="{BOTTOM + 36}" text-anchor="middle">keys and values loaded</text>',
]
out += [grid_line(y_of_rate(step * rate_step), f"{step * rate_step:,.0f}") for step in range(rate_steps + 1)]
out += [grid_line(y_of_latency(10**power), f"{10**power:,g} ms") for power in range(low, high + 1)]
for step in range(math.floor(most_gb / gb_step + 0.01) + 1):
    out.append(f'<text x="{x(step * gb_step):.0f}" y="{BOTTOM + 18}" text-anchor="middle">{step * gb_step:g} GB</text>')
for top, bottom in ((TOP, MIDDLE), (LOWER, BOTTOM)):
    out.append(f'<path d="M{LEFT} {top} V{bottom} H{RIGHT}" fill="none" stroke="black"/>')
for system in systems:
    for line in (points(system, "puts_per_second", y_of_rate, 0), points(system, "slowest_ms", y_of_latency, min(latencies))):
        out.append(f'<polyline points="{line}" fill="none" stroke="{COLOURS[system]}" stroke-width="1.5"/>')
out.append("</svg>")
print("\n".join(out))
