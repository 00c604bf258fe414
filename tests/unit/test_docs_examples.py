"""The Federations, policies, command lines and names of fields in the manual are ones that the product accepts."""

import json
import re
import shlex
import subprocess
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

import click
import pytest
import yaml

from metisfl.sites.policy import PolicySpec, read_policy
from metisfl.spec import FederationSpec, SpecError
from metisfl.spec.loading import FederationFile
from metisfl_cli.main import main
from metisfl_controller.rounds.values.panels import Comparison, Panel
from metisfl_site.offers.settings import SiteSpec
from tests.support.doc_pages import PAGES, ROOT, SHOWN

HEAD = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}}
GROUPS = {"learnerGroups": [{"name": "site", "replicas": 12, "storage": {}}]}
ROUNDS = GROUPS | {"termination": {"maxRounds": 10}}
TRAINING = ROUNDS | {"learner": {"entrypoint": "learner:Site"}}
FOREIGN = "# Not a MetisFL object"
"""How a block of YAML without a `kind` begins if it belongs to another program."""


def assert_no_problems(*checks: Callable[[str], Iterable[str]]) -> None:
    # python-api.md repeats docstrings, whose examples belong to their modules' tests.
    texts = {page.relative_to(ROOT): page.read_text() for page in PAGES if page.name != "python-api.md"}
    problems = [f"{page}: {problem}" for page, text in texts.items() for check in checks for problem in check(text)]
    assert not problems, "\n".join(problems)


def merged(base: Any, part: Any) -> Any:
    if not (isinstance(base, dict) and isinstance(part, dict)):
        return part
    return base | {key: merged(base.get(key), value) for key, value in part.items()}


def as_file(spec: dict[str, Any]) -> FederationFile:
    return FederationFile(json.dumps(HEAD | {"spec": spec}))


def check_for_kubectl(file: FederationFile) -> None:
    """Readers may also apply an example with kubectl, so its numbers need their quotes. Raises SpecError."""
    file.checked()
    if problems := file.kubectl_problems():
        raise SpecError(problems)


def completed(fragment: dict[str, Any], earlier: list[dict[str, Any]]) -> dict[str, Any]:
    """The valid spec that a fragment makes of a minimal one, or of an earlier example on its page."""
    errors = []
    for base in (TRAINING, ROUNDS, GROUPS, *earlier):
        spec = merged(base, fragment)
        try:
            check_for_kubectl(as_file(spec))
        except SpecError as error:
            errors.append(error)
        else:
            return spec
    raise errors[0]


def belongs_to_a_site(fragment: dict[str, Any]) -> bool:
    """Whether it is a valid part of a policy, or of a site's settings."""
    with suppress(ValueError):
        return bool(PolicySpec.model_validate(fragment))
    try:
        return bool(SiteSpec.model_validate(fragment))
    except ValueError as error:
        return all(problem["type"] == "missing" for problem in error.errors())


def yaml_blocks(text: str) -> Iterator[str]:
    """Without the files that are neither a Federation nor a policy, which have their own tests."""
    files = {shown for _, _, shown in SHOWN if "\nkind: " not in shown}
    blocks = re.findall(r"^```ya?ml\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    return (block for block in blocks if block not in files and not block.startswith(FOREIGN))


def checked_specs(text: str, folder: Path | None = None) -> tuple[list[dict[str, Any]], list[str]]:
    """The page's valid specs, and the problems of its other YAML. Policies are only read with a `folder`."""
    specs, problems = [], []
    for block in yaml_blocks(text):
        for document in yaml.safe_load_all(block):
            kind, spec = document.get("kind"), document.get("spec", document)
            try:
                if kind == "Federation":
                    check_for_kubectl(FederationFile(block))
                    specs.append(spec)
                elif kind == "SitePolicy" and folder:
                    (folder / "site.yaml").write_text(json.dumps(document))
                    read_policy(folder / "site.yaml")
                elif kind == "Site":
                    SiteSpec.model_validate(spec)
                elif kind is None and not belongs_to_a_site(spec):
                    specs.append(completed(spec, specs))
            except (SpecError, ValueError) as error:
                problems.append(f"{error} in\n{block}")
    return specs, problems


def test_federations_fragments_and_policies_are_valid(tmp_path: Path) -> None:
    assert_no_problems(lambda text: checked_specs(text, tmp_path)[1])


def command_lines(text: str) -> Iterator[list[str]]:
    """The arguments of `metisfl` in lines of code. In a transcript, only lines with a prompt are commands."""
    text = text.replace("\\\n", " ")
    fenced = re.findall(r"^```(?:bash|sh|shell|console)\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    lines = re.findall(r"^ {4,}(?:\$ )?metisfl (.+)$", text, re.MULTILINE)
    for line in lines + re.findall(r"^(?:\$ )?metisfl (.+)$", "".join(fenced), re.MULTILINE):
        words = shlex.split(line, comments=True)
        yield words[: next((place for place, word in enumerate(words) if word in ("|", ">", "&&", "&", ";")), None)]


def resolved(words: list[str]) -> tuple[click.Command, list[str]]:
    command: click.Command = main
    while isinstance(command, click.Group) and words and re.fullmatch(r"[a-z][a-z-]*", words[0]):
        found = command.get_command(click.Context(command), words[0])
        if found is None:
            raise click.UsageError(f"no command {words[0]}")
        command, words = found, words[1:]
    return command, words


def parse(words: list[str]) -> None:
    """Raises UsageError as the command would, except that files need not exist."""
    command, arguments = resolved(words)
    context = click.Context(command)
    values, surplus, _ = command.make_parser(context).parse_args(list(arguments))
    if surplus and not command.allow_extra_args:
        raise click.UsageError(f"unexpected {surplus}")
    if any(word in option.opts for option in command.get_params(context) if option.is_eager for word in arguments):
        return  # As with --help, the command itself does not run.
    for parameter in command.params:
        value = values.get(parameter.name)
        given = [one for one in (value if isinstance(value, list | tuple) else [value]) if isinstance(one, str)]
        if parameter.required and not given:
            raise click.MissingParameter(param=parameter)
        if not isinstance(parameter.type, click.Path | click.File):
            for one in given:
                parameter.type.convert(one, parameter, context)


def apply_overrides(words: list[str], text: str) -> None:
    """Raises SpecError unless `--set` fits the example that is named, one of the page, or a minimal Federation."""
    overrides = [value for option, value in pairwise(words) if option == "--set"]
    if not overrides:
        return
    named = [ROOT / word for word in words if word.startswith("examples/") and word.endswith("federation.yaml")]
    files = [FederationFile.read(file) for file in named] or map(as_file, [*checked_specs(text)[0], TRAINING])
    errors = []
    for file in files:
        try:
            file.federation(overrides)
        except SpecError as error:
            errors.append(error)
        else:
            return
    raise errors[0]


def wrong_command_lines(text: str) -> Iterator[str]:
    for words in command_lines(text):
        yield from (f"{word} does not exist" for word in words if re.match("examples/", word) and not exists(word))
        try:
            parse(words)
            apply_overrides(words, text)
        except click.UsageError as error:
            yield f"metisfl {shlex.join(words)}: {error.format_message()}"
        except (SpecError, OSError) as error:
            yield f"metisfl {shlex.join(words)}: {error}"


def exists(path: str) -> bool:
    return (ROOT / path).exists()


def wrong_mentions_of_commands(text: str) -> Iterator[str]:
    """In a sentence, a command can lack its arguments."""
    for mention in re.findall(r"`metisfl\s([a-z][^`]*)`", text):
        try:
            command, rest = resolved(re.split(r" (?:--|\|) ", mention)[0].split())
        except click.UsageError as error:
            yield f"metisfl {mention}: {error}"
            continue
        known = {"--help"} | {name for option in command.params for name in [*option.opts, *option.secondary_opts]}
        given = {word.partition("=")[0] for word in rest if re.match(r"--?[a-z]", word)}
        yield from (f"metisfl {mention}: no option {option}" for option in sorted(given - known))


def test_command_lines_are_accepted() -> None:
    assert_no_problems(wrong_command_lines, wrong_mentions_of_commands)


def field_paths(schema: dict[str, Any], definitions: dict[str, Any]) -> Iterator[str]:
    """Such as `training.epochs`. The path of a mapping with free keys also occurs with `.*`."""
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    for inner in [*schema.get("anyOf", []), *([schema["items"]] if "items" in schema else [])]:
        yield from field_paths(inner, definitions)
    if schema.get("type") == "object" and "properties" not in schema:
        yield "*"
    for name, field in schema.get("properties", {}).items():
        yield name
        yield from (f"{name}.{path}" for path in field_paths(field, definitions))


SCHEMAS = [model.model_json_schema(by_alias=True) for model in (FederationSpec, PolicySpec, SiteSpec)]
FIELDS = {path for schema in SCHEMAS for path in field_paths(schema, schema["$defs"])}
# `table.` and `learner.` also begin the names of parameters and files, and `controller.` those of the chart's values.
FIELD = re.compile(
    r"`(?:spec\.|(?=(?:aggregation|evaluation|privacy|protocol|selection|termination|training|transport)\.))"
    r"([a-zA-Z]+(?:\.[a-zA-Z]+)*)(?<!\.py)(?<!\.md)(?<!\.json)[`:]"
)


def unknown_fields(text: str) -> Iterator[str]:
    for path in FIELD.findall(text):
        if path not in FIELDS and f"{path.rpartition('.')[0]}.*" not in FIELDS:
            yield f"there is no field {path}"


def test_fields_that_are_named_exist() -> None:
    assert_no_problems(unknown_fields)


def test_pages_that_code_and_charts_name_exist() -> None:
    search = ["git", "grep", "-ohE", r"docs/[a-z/-]+\.md", "--", ":!tests/integration/released"]
    named = subprocess.run(search, cwd=ROOT, capture_output=True, text=True, check=False).stdout.split()
    if not named:
        pytest.skip("not a git checkout")
    assert {page for page in named if not exists(page)} == set()


def test_the_example_of_changing_sites_names_the_versions_that_the_controller_would_choose() -> None:
    page = (ROOT / "docs" / "training" / "evaluation.md").read_text()
    rows = re.findall(r"^\| (\d) \| ([A-C, ]+) \| ([\d.]+) \| (\d) \|(.*)\|$", page, re.MULTILINE)
    assert len(rows) == 6
    comparison, losses, evaluated_again = Comparison(), {}, []
    for version, sites, loss, result, remark in rows:
        comparison.add(int(version), Panel(dict.fromkeys(sites.split(", "), 100)))
        losses[int(version)] = float(loss)
        if again := re.search(r"Version (\d) is evaluated .* has (\d\.\d+)", remark):
            losses[int(again[1])] = float(again[2])
            evaluated_again.append(int(again[1]))
        assert min([*evaluated_again, *comparison.versions()], key=losses.__getitem__) == int(result)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("```yaml\nspec:\n  training: {epoch: 2}\n```", "epoch"),
        ("```yaml\naggregation: {rule: Median}\ntransport: {codec: TopK}\n```", "TopK"),
        ("```yaml\nspec:\n  training: {learningRate: 0.1}\n```", "learningRate"),
        ("```yaml\napiVersion: metisfl.dev/v1alpha1\nkind: SitePolicy\nspec: {minBatch: 4}\n```", "minBatch"),
        ("    metisfl run federation.yaml --set transport.codec=Int3", "Int3"),
        ("    metisfl run federation.yaml --output", "--output"),
        ("    metisfl run examples/none/federation.yaml", "does not exist"),
        ("```bash\nmetisfl new mine --framework caffe\n```", "caffe"),
        ("    metisfl watch", "Missing"),
        ("    metisfl describe one two", "unexpected"),
        ("Use `metisfl join --quiet-please`.", "--quiet-please"),
        ("Set `training.epoch` to 2.", "training.epoch"),
    ],
)
def test_mistakes_are_found(text: str, problem: str, tmp_path: Path) -> None:
    checks = (wrong_command_lines, wrong_mentions_of_commands, unknown_fields)
    found = [*checked_specs(text, tmp_path)[1], *(one for check in checks for one in check(text))]
    assert len(found) == 1
    assert problem in found[0]
