#!/usr/bin/env python3
"""build.py REPOSITORY SITE: builds the manual as a site that works without a network or a web server."""

import json
import logging
import os
import re
import sys
import tempfile
from html import unescape
from pathlib import Path
from urllib.parse import unquote

from mkdocs.commands.build import build
from mkdocs.config import load_config
from mkdocs.exceptions import Abort

from pages import Pages


def embed_search(site: Path) -> None:
    """Puts the search index and its worker into scripts, because a page under file:// cannot fetch them."""
    path = site / "search/search_index.json"
    index = json.loads(path.read_text())
    index["docs"] = [entry for entry in index["docs"] if not entry["location"].startswith("code/")]
    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    path.write_text(json.dumps(index))
    path.with_suffix(".js").write_text(f"var __index = {json.dumps(index)};\n")  # the theme loads this by itself
    path.with_name("offline.js").write_text(
        '{ const config = document.getElementById("__config");\n'
        f"  const search = URL.createObjectURL(new Blob([{json.dumps(worker.read_text())}]));\n"
        "  config.textContent = JSON.stringify({ ...JSON.parse(config.textContent), search }); }\n"
    )


def broken_links(site: Path) -> list[str]:
    """Checks the links and anchors of the built pages, and that they load nothing from the network."""
    pages = {str(path): path.read_text() for path in site.rglob("*.html")}
    targets = {str(path) for path in site.rglob("*")}
    targets.update(f"{page}#{name}" for page, html in pages.items() for name in re.findall(r' id="([^"]+)"', html))
    problems = []
    for page, html in pages.items():
        for tag, url in set(re.findall(r'<(a|img|link|script)\b[^>]* (?:href|src)="([^"]+)"', html)):
            path, _, anchor = unquote(unescape(url)).partition("#")
            target = os.path.normpath(f"{page}/../{path}") if path else page
            external = tag == "a" and re.match(r"\w+:", url)
            if not external and (f"{target}#{anchor}" if anchor else target) not in targets:
                problems.append(f"{os.path.relpath(page, site)} links to {url}, which is not on the site")
    return problems


def main(repository: Path, site: Path) -> list[str]:
    """Builds the site, and returns its problems."""
    logging.basicConfig(format="%(message)s")
    with tempfile.TemporaryDirectory() as directory:
        pages = Pages(repository, Path(directory))
        pages.write()
        if pages.problems:
            return pages.problems
        settings = str(Path(__file__).with_name("mkdocs.yml"))
        try:
            build(load_config(settings, docs_dir=directory, site_dir=str(site), nav=pages.navigation()))
        except Abort as error:
            return [str(error)]
    (site / "404.html").unlink()  # its links need a web server
    embed_search(site)
    return broken_links(site)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit("\n".join(main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve())) or None)
