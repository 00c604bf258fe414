"""Programs written against the last release find its commands, Python names, REST paths and fields."""

import pkgutil
from importlib.util import find_spec
from pathlib import Path

import pytest

from metisfl.sites.policy import PolicyFile
from metisfl_cli.main import main
from metisfl_driver.cluster.crd import crd
from metisfl_site.offers.settings import Site
from tests.integration.released import interface
from tests.integration.released.archives import stored_json
from tests.integration.released.intended_changes import assert_intended
from tests.integration.released.interface import breaks, part
from tests.integration.released.release import LAST, ROOT
from tests.support.controller_rest import plain_client
from tests.support.waiting import HANG_SECONDS

TOKEN = "t" * 43
OPTIONAL_ADAPTERS = {
    f"metisfl_learner.adapters.{name}"
    for name in ("flower", "flower.rule", "jax", "keras", "lightning", "transformers")
}
"""Their frameworks may not be installed, so their source is read instead."""


@pytest.fixture(scope="module")
def released():
    return stored_json(LAST, "interface.json")


@pytest.fixture(scope="module")
def python_names():
    return interface.python_names(ROOT, documented=False)


def test_commands_keep_their_options_and_arguments(released):
    assert "--dir VALUE" in released["commands"]["metisfl site approve"]["accepts"]
    assert_intended(breaks(released["commands"], interface.commands(main)))


def test_python_names_keep_their_members_and_arguments(released, python_names):
    assert "task as argument 2" in released["python"]["metisfl_learner.Learner.train"]["accepts"]
    assert_intended(breaks(released["python"], python_names))


def test_the_objects_that_users_receive_are_among_the_protected_names(released):
    protected = released["python"]
    assert {"Table.train", "PrivateTraining.submit", "SimulationResult.simulation"} <= protected.keys()


def test_names_in_released_pages_examples_templates_and_pods_can_be_imported(released, python_names):
    names = released["imported"]
    assert "metisfl_learner.examples.digits:load_digits" in names
    for name in names:
        module, member = name.split(":")
        if module in OPTIONAL_ADAPTERS:
            assert f"{module}.{member}" in python_names
        else:
            assert pkgutil.resolve_name(name) is not None


def test_modules_that_released_pages_and_pods_run_are_still_programs(released):
    modules = released["run"]
    assert "metisfl_controller.kernel_cache" in modules
    specs = {module: find_spec(module) for module in modules}
    assert_intended([f"python -m {module} is missing" for module, spec in specs.items() if spec is None])
    for module, spec in specs.items():
        if spec is None:
            continue
        if spec.submodule_search_locations:
            assert find_spec(f"{module}.__main__"), module
        elif module != "metisfl_operator.main":  # kopf only imports this one.
            assert 'if __name__ == "__main__":' in Path(spec.origin).read_text(), module


async def test_rest_paths_keep_their_parameters_and_the_keys_of_their_answers(released, served, tmp_path):
    assert "GET /v1/federation: answer.learners.*.id" in released["rest"]
    (tmp_path / "token").write_text(TOKEN)
    settings = {"METISFL_USER_ACTIONS": "true", "METISFL_API_TOKEN_FILE": str(tmp_path / "token")}
    headers = {"Authorization": f"Bearer {TOKEN}"}
    async with served(settings=settings) as table, plain_client(headers=headers, trust_env=False) as client:
        openapi = (await client.get(f"http://{table.http}/openapi.json", timeout=HANG_SECONDS)).json()
    assert_intended(breaks(released["rest"], interface.rest_paths(openapi)))


def test_a_federation_keeps_its_fields_and_their_values(released):
    assert "value Cox" in released["Federation"]["Federation.spec.analyses.*.type"]["accepts"]
    assert_intended(breaks(released["Federation"], interface.federation_fields(crd())))


@pytest.mark.parametrize(("kind", "model"), [("Site", Site), ("SitePolicy", PolicyFile)])
def test_the_files_of_a_site_keep_their_fields_and_their_values(released, kind, model):
    assert any(name.endswith(".maxSums") for name in released[kind])
    # Nobody types `approved`. The service writes it, and the tests of stored offers cover it.
    typed = {name: each for name, each in released[kind].items() if not name.startswith("SitePolicy.approved")}
    assert_intended(breaks(typed, interface.fields(model.model_json_schema(), kind)))


def test_removals_and_new_requirements_are_breaks_and_additions_are_not():
    before = {"run": part(["a", "b"], ["a"]), "stop": part()}
    assert breaks(before, {"run": part(["a", "b", "c"]), "stop": part(), "pause": part(["a"], ["a"])}) == []
    found = breaks(before, {"run": part(["a", "c"], ["a", "c"])})
    assert found == ["stop is missing", "run no longer has b", "run now requires c"]
