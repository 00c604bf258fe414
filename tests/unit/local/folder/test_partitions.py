"""Learners keep their partitions when a local run is resumed."""

import pytest

from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import parse_federation
from metisfl_controller.configuration import ConfigurationFiles
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError

PRIVATE = {"privacy": {"differentialPrivacy": {"epsilon": "3"}}}
PARENT = {"parent": {"federation": "study", "group": "site", "ordinal": 0, "partition": {"index": 1, "count": 2}}}


def start(folder, groups, partitions=None, **spec):
    """Each learner's partition and their number, as the controller gets them."""
    learner = {"entrypoint": "a:B", **({"partitions": partitions} if partitions else {})}
    spec |= {
        "learner": learner,
        "learnerGroups": [{"name": n, "replicas": r, "storage": {}} for n, r in groups.items()],
    }
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
    run, federation = RunFolder(folder), parse_federation(document)
    prepare_run(run, federation, resume=run.federation.exists())
    (folder / "models").mkdir(exist_ok=True)
    (folder / "models" / "v000001.safetensors").touch()
    plan = PartitionPlan.of_controller(run.plan.read_text()) if run.plan.exists() else PartitionPlan.of(federation.spec)
    return {name: [plan.index(name, each) for each in range(size)] for name, size in groups.items()}, plan.count


@pytest.mark.parametrize("earlier_release", [False, True])
def test_groups_that_grow_shrink_or_change_places_keep_their_partitions(tmp_path, earlier_release):
    assert start(tmp_path, {"north": 1, "south": 1}, 5) == ({"north": [0], "south": [1]}, 5)
    if earlier_release:
        (tmp_path / "partitions.json").unlink()
    assert start(tmp_path, {"south": 1, "north": 2}, 5) == ({"north": [0, 2], "south": [1]}, 5)
    assert start(tmp_path, {"north": 1, "east": 1}, 5) == ({"north": [0], "east": [3]}, 5)
    assert start(tmp_path, {"north": 2, "south": 2}, 5) == ({"north": [0, 2], "south": [1, 4]}, 5)


def test_fewer_learners_do_not_get_larger_partitions(tmp_path):
    start(tmp_path, {"north": 3})
    assert start(tmp_path, {"north": 2}) == ({"north": [0, 1]}, 3)


@pytest.mark.parametrize(("spec", "advice"), [({}, "learner 2 of group 'north'"), (PARENT, "as many learners as")])
def test_the_data_is_divided_anew_only_without_differential_privacy(tmp_path, spec, advice):
    _, count = start(tmp_path / "plain", {"north": 2}, **spec)
    assert start(tmp_path / "plain", {"north": 4}, **spec)[1] == 2 * count
    before = start(tmp_path / "private", {"north": 2}, **spec, **PRIVATE)
    with pytest.raises(RunFolderError, match=f"cannot be divided anew.*{advice}"):
        start(tmp_path / "private", {"north": 4}, **spec, **PRIVATE)
    assert start(tmp_path / "private", {"north": 2}, **spec, **PRIVATE) == before


def test_a_site_with_its_own_file_is_added_to_a_private_run(tmp_path):
    def resume(*names):
        groups = [{"name": name, "parameters": {"data": f"{name}.csv"}, "storage": {}} for name in names]
        spec = {"learner": {"entrypoint": "a:B"}, "learnerGroups": groups, **PRIVATE}
        document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
        prepare_run(run, parse_federation(document), resume=run.federation.exists())

    run = RunFolder(tmp_path)
    resume("north", "south")
    run.versions.mkdir(exist_ok=True)
    (run.versions / "v000001.safetensors").touch()
    resume("north", "south", "east")
    plan = ConfigurationFiles(run.federation, run.plan).read().plan
    assert ([plan.index(name, 0) for name in ("north", "south", "east")], plan.count) == ([0, 1, 2], 2)


def test_a_damaged_plan_is_not_replaced(tmp_path):
    start(tmp_path, {"north": 2})
    (tmp_path / "partitions.json").write_text("{")
    with pytest.raises(RunFolderError, match=r"partitions\.json has no readable partition plan"):
        start(tmp_path, {"north": 2})
