"""The chart of docs/speed.md: a bar for each ratio, on a logarithmic scale around 1."""

import math
from html import escape

WIDTH = 820
LEFT, RIGHT = 440, 780  # the ends of the scale
TOP = 62  # where the first line begins
LINE = 24  # the height of each
INK, GREY, GRID = "#1f2328", "#59636e", "#d1d9e0"
AHEAD, BEHIND = "#0969da", "#bc4c00"
TITLE = "otpy's CPU time, as a multiple of the alternative's"


def _text(x, y, text, anchor="start", colour=INK):
    return f'<text x="{x:.0f}" y="{y}" text-anchor="{anchor}" fill="{colour}">{escape(text)}</text>'


def _box(x, y, width, height, colour):
    return f'<rect x="{x:.1f}" y="{y}" width="{width:.1f}" height="{height}" fill="{colour}"/>'


def draw(bars: list[tuple[str, str, str]]) -> str:
    """Return an SVG file. Each bar is a request, its alternative, and their ratio or "?".

    The chart has its own background, because an image cannot know the colours of its page.
    """
    powers = {ratio: math.log2(float(ratio)) for _, _, ratio in bars if ratio != "?"}
    least = math.floor(min([-1, *powers.values()]))
    most = math.ceil(max([1, *powers.values()]))
    bottom = TOP + LINE * len(bars)

    def place(power):
        return LEFT + (RIGHT - LEFT) * (power - least) / (most - least)

    parts = [
        f"<title>{TITLE}</title>",
        '<rect width="100%" height="100%" rx="8" fill="#f6f8fa"/>',
        f'<g font-size="15" font-weight="bold">{_text(16, 28, TITLE)}</g>',
        _text(place(0) - 8, TOP - 8, "otpy costs less", "end", AHEAD),
        _text(place(0) + 8, TOP - 8, "otpy costs more", "start", BEHIND),
    ]
    for power in range(least, most + 1):
        parts.append(_box(place(power) - 0.5, TOP, 1, bottom - TOP, GRID if power else INK))
        label = f"1/{2**-power}" if power < 0 else str(2**power)
        parts.append(_text(place(power), bottom + 16, label, "middle", GREY))
    for number, (request, alternative, ratio) in enumerate(bars):
        y = TOP + LINE * number
        power = powers.get(ratio, 0)
        start, end = sorted((place(0), place(power)))
        parts += [
            _text(16, y + 16, request),
            _text(LEFT - 10, y + 16, alternative, "end", GREY),
            _box(start, y + 5, end - start, LINE - 10, AHEAD if power < 0 else BEHIND),
            _text(end + 6, y + 16, ratio),
        ]
    height = bottom + 30
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    font = 'font-family="Helvetica, Arial, sans-serif" font-size="13"'
    root = f'<svg xmlns="http://www.w3.org/2000/svg" {size} {font}>'
    return "\n".join([root, *parts, "</svg>\n"])
