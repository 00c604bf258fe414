"""The reference pages agree with the code."""

import re
from pathlib import Path

import click
import pytest

from hack._generate import command_docs, compatibility_docs, image_packages, metrics_docs, python_docs, site_docs
from metisfl_cli.main import main

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    ("file", "generate"),
    [
        pytest.param(python_docs.TARGET, python_docs.python_docs, id="python-docs"),
        pytest.param(compatibility_docs.TARGET, compatibility_docs.compatibility_docs, id="compatibility-docs"),
        pytest.param(metrics_docs.TARGET, metrics_docs.page, id="metrics-docs"),
        pytest.param(site_docs.TARGET, site_docs.page, id="site-docs"),
        pytest.param(command_docs.TARGET, command_docs.page, id="command-docs"),
        pytest.param(image_packages.TARGET, image_packages.page, id="image-packages"),
    ],
)
def test_a_generated_page_is_up_to_date(file, generate):
    assert file.read_text() == generate(), "stale: run make generate"


def test_the_page_of_commands_has_each_command_with_its_options():
    sections = dict(re.findall(r"^### (.+?)\n(.*?)(?=^#|\Z)", command_docs.page(), re.DOTALL | re.MULTILINE))
    pending = [("metisfl", main)]
    while pending:
        path, command = pending.pop()
        if isinstance(command, click.Group):
            context = click.Context(command)
            pending += [
                (f"{path} {name}", command.get_command(context, name)) for name in command.list_commands(context)
            ]
        if command is not main:
            options = [each for each in command.params if isinstance(each, click.Option) and not each.hidden]
            listed = re.findall(r"-[\w-]+", "".join(re.findall(r"^\| `.*?`", sections.pop(path), re.MULTILINE)))
            assert {name for option in options for name in option.opts} <= set(listed), path
    assert sections == {}


def test_the_rest_page_lists_exactly_the_controllers_routes():
    source = "".join(path.read_text() for path in (ROOT / "controller_service").rglob("*.py"))
    routes = {f"{method.upper()} {path}" for method, path in re.findall(r'@\w+\.(\w+)\(\s*"(/[^"]*)"', source)}
    assert set(re.findall(r"`([A-Z]+ /[^`]*)`", (ROOT / "docs" / "reference" / "rest.md").read_text())) == routes
