#!/usr/bin/env python3
"""Draws how the scheduler moves replicas, and how even the nodes are, while things happen to a cluster of 3,000 ranges.

FLOTILLA_BALANCE_CSV=$PWD/balance.csv tests/run --only three_thousand_ranges
docs/plots/balance.py balance.csv > docs/plots/balance.svg
"""
import csv
import sys

WIDTH, HEIGHT, LEFT, RIGHT = 720, 400, 60, 700
TOP, MIDDLE, LOWER, BOTTOM = 70, 200, 240, 360
EVENTS = {
    "Loss": "a node is lost",
    "Arrival": "one comes",
    "Farewell": "one leaves",
    "Jump": "load jumps",
    "Restart": "one restarts",
}
rows = list(csv.DictReader(open(sys.argv[1])))
for row in rows:
    row.update({name: float(row[name]) for name in row if name != "event"})
last = max(row["minute"] for row in rows if row["repairs"] + row["moves"]) + 30
rows = [row for row in rows if row["minute"] <= last]
busiest = max(row["repairs"] + row["moves"] for row in rows)
uneven = max(max(row["replicas"], row["leaders"]) for row in rows)


def x(minute):
    return LEFT + minute / last * (RIGHT - LEFT)


def bar(row, below, name, colour):
    high, low = ((MIDDLE - count / busiest * (MIDDLE - TOP)) for count in (below + row[name], below))
    width = (RIGHT - LEFT) / last
    return f'<rect x="{x(row["minute"]):.1f}" y="{high:.1f}" width="{width:.1f}" height="{low - high:.1f}" fill="{colour}"/>'


def line(name, colour):
    points = (f'{x(row["minute"]):.1f},{BOTTOM - row[name] / uneven * (BOTTOM - LOWER):.1f}' for row in rows)
    return f'<polyline points="{" ".join(points)}" fill="none" stroke="{colour}" stroke-width="1.5"/>'


def axis(top, bottom, most, unit):
    out = [f'<path d="M{LEFT} {top} V{bottom} H{RIGHT}" fill="none" stroke="black"/>']
    for part in (0, 0.5, 1):
        y = bottom - part * (bottom - top) + 4
        out.append(f'<text x="{LEFT - 8}" y="{y:.0f}" text-anchor="end">{most * part:.0f}{unit}</text>')
    return out


out = [
    f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" font-family="sans-serif" font-size="12">',
    f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>',
    f'<text x="{LEFT}" y="18">replicas moved a minute: <tspan fill="#ea580c">because they must</tspan>, '
    '<tspan fill="#2563eb">to balance</tspan></text>',
    f'<text x="{LEFT}" y="{LOWER - 12}">the fullest node above the average: <tspan fill="#2563eb">replicas in its zone</tspan>, '
    '<tspan fill="#16a34a">ranges that it leads</tspan></text>',
]
for number, row in enumerate(row for row in rows if row["event"]):
    across, up = x(row["minute"]), 36 + number % 2 * 15
    told = ", ".join(EVENTS.get(event, event) for event in row["event"].split())
    out.append(f'<path d="M{across:.1f} {up + 3} V{BOTTOM}" stroke="#9ca3af" stroke-dasharray="2 3"/>')
    out.append(f'<text x="{across:.0f}" y="{up}" text-anchor="middle">{told}</text>')
for row in rows:
    out.append(bar(row, 0, "repairs", "#ea580c"))
    out.append(bar(row, row["repairs"], "moves", "#2563eb"))
out += [line("replicas", "#2563eb"), line("leaders", "#16a34a")]
out += axis(TOP, MIDDLE, busiest, "") + axis(LOWER, BOTTOM, uneven * 100, " %")
for minute in range(0, int(last) + 1, 30):
    out.append(f'<text x="{x(minute):.0f}" y="{BOTTOM + 18}" text-anchor="middle">{minute} min</text>')
out.append("</svg>")
print("\n".join(out))
