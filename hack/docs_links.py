"""MkDocs hook: the README is the site's first page, and links to files outside of docs/ lead to the repository.

`GITHUB_SERVER_URL` and `GITHUB_REPOSITORY`, which GitHub's workflows have, say where that is. Without them such links
become plain text.

The addresses that moved-pages.yaml lists redirect.
"""

import json
import os
import re
from pathlib import Path, PurePosixPath

import yaml
from jinja2 import Environment
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parent.parent
_LINK = re.compile(r"(?<!!)\[([^\]]+)\]\((?!https?:|#)([^)\s]+)\)")
_REDIRECT = """<!doctype html>
<title>Moved</title>
<link rel="icon" href="data:,">
<script>location.replace("{root}" + ({homes}[location.hash] ?? "{first}") + location.hash)</script>
<a href="{root}{first}">This page has moved.</a>
"""


def on_files(files: Files, config: MkDocsConfig) -> Files:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    content = readme.replace("](docs/", "](").replace('src="docs/', 'src="')
    files.append(File.generated(config, "index.md", content=content))
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    folder = PurePosixPath() if page.file.src_uri == "index.md" else PurePosixPath("docs", page.file.src_uri).parent

    def link(match: re.Match[str]) -> str:
        text, target = match.groups()
        linked = files.get_file_from_path(os.path.normpath(Path(page.file.src_uri).parent / target.partition("#")[0]))
        if linked is not None and linked.inclusion.is_included():
            # Readers of the site know pages by their titles, not by the names of their files.
            return f"[{linked.page.title}]({target})" if linked.page and text.endswith(".md") else match[0]
        repository = os.environ.get("GITHUB_REPOSITORY")
        if repository is None:
            return text
        path = os.path.normpath(folder / target)
        return f"[{text}]({os.environ['GITHUB_SERVER_URL']}/{repository}/blob/main/{path})"

    return _LINK.sub(link, markdown)


def on_env(env: Environment, config: MkDocsConfig, files: Files) -> Environment:
    """Write the redirects. A page that was split leads to the part with the requested heading, or else to the first."""
    moved = yaml.safe_load((ROOT / "hack" / "moved-pages.yaml").read_text(encoding="utf-8"))
    pages = {file.src_uri: file.page for file in files if file.page}
    for old, replacements in moved.items():
        parts = [pages[f"{name}.md"] for name in replacements]
        homes = {f"#{anchor}": page.url for page in reversed(parts) for anchor in page.present_anchor_ids or ()}
        file = Path(config.site_dir, old, "index.html")
        file.parent.mkdir(parents=True, exist_ok=True)
        root = "../" * len(PurePosixPath(old).parts)
        file.write_text(_REDIRECT.format(root=root, homes=json.dumps(homes), first=parts[0].url), encoding="utf-8")
    return env
