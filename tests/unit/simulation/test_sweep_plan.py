"""Which runs a sweep has, and which grids it refuses before it starts any."""

import pytest

from metisfl_driver.local.python_api import definition_of
from metisfl_simulation.errors import InputError
from metisfl_simulation.sweeps.plan import plan_runs, read_methods, with_seed

RATE = "training.learningRate"
FEDERATION = {
    "apiVersion": "metisfl.dev/v1alpha1",
    "kind": "Federation",
    "metadata": {"name": "a"},
    "spec": {"learner": {"entrypoint": "a:Site"}, "learnerGroups": [{"name": "site", "replicas": 2}]},
}


def plan(methods=None, vary=None, seeds=1, baselines=(), fields=None):
    def define(changes):
        return definition_of(FEDERATION, None, with_seed({**(fields or {}), **changes}))

    return plan_runs(define, methods or {}, vary or {}, seeds, baselines, None)


def test_each_method_runs_with_each_value_and_seed_unless_it_sets_that_field():
    runs = plan({"a": {}, "b": {RATE: 1}}, {RATE: [0.1, 0.3]}, seeds=2)
    specs = [run.definition.federation.spec.training for run in runs]
    assert [(float(spec.learning_rate), spec.seed) for spec in specs] == [
        (rate, seed) for rate in (0.1, 0.3, 1) for seed in (1, 2)
    ]
    assert (runs[0].name, runs[-1].name) == (f"a,{RATE}=0.1/seed-1", "b/seed-2")


@pytest.mark.parametrize(
    ("name", "values", "labels"),
    [
        ("use_cls_token", ["true", "false"], ["true", "false"]),
        ("password", ["hunter2", "hunter3"], ["… (value 1)", "… (value 2)"]),
        ("data", ["a.csv", "s3://b?hunter2", "s3://b?hunter3"], ["a.csv", "s3://b?… (value 2)", "s3://b?… (value 3)"]),
    ],
)
def test_each_value_gets_a_run_and_a_row_without_showing_a_secret(name, values, labels):
    path = f"learner.parameters.{name}"
    runs = plan(vary={path: values})
    assert [run.definition.federation.spec.learner.parameters[name] for run in runs] == values
    assert [run.labels[path] for run in runs] == labels
    assert not any("hunter" in run.name for run in runs)


def test_a_parameter_can_follow_the_seed():
    runs = plan(seeds=[4, 7], fields={"learner.parameters.split": "{seed}"})
    assert [run.definition.federation.spec.learner.parameters["split"] for run in runs] == ["4", "7"]


def test_baselines_do_not_repeat_for_settings_that_only_a_federation_has():
    runs = plan(vary={"aggregation.rule": ["FedAvg", "Scaffold"]}, baselines=["central", "alone"])
    assert [run.labels["method"] for run in runs] == [*["federated"] * 2, "central", "site-0 alone", "site-1 alone"]


def test_any_names_of_methods_give_different_folders_inside_the_sweep():
    names = [run.name for run in plan({name: {} for name in ("a b", "a_b", "a/b", "..", "é", "è")})]
    assert len(set(names)) == 6
    assert all(name.count("/") == 1 and not name.startswith(".") for name in names)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"vary": {RATE: [0.1, -1]}}, "federated, -1: .*learningRate"),
        ({"vary": {"training.learningrate": [0.1]}}, "learningrate"),
        ({"vary": {RATE: [0.1], f"spec.{RATE}": [0.3]}}, "varied twice"),
        ({"vary": {RATE: []}}, "at least one value"),
        ({"vary": {"training.seed": [1, 2]}}, "--seeds"),
        ({"seeds": 1001}, "at most 1,000"),
        ({"methods": {"central": {}}, "baselines": ["central"]}, "name of a baseline"),
        ({"fields": {"training.steps": 2}, "baselines": ["central"]}, "fewer examples"),
        (
            {"fields": {"learnerGroups": [{"name": "a", "maxLearners": 2, "external": True}]}, "baselines": ["alone"]},
            "all data on this machine",
        ),
    ],
)
def test_an_invalid_grid_is_refused_with_its_cause(arguments, message):
    with pytest.raises(InputError, match=message):
        plan(**arguments)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_a_file_of_methods_is_read_as_people_save_it(tmp_path, encoding, newline):
    text = "plain:\nprox:\n  training: {proximalMu: 1e-2}\n  learner.parameters.split: {seed}\n"
    (tmp_path / "methods.yaml").write_text(text, encoding=encoding, newline=newline)
    plain, prox = (run.definition.federation.spec for run in plan(read_methods(tmp_path / "methods.yaml")))
    assert (float(plain.training.proximal_mu), float(prox.training.proximal_mu)) == (0, 0.01)
    assert prox.learner.parameters == {"split": "1"}
