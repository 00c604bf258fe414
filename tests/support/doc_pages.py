"""The pages of the manual."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGES = sorted(
    path
    for pattern in ("*.md", "docs/**/*.md", "charts/*/README.md", "examples/*/README.md", "hack/README.md")
    for path in ROOT.glob(pattern)
)
SHOWN = [
    (page, name, text)
    for page in PAGES
    for name, text in re.findall(r"<!-- (\S+)[^>]* -->\n```\w+\n(.*?)```", page.read_text(), re.DOTALL)
]
