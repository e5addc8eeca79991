"""Draws the manual's Mermaid diagrams as SVG, with Graphviz. It refuses syntax that it does not know."""

import html
import itertools
import json
import re
import subprocess
import textwrap
from collections.abc import Iterator

STYLE = """
graph [fontname=Helvetica fontsize=11 color="#b0bec5" style=rounded labeljust=l nodesep=0.3 ranksep=0.35]
node [fontname=Helvetica fontsize=11 shape=box style="rounded,filled" color="#546e7a" fillcolor="#eceff1" height=0.4]
edge [fontname=Helvetica fontsize=10 color="#546e7a" arrowsize=0.7]
"""
NODE = re.compile(r'(\w+)(?:([\[({]+)("[^"]*"|[^\])}]*)[\])}]+)? *')
ARROW = re.compile(r'(?:-[-.] +("[^"]*"|.+?) +)?(<?-->|-?\.->|---)(?:\|(.+?)\|)? *')
SHAPES = {"[(": "cylinder", "{": "diamond", "((": "circle"}


def draw(mermaid: str) -> str:
    head, *lines = (line.strip() for line in mermaid.splitlines() if line.strip())
    kind, _, direction = head.partition(" ")
    translate = {"flowchart": flowchart, "stateDiagram-v2": states, "sequenceDiagram": sequence}.get(kind)
    if not translate:
        raise unknown(head)
    graph = "\n".join(["digraph {", f"rankdir={direction or 'TB'}", STYLE, *translate(lines), "}"])
    command = ["neato", "-n2"] if translate is sequence else ["dot"]  # a sequence has fixed positions
    result = subprocess.run([*command, "-Tsvg"], input=graph, text=True, capture_output=True)
    if result.returncode:
        raise ValueError(f"cannot draw a diagram: {result.stderr}")
    return result.stdout


def unknown(line: str) -> ValueError:
    return ValueError(f"cannot draw the line {line!r}: use simpler Mermaid, or extend scripts/docs/diagrams.py")


def wrap(text: str | None, width: int) -> list[str]:
    parts = re.split(r"<br */?>", (text or "").strip('"'))
    return [line for part in parts for line in textwrap.wrap(html.unescape(part), width, break_long_words=False)]


def label(text: str | None, width: int = 40) -> str:
    return "label=" + json.dumps("\n".join(f" {line} " for line in wrap(text, width)), ensure_ascii=False)


def flowchart(lines: list[str]) -> Iterator[str]:
    groups = re.findall(r"(?m)^subgraph (\w+)", "\n".join(lines))
    for line in lines:
        if line.startswith("subgraph ") and (group := NODE.fullmatch(line, len("subgraph "))):
            yield f"subgraph cluster_{group[1]} {{ {label(group[3] or group[1], 80)}"
        elif line == "end":
            yield "}"
        else:
            yield from chain(line, groups)


def chain(line: str, groups: list[str]) -> Iterator[str]:
    """Translates nodes that are joined by arrows. An arrow cannot end at a group."""
    previous, arrow = "", None
    while (node := NODE.match(line, arrow.end() if arrow else 0)) and node[1] not in groups:
        name, bracket, text = node.groups()
        yield f'"{name}"' + (f" [{label(text)} shape={SHAPES.get(bracket, 'box')}]" if bracket else "")
        if arrow:
            style = "dashed" if "." in arrow[2] else "solid"
            heads = {"---": "none", "<-->": "both"}.get(arrow[2], "forward")
            yield f'"{previous}" -> "{name}" [{label(arrow[1] or arrow[3], 24)} style={style} dir={heads}]'
        if node.end() == len(line):
            return
        previous, arrow = name, ARROW.match(line, node.end())
        if not arrow:
            break
    raise unknown(line)


def states(lines: list[str]) -> Iterator[str]:
    for line in sorted(lines, key=lambda line: "-->" not in line):  # Graphviz puts the first node at the top
        if step := re.fullmatch(r"(?:(\w+)|\[\*\]) *--> *(?:(\w+)|\[\*\])(?: *: *(.+))?", line):
            source, target = step[1] or "_start", step[2] or "_end"
            for point in {source, target} & {"_start", "_end"}:
                yield f'{point} [shape=point height=0.14 fillcolor="#546e7a" peripheries={1 + (point == "_end")}]'
            yield f'"{source}" -> "{target}" [{label(step[3], 20)}]'
        elif state := re.fullmatch(r"(\w+) *: *(.+)", line):
            yield f'"{state[1]}" [{label(state[2])}]'
        elif line.startswith("direction "):
            yield f"rankdir={line.split()[1]}"
        else:
            raise unknown(line)


def sequence(lines: list[str]) -> Iterator[str]:
    """Gives each declared participant a column, and each message or note a row. Positions are in points."""
    column, row, characters = 165, 12, 28
    declared = [m for line in lines if (m := re.fullmatch(r"(?:participant|actor) (\w+)(?: as (.+))?", line))]
    x = {participant[1]: column * i for i, participant in enumerate(declared)}
    ids, y, who = itertools.count(), -24, "|".join(x)

    def point(x: float, y: float) -> str:
        return f'{{{next(ids)} [pos="{x},{y}" shape=point height=0 style=invis]}}'

    yield "outputorder=edgesfirst"
    for line in lines[len(declared) :]:  # noqa: E203
        message = re.fullmatch(rf"(?P<a>{who}) *(?P<line>--?)(?P<head>>>|x|\)) *(?P<b>{who}) *: *(?P<text>.+)", line)
        item = message or re.fullmatch(rf"Note over (?P<a>{who})(?:, *(?P<b>{who}))? *: *(?P<text>.+)", line)
        if not item:
            raise unknown(line)
        a, b = x[item["a"]], x[item["b"] or item["a"]]
        width = characters * max(1, abs(a - b) // column)
        height = row * len(wrap(item["text"], width)) + 8
        box = f'{next(ids)} [pos="{(a + b) / 2},{y - height / 2}" {label(item["text"], width)} fontsize=10 height=0'
        y -= height
        if not message:
            yield f'{box} style=filled fillcolor="#fff8e1" color="#e8a33d" width={abs(a - b) / 72 + 0.5}]'
        elif a == b:
            yield f"{box} fillcolor=white]"
        else:
            style = "dashed" if message["line"] == "--" else "solid"
            head = "tee" if message["head"] == "x" else "normal"
            yield f"{box} shape=plain fillcolor=white]"
            yield f"{point(a, y)} -> {point(b, y)} [style={style} arrowhead={head}]"
        y -= 10
    for name, title in (participant.groups() for participant in declared):
        yield f'"{name}" [pos="{x[name]},0" {label(title or name, characters)}]'
        yield f'"{name}" -> {point(x[name], y)} [dir=none color="#b0bec5"]'
