"""Converts the repository's Markdown, which is written for GitHub, into the input of MkDocs."""

import itertools
import os
import re
import textwrap
from pathlib import Path

from diagrams import draw

FENCED = r"^(?P<indent> *)```(?P<language>\w*).*\n(?P<code>(?:.*\n)*?) *```$"
LINK = r'\[(?P<text>(?:[^\[\]\n]|\[\])+)\]\((?P<path>[^)\s#]*)(?P<anchor>#[^)\s]*)?(?: "[\w-]+")?\)'
SPAN = r"`[^`\n]+`"
SNIPPET = rf"^ *{LINK}\n\n{FENCED}\n*"
IMAGES = (".png", ".svg")
LEXERS = {".go": "go", ".py": "python", ".ts": "ts", ".mjs": "js", ".proto": "proto", ".json": "json", ".java": "java"}

Navigation = list[dict[str, "str | Navigation"]]


class Pages:
    """The manual's index and everything that can be reached from it, including source files."""

    def __init__(self, repository: Path, output: Path) -> None:
        self.repository, self.output = repository, output
        self.index = repository / "docs/README.md"
        self.problems: list[str] = []
        self._found = [self.index]
        self._diagrams = itertools.count(1)

    def write(self) -> None:
        for source in self._found:  # the list grows as links are found
            target = self.output / self.location(source)
            target.parent.mkdir(parents=True, exist_ok=True)
            if source.suffix in IMAGES:
                target.write_bytes(source.read_bytes())
            elif source.suffix == ".md":
                target.write_text(self._page(source))
            else:
                body = self._listing(source) if source.is_dir() else source_code(source)
                target.write_text(f"# {source.relative_to(self.repository)}\n\n{body}\n")

    def location(self, source: Path) -> str:
        """Returns the path of a file's page on the site."""
        path = re.sub(r"(^|/)\.", r"\1dot-", str(source.relative_to(self.repository)))  # MkDocs skips hidden files
        if source.suffix not in (".md", *IMAGES):
            return f"code/{path}.md"
        return path.removeprefix("docs/") if path.startswith("docs/") else f"repository/{path}"

    def navigation(self) -> Navigation:
        """Returns a section for each heading of the index, and one for the index of the internals."""
        navigation: Navigation = [{"Overview": self.location(self.index)}]
        for section in self.index.read_text().split("\n## ")[1:]:
            navigation.append({section.splitlines()[0]: self._tables(self.index, section)})
        internals = self.index.parent / "internals/README.md"
        if internals in self._found:
            pages = self._tables(internals, internals.read_text())
            navigation.append({"Internals": [{"Overview": self.location(internals)}, *pages]})
        return navigation

    def _tables(self, index: Path, text: str) -> Navigation:
        """Returns the links in the first column. If there are several tables, each becomes a group."""
        groups: dict[str, Navigation] = {}
        for table in re.findall(r"(?m)(?:^\|.*\n)+", text):
            title, *cells = (row.split("|")[1].strip() for row in table.splitlines())
            groups.setdefault(title, []).extend(
                {link["text"].replace("`", ""): self.location((index.parent / link["path"]).resolve())}
                for link in re.finditer(LINK, " ".join(cells))
            )
        return [{title: pages} for title, pages in groups.items()] if len(groups) != 1 else groups.popitem()[1]

    def _page(self, source: Path) -> str:
        def convert(match: re.Match[str]) -> str:
            if match["language"] == "mermaid":
                return match["indent"] + self._diagram(source, match["code"])
            if match["indent"] is not None:
                return re.sub(r"\A( *```sh) (\w+)", r'\1 title="On \2"', match[0])
            if match["path"] and ":" not in match["path"]:
                return f"[{match['text']}]({self._link(source, source.parent / match['path'])}{match['anchor'] or ''})"
            return "&lt;" if match[0] == r"\<" else match[0]

        text = re.sub(rf"(?m)(?:{SNIPPET})+", tabs, portable(source.read_text()))
        return re.sub(rf"(?m){FENCED}|{LINK}|{SPAN}|\\<", convert, text)

    def _link(self, source: Path, target: Path) -> str:
        """Adds a link's target to the site, and returns its path from the source's page."""
        target = target.resolve()
        if not target.exists() or not target.is_relative_to(self.repository):
            self.problems.append(f"{source} links to {target}, which is not in the repository")
            return ""
        if target not in self._found:
            self._found.append(target)
        return os.path.relpath(self.location(target), os.path.dirname(self.location(source)) or ".")

    def _listing(self, directory: Path) -> str:
        """Lists a directory. Only the files of examples become pages, because the product has too many."""
        if not directory.is_relative_to(self.repository / "examples"):
            names = sorted(path.name for path in directory.iterdir())
            return "This directory is in Writ's repository. It contains:\n\n" + "\n".join(f"- `{n}`" for n in names)
        files = (path for path in sorted(directory.rglob("*")) if path.suffix in (".md", *LEXERS))
        written = (path for path in files if not path.name.endswith(".pb.go"))
        return "\n".join(f"- [{path.relative_to(directory)}]({self._link(directory, path)})" for path in written)

    def _diagram(self, source: Path, code: str) -> str:
        image = (self.output / self.location(source)).with_name(f"diagram-{next(self._diagrams)}.svg")
        try:
            image.write_text(draw(code))
        except ValueError as error:
            self.problems.append(f"{source}: {error}")
        return f'<a class="diagram" href="{image.name}"><img alt="Diagram" src="{image.name}"></a>'


def source_code(source: Path) -> str:
    """Returns a file as a block of code, without the marks of its regions."""
    code = re.sub(r"(?m)^[ \t]*(//|#) \[(START|END) [\w-]+\]\n", "", source.read_text())
    return f"`````{LEXERS.get(source.suffix, 'text')}\n" + re.sub(r"\n{3,}", "\n\n", code) + "\n`````"


def tabs(run: re.Match[str]) -> str:
    """Turns consecutive snippets into one tab for each label."""
    text = ""
    for label, group in itertools.groupby(re.finditer(f"(?m){SNIPPET}", run[0]), lambda snippet: snippet["text"]):
        snippets = list(group)
        blocks = "".join(f"```{s['language']}\n{textwrap.dedent(s['code'])}```\n\n" for s in snippets)
        sources = ", ".join(dict.fromkeys(f"[{Path(s['path']).name}]({s['path']})" for s in snippets))
        text += f'=== "{label}"\n\n' + textwrap.indent(f"{blocks}Complete code: {sources}\n\n", "    ")
    return textwrap.indent(text, run["indent"])


def portable(page: str) -> str:
    """Rewrites the lists and tables that Python-Markdown would read differently from GitHub."""
    lines, fenced, shift = [""], False, 0
    for line in page.splitlines():
        if not fenced:
            shift = -(len(line) - len(line.lstrip(" "))) % 4  # the content of a list item needs four spaces
            if re.match(r"(\d+\.|-) ", line) and lines[-1].startswith(" "):
                lines.append("")
            if line.lstrip().startswith("|"):
                line = re.sub(SPAN, lambda span: span[0].replace(r"\|", "|"), line)
        fenced ^= line.lstrip().startswith("```")
        lines.append(line and " " * shift + line)
    return "\n".join(lines[1:]) + "\n"
