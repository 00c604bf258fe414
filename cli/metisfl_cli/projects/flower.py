"""`metisfl new --from`: writes a project around a Flower app. All functions raise click.ClickException."""

import json
import logging
import os
import re
import shutil
import sys
import tomllib
from collections.abc import Sequence
from contextlib import chdir
from functools import partial
from pathlib import Path
from pprint import pformat
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import click

from metisfl.faults import Fault, check
from metisfl.host.files import TextError, read_text
from metisfl.spec import SpecError, parse_federation
from metisfl.spec.fields import PARAMETER_KEY_PATTERN
from metisfl.spec.reading.documents import yaml_text
from metisfl.text import listed, plural
from metisfl.training_names import is_number_of_rounds, setting_named
from metisfl.wire.tensor_files import content
from metisfl_cli.extras import require
from metisfl_cli.projects.app_copy import AppFiles, with_relative_paths
from metisfl_cli.projects.template import Template

if TYPE_CHECKING:
    from metisfl_learner.adapters.flower.moving import MovedApp

_DEFAULT_SITES = 3
_MOST_PARAMETERS = 48
"""This leaves room for the user's own parameters. Further settings stay where the app has them."""
_MOST_FILES = 48
_MODEL_FILE = "initial.safetensors"
_LARGE_APP_BYTES = 10**9


def write_project(
    folder: Path, name: str, app_folder: Path, sites: int | None, own_aggregation: bool | None, accept: Sequence[str]
) -> None:
    """Write a project for the federation `name` to `folder`, and print what was carried over and what was not."""
    require("flower", "flwr")
    from metisfl_learner.adapters.flower.pyproject import flower_table

    pyproject = app_folder / "pyproject.toml"
    try:
        components, config = flower_table(pyproject, "app.components"), flower_table(pyproject, "app.config")
        federations = flower_table(pyproject, "federations")
        dependencies = tomllib.loads(read_text(pyproject)).get("project", {}).get("dependencies", [])
    except (OSError, TextError, tomllib.TOMLDecodeError) as error:
        raise click.ClickException(f"--from needs a Flower app, but {pyproject} cannot be read: {error}") from error
    if not {"serverapp", "clientapp"} <= components.keys():
        raise click.ClickException(
            f"{pyproject} names no serverapp and clientapp under [tool.flwr.app.components]; wrap the client in a "
            "FlowerLearner yourself (docs/start/migrating.md)"
        )
    sites = sites or federations.get(f"{federations.get('default')}.options.num-supernodes")
    nodes = sites or _DEFAULT_SITES

    config = with_relative_paths(config, app_folder)
    try:
        all_files = AppFiles.of(app_folder)
        with _scratch_folder(folder, all_files.size) as scratch:
            all_files.copy_to(Path(scratch))
            app = _ask_app(Path(scratch), components, config, nodes, own_aggregation)
    except OSError as error:
        raise click.ClickException(f"cannot copy the app: {error}") from error
    if app.server.differences:
        problem = "\n  - ".join(["the moved app may train differently than in Flower:", *app.server.differences])
        if stop := check(Fault.APP_DIFFERS, problem, accept, accept_with=f"add --accept {Fault.APP_DIFFERS}"):
            raise click.ClickException(stop.message)
    is_in_place = folder.resolve() == app_folder
    parameters = _parameters(app, config)
    code = _code_files(app, components, config, None if is_in_place else app_folder)
    files = {"federation.yaml": _federation_yaml(name, app, all_files.settings, parameters, accept).encode(), **code}
    if app.weights:
        files[_MODEL_FILE] = b"".join(map(bytes, content(app.weights, {})))
    if not (app_folder / "requirements.txt").exists():
        # The extra replaces Flower's own requirement, whose extra `simulation` would install Ray.
        others = [line for line in dependencies if not re.match(r"flwr(?![-\w])", line)]
        files["requirements.txt"] = "\n".join(["metisfl-operator[flower]", *others, ""]).encode()
    _write(folder, files, AppFiles(app_folder, [], {}) if is_in_place else all_files.for_project(), app.folders)
    _report(app, parameters, are_sites_chosen=sites is not None)
    if is_in_place:
        click.echo("this is the app's own folder, so a run overwrites the files that the app saves, as in Flower")
    click.echo(f"wrote {', '.join(files)} and the app's files to {folder}; next:")


def _scratch_folder(folder: Path, size: int) -> TemporaryDirectory[str]:
    """Return a folder for `size` bytes on the project's disk, because the usual one may be in memory."""
    parent = next(path for path in (folder.resolve(), *folder.resolve().parents) if path.is_dir())
    if size > shutil.disk_usage(parent).free:
        raise click.ClickException(
            f"{parent} has no room for a copy of the app's {size / 1e9:.1f} GB; keep data that the app only reads "
            "outside of its folder, and name it by an absolute path"
        )
    if size > _LARGE_APP_BYTES:
        click.echo(f"copying the app's {size / 1e9:.1f} GB")
    return TemporaryDirectory(prefix=".metisfl-", dir=parent, ignore_cleanup_errors=True)


def _ask_app(
    copy: Path, components: dict[str, str], config: dict[str, Any], nodes: int, own_aggregation: bool | None
) -> MovedApp:
    """Run the app's server in a copy of its folder, because it may save models and logs."""
    # The server gets made-up results, which do not belong in the user's experiment trackers.
    os.environ.update(FLWR_TELEMETRY_ENABLED="0", WANDB_MODE="disabled")
    os.environ.pop("MLFLOW_TRACKING_URI", None)
    from metisfl_cli.projects import write_guard
    from metisfl_learner.adapters.flower.moving import move
    from metisfl_learner.adapters.flower.server_probe import NotMovableError
    from metisfl_learner.user_code.loading import explain

    click.echo(f"running {components['serverapp']} in a copy of the app")
    guard = partial(write_guard.call_writing_only_to, copy) if write_guard.is_supported() else None
    sys.path.insert(0, str(copy))
    logging.disable(logging.WARNING)  # Flower logs each round that is asked for as if it had been trained.
    try:
        with chdir(copy):
            return move(components, config, nodes, guard, own_aggregation)
    except NotMovableError as error:
        raise click.ClickException(f"this app cannot be moved as it is: {error}") from error
    except (Exception, SystemExit) as error:
        advice = "Its packages, and the data of its server, must be on this machine"
        raise click.ClickException(f"the app raised {explain(error)}. {advice}") from error
    finally:
        logging.disable(logging.NOTSET)
        sys.path.remove(str(copy))


def _parameters(app: MovedApp, config: dict[str, Any]) -> dict[str, str]:
    """Return, as parameters, the settings that have one value in the whole app."""
    server = app.server
    everywhere = [*server.configs, config]
    round_keys = [*server.train.round_keys, *(server.evaluate.round_keys if server.evaluate else ())]
    round_keys += app.own_code.sent_keys
    # If the server sends its "learning-rate" as "lr", a parameter with the first name would not reach the client.
    sent = {setting_named(name) for values in server.configs for name in values}
    unsent = {name: value for name, value in config.items() if setting_named(name) not in sent}
    parameters = {}
    for name, value in (item for values in [*server.configs, unsent] for item in values.items()):
        if not isinstance(value, bool | int | float | str) or is_number_of_rounds(name, config):
            continue
        text = value if isinstance(value, str) else json.dumps(value)
        is_constant = all(repr(values.get(name, value)) == repr(value) for values in everywhere)
        # `submit` refuses the paths of this machine, and these names have their own meaning for a learner.
        is_taken = Path(text).is_absolute() or name in ("data", "device", "threads", *round_keys)
        fits = re.fullmatch(PARAMETER_KEY_PATTERN, name) and len(name) <= 63 and len(text) <= 1024
        if is_constant and fits and not is_taken:
            parameters[name] = text
    return dict(list(parameters.items())[:_MOST_PARAMETERS])


def _federation_yaml(
    name: str, app: MovedApp, files: list[str], parameters: dict[str, str], accept: Sequence[str]
) -> str:
    groups: list[dict[str, Any]] = [{"name": "site", "replicas": app.server.nodes}]
    if app.server.app:
        groups.append({"name": "server", "role": "Evaluator"})
    code = {"entrypoint": "flower_learner:MyLearner", "files": files[:_MOST_FILES], "sourceRef": {"name": name}}
    learner = {**code, "parameters": parameters}
    initial_model = {"from": "File", "file": _MODEL_FILE} if app.weights else {"from": "FirstLearner"}
    spec = {"learner": learner, "initialModel": initial_model, **app.spec}
    spec |= {"ttlSecondsAfterFinished": 3600, "learnerGroups": groups}
    if accept:
        spec["accept"] = list(accept)
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": name}, "spec": spec}
    try:
        parse_federation(document)
    except SpecError as error:
        raise click.ClickException(f"this app cannot be moved as it is: {'; '.join(error.problems)}") from error
    comment = (
        "# The parameters are the app's settings. They override pyproject.toml and spec.training, and affect only the\n"
        "# clients. To change what the server has computed from a setting, edit the app and move it again."
    )
    return f"{comment}\n{yaml_text(document)}"


def _code_files(
    app: MovedApp, components: dict[str, str], config: dict[str, Any], original: Path | None
) -> dict[str, bytes]:
    from metisfl_learner.adapters.buffers import buffers

    module, _, attribute = components["clientapp"].partition(":")
    # Flower's strategies treat buffers like all other arrays, which only matters beyond a plain mean.
    not_trainable = buffers(app.weights) if app.spec["aggregation"] == {"rule": "FedAvg"} else []
    rule = {"app": components["serverapp"], "run_config": config, "nodes": app.server.nodes}
    if not app.own_code.is_rehearsed:
        rule["checks_requests"] = True
    arguments = "".join(f"    {name}={_code(value)},\n" for name, value in vars(app.server).items())
    arrays = "".join(f"    {name!r}: {(array.shape, array.dtype.name)},\n" for name, array in app.weights.items())
    replacements = {
        "ORIGINAL = None": f"ORIGINAL = {str(original) if original else None!r}",
        "from client_app import app": f"from {module} import {attribute} as app".replace(" app as app", " app"),
        "(train=RecordedMessages())": f"(\n{arguments})",
        "recorded = RecordedMessages()": f"recorded = {_code(app.server.train)}",
        "ARRAYS = {}": f"ARRAYS = {{\n{arrays}}}",
        "BUFFERS = []": f"BUFFERS = {_code(not_trainable)}",
        "continues_after_failures = True": f"continues_after_failures = {app.accepts_failures}",
        'app = "server_app:app"': "\n    ".join(f"{name} = {_code(value)}" for name, value in rule.items()),
    }
    files = Template("flower", "flower", (), replacements).files("")
    if not app.own_code.needs_rule:
        del files["flower_rule.py"]
    return {name: text.encode() for name, text in files.items()}


def _code(value: object) -> str:
    return pformat(value, width=100, sort_dicts=False).replace("\n", "\n        ")


def _write(folder: Path, files: dict[str, bytes], app_files: AppFiles, new_folders: list[str]) -> None:
    copied = [str(name) for name in app_files.names if (app_files.root / name).is_file()]
    for name in [*files, *copied]:
        if os.path.lexists(folder / name):
            raise click.UsageError(f"{folder} already has a {name}; choose another folder")
        if name in files and name in copied:
            raise click.UsageError(f"the app has a {name} of its own; rename it")
    for path in app_files.names:
        if (folder / path).is_symlink():  # The copies would land in the folder that it leads to.
            raise click.UsageError(f"{folder} already has a {path}; choose another folder")
    try:
        folder.mkdir(parents=True, exist_ok=True)
        app_files.copy_to(folder)
        for name in new_folders:
            (folder / name).mkdir(parents=True, exist_ok=True)
        if ignored := app_files.gitignore():
            with (folder / ".gitignore").open("a", encoding="utf-8") as file:
                file.write(f"\n# The original app ignores these, or links to them.\n{ignored}")
        for name, data in files.items():
            (folder / name).write_bytes(data)
    except OSError as error:
        raise click.ClickException(f"cannot write to {folder}: {error.strerror or error}") from error


def _needs_of_rule(app: MovedApp) -> list[str]:
    if not app.own_code.needs_rule:
        return []
    keys = ", ".join(app.own_code.sent_keys)
    needs = [f"a site's policy must allow {keys} in receivedValues" if keys else "sites need no receivedValues"]
    if not app.own_code.is_rehearsed:
        candidates = f"which may be {keys}" if keys else "if any"
        needs = [
            f"a site's receivedValues must allow the settings that the strategy computes, {candidates}",
            "a resume was not tried; it keeps only those attributes of the strategy that can be pickled",
        ]
    return [
        "it reads each site's update, so it excludes masks and encryption",
        *needs,
        "if the client returns metrics that are not numbers, or further records, sites must allow those in sentValues",
        "the same holds for a weight that is a fraction, and for flower-records if records have other names or types",
        "in a cluster, controller.image needs the app's code and packages, and metisfl-operator[flower]",
    ]


def _report(app: MovedApp, parameters: dict[str, str], *, are_sites_chosen: bool) -> None:
    server = app.server
    rounds = plural(app.spec["termination"]["maxRounds"], "round")
    carried = [f"{app.strategy} for {rounds}, each with {app.participants} of {plural(server.nodes, 'site')}"]
    if app.weights:
        carried.append(f"the initial model, with {plural(len(app.weights), 'array')}")
    if parameters:
        carried.append(listed((f"{name}={text}" for name, text in parameters.items()), _MOST_PARAMETERS))
    if len(server.train.configs) > 1:
        carried.append(
            f"a schedule of the config, which changes in round {listed(map(str, [*server.train.configs][1:]))}"
        )
    if server.app:
        carried.append("evaluate_fn, which the evaluator `server` runs")
    left_out = [
        *app.left_out,
        "each node's --node-config; give the sites learner groups with these parameters",
        'nodes without a partition-id; if the client reads its own data only there, set the parameter partition-id: ""',
    ]
    if not are_sites_chosen:
        left_out.append("the number of nodes, which the app does not give; choose it with --sites")
    sections = {
        "carried over": carried,
        "flower_rule.py runs the app's own aggregation (--no-own-aggregation turns this off)": _needs_of_rule(app),
        "not carried over": left_out,
        "may train differently, as spec.accept allows": server.differences,
    }
    for heading, lines in sections.items():
        if lines:
            click.echo("\n  - ".join([f"{heading}:", *lines]))
