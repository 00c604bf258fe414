"""What the README and the pages under docs/ show is what is there."""

import ast
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
import yaml

from metisfl.spec import Federation
from metisfl_cli.main import main
from tests.support.doc_pages import PAGES, ROOT, SHOWN

README = (ROOT / "README.md").read_text()
pages = pytest.mark.parametrize("page", PAGES, ids=lambda path: str(path.relative_to(ROOT)))


def anchor(heading: str) -> str:
    """As GitHub and MkDocs make it of a heading without special characters."""
    return re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-")


def anchors(page: Path) -> set[str]:
    return {anchor(heading) for heading in re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)}


@pages
def test_links_lead_somewhere(page: Path) -> None:
    for target, _, fragment in re.findall(r"\]\((?!https?:)([^)#\s]*)(#([^)\s]+))?\)", page.read_text()):
        file = page.parent / target if target else page
        assert file.exists(), f"{target} does not exist"
        if fragment := _.removeprefix("#"):
            assert fragment.isascii(), f"MkDocs and GitHub make different anchors of the heading #{fragment}"
            assert fragment in anchors(file), f"{file.name} has no heading #{fragment}"


def test_pip_is_upgraded_before_it_installs_from_pytorchs_index() -> None:
    """pip 22.3 to 23.1, as in Debian 12, discards typing_extensions and Jinja2 at that index."""
    for block in (block for page in PAGES for block in page.read_text().split("\n\n")):
        if line := re.search(r"pip install .*(?<!-extra)--index-url \S*pytorch\.org", block):
            assert re.search(r"--upgrade-deps|--upgrade pip", block[: line.start()]), block


def test_make_targets_that_are_named_exist() -> None:
    targets = set(re.findall(r"^([a-z0-9-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    named = {target for page in PAGES for target in re.findall(r"(?:`|^    )make ([a-z0-9-]+)", page.read_text(), re.M)}
    assert "run" in named
    assert named <= targets


@pytest.mark.parametrize(("page", "name", "text"), SHOWN, ids=[f"{page.name}-{name}" for page, name, _ in SHOWN])
def test_files_that_are_shown_are_the_files(page: Path, name: str, text: str) -> None:
    assert text == (ROOT / name.rstrip(";")).read_text()


def test_the_tutorial_shows_files() -> None:
    assert "tutorial.md" in {page.name for page, _, _ in SHOWN}


def code_blocks(page: Path, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)


@pages
def test_python_and_yaml_that_is_shown_is_valid(page: Path) -> None:
    for block in code_blocks(page, "python"):
        compile(block, str(page), "exec")
    for block in code_blocks(page, "yaml"):
        for document in yaml.safe_load_all(block):
            if isinstance(document, dict) and document.get("kind") == "Federation":
                Federation.model_validate(document)


def commands(page: Path) -> Iterator[list[str]]:
    """Lines of code that call metisfl, as words; what comes after a pipe or a comment is left out."""
    text = page.read_text().replace("\\\n", " ")
    for line in re.findall(r"^(?:    |\t)+(?:\$ )?metisfl (.+)$", text, re.MULTILINE):
        words = shlex.split(line, comments=True)
        yield words[: next((place for place, word in enumerate(words) if word in ("|", ">", "&&", ";")), None)]


@pages
def test_commands_and_options_that_are_shown_exist(page: Path) -> None:
    for words in commands(page):
        command: click.Command = main
        context = click.Context(command)
        rest = list(words)
        while isinstance(command, click.Group) and rest and not rest[0].startswith("-"):
            found = command.get_command(context, rest[0])
            assert found is not None, f"metisfl {' '.join(words)}: no such command"
            command, rest = found, rest[1:]
        known = {option for parameter in command.params for option in [*parameter.opts, *parameter.secondary_opts]}
        if "--" in rest:  # What follows is the command of a script.
            del rest[rest.index("--") :]
        given = {word.partition("=")[0] for word in rest if re.match(r"--?[a-z]", word)} - {"--help", "-h"}
        assert given <= known, f"metisfl {' '.join(words)}: unknown {', '.join(sorted(given - known))}"


def test_nothing_advises_installing_the_project_from_pypi() -> None:
    """Neither name is this project's there. `name[extra] @ URL` installs from the URL."""
    by_name = re.compile(r"""(pipx?|uv tool) install\s+(-\S+\s+)*['"]?metisfl(?!\S* @ )""")
    folders = (
        "core",
        "analytics",
        "operator",
        "controller_service",
        "learner_image",
        "driver",
        "site_service",
        "cli",
        "docs",
        "examples",
        "charts",
        ".github",
    )
    files = [*ROOT.glob("*.md"), *(file for folder in folders for file in (ROOT / folder).rglob("*"))]
    texts = [file for file in files if file.suffix in {".py", ".md", ".txt", ".yaml", ".ipynb"}]
    assert [file for file in texts if by_name.search(file.read_text())] == []


def test_what_users_copy_names_no_release() -> None:
    templates = [file for file in (ROOT / "cli/metisfl_cli/templates").glob("*/*.*") if file.suffix != ".txt"]
    copied = [*templates, *ROOT.glob("examples/*/*.py"), *ROOT.glob("examples/*/*.yaml"), *ROOT.glob("docs/start/*.md")]
    history = re.compile(r"(release|MetisFL) \d+\.\d|earlier[ _](release|site)")
    assert [file for file in copied if history.search(file.read_text())] == []


def test_only_the_pages_on_upgrading_name_a_release() -> None:
    histories = {"CHANGELOG.md", "upgrading.md", "runs-to-repeat.md"}
    release = re.compile(r"(?<![\w.])0\.\d+\.0\b(?!\.)")
    # Measurements name the versions that were measured.
    manual = [page for page in PAGES if page.name not in histories and page.parent.name != "measurements"]
    assert [page for page in manual if release.search(page.read_text())] == []


def test_the_help_and_the_readme_show_the_same_first_steps() -> None:
    first_steps = main.help.partition("Example with your own table:\n")[2].partition("\n\n")[0]
    shown = [shlex.split(line, comments=True)[1:] for line in first_steps.splitlines()]
    assert [words[0] for words in shown] == ["new", "run", "predict", "evaluate"]
    for in_help, in_readme in zip(shown, commands(ROOT / "README.md"), strict=False):
        assert {word for word in in_help if word.startswith("-")} | {in_help[0]} <= set(in_readme)


def test_the_architecture_names_each_package_and_each_subpackage_has_a_docstring() -> None:
    page = (ROOT / "docs" / "internals" / "architecture.md").read_text()
    packages = [file.parent.relative_to(ROOT) for file in ROOT.glob("*/metisfl*/__init__.py")]
    assert packages
    assert [package for package in packages if f"`{package.as_posix()}`" not in page] == []
    subpackages = [file for package in packages for file in (ROOT / package).glob("*/**/__init__.py")]
    assert [file for file in subpackages if not ast.get_docstring(ast.parse(file.read_text()))] == []


def test_every_page_is_in_the_navigation() -> None:
    listed = re.findall(r"\S+/\S+\.md$", (ROOT / "mkdocs.yml").read_text().partition("\nnav:")[2], re.MULTILINE)
    assert sorted(listed) == sorted(str(page.relative_to(ROOT / "docs")) for page in ROOT.glob("docs/*/*.md"))


def test_every_page_is_in_the_list_of_pages() -> None:
    listed = (ROOT / "docs" / "README.md").read_text()
    names = [page.relative_to(ROOT / "docs").as_posix() for page in ROOT.glob("docs/*/*.md")]
    assert [name for name in names if f"]({name})" not in listed] == []


def test_redirects_lead_from_removed_pages_to_existing_ones() -> None:
    moved = yaml.safe_load((ROOT / "hack" / "moved-pages.yaml").read_text())
    existing = {str(page.relative_to(ROOT / "docs").with_suffix("")) for page in ROOT.glob("docs/*/*.md")}
    assert existing.isdisjoint(moved)
    assert {name for replacements in moved.values() for name in replacements} <= existing
