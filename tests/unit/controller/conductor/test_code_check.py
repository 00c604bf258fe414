"""The code of learners is compared with the coordinator's and with each other's."""

import zipfile
from unittest.mock import Mock

import pytest

from metisfl.federation.sources import Sources
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import parse_federation
from metisfl.user_code.code_digest import code_of
from metisfl.workspace import ARCHIVE
from metisfl_controller.conductor.learners.code_check import CodeCheck
from metisfl_controller.state.learner_code import CodeRecord
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.warnings import WarningList

OLD = "a" * 64
NEW = "b" * 64


class Study:
    """Three external sites train a model that already has a version."""

    def __init__(self, expected, folders=(), **spec):
        groups = [{"name": name, "external": True, "maxLearners": 1} for name in "abc"]
        head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "test"}}
        spec = {"learner": {"entrypoint": "learner:Mine"}, "learnerGroups": groups} | spec
        self.spec = parse_federation(head | {"spec": spec}).spec
        self.warnings = WarningList(Mock())
        self.code = CodeRecord()
        self.checkpoints = Mock(latest=Mock(version=1))
        self.restart(expected, folders)

    def restart(self, expected, folders=()):
        self.registry = Registry(Sources.on_one_machine(self.spec), lease_seconds=20)
        self.check = CodeCheck(
            lambda: self.spec, self.registry, self.code, self.checkpoints, self.warnings, expected, folders
        )

    def join(self, sites, sha256):
        for site in sites:
            learner = self.registry.join(site, 0, "", 0)
            self.check.joined(learner.id, pb.JoinRequest(group=site, code_sha256=sha256))

    def leave(self, sites):
        for site in sites:
            self.registry.end(self.registry.learners[f"{site}-0"])

    @property
    def difference(self):
        warning = self.warnings.get("CodeDiffers", "")
        return warning and warning.message


def test_old_code_at_all_sites_is_reported():
    study = Study(NEW)
    study.join("ab", OLD)
    assert "bbbbbbbbbb at the coordinator; aaaaaaaaaa at a-0" in study.difference


def test_sites_that_keep_their_code_after_a_correction_are_reported_until_they_replace_it():
    study = Study(OLD)
    study.join("ab", OLD)
    assert study.difference is None
    study.restart(NEW)
    study.join("ab", OLD)
    assert "the coordinator" in study.difference
    study.join("a", NEW)
    assert "aaaaaaaaaa at b-0" in study.difference
    study.join("b", NEW)
    assert study.difference is None


@pytest.mark.parametrize("knows_code", [True, False])
def test_a_site_that_has_yet_to_approve_new_code_is_compared_when_it_returns(knows_code):
    study = Study(OLD if knows_code else "")
    study.join("ab", OLD)
    study.restart(NEW if knows_code else "")
    study.join("aa", NEW)
    assert study.difference is None
    study.join("b", OLD)
    assert "aaaaaaaaaa at b-0" in study.difference


@pytest.mark.parametrize("expected", [NEW, ""])
def test_other_code_at_a_site_that_has_left_remains_reported(expected):
    study = Study(expected)
    study.join("a", OLD)
    study.leave("a")
    study.join("bcb", NEW)
    assert "aaaaaaaaaa at a-0" in study.difference


def test_code_that_the_coordinator_offers_without_a_restart_is_its_own(tmp_path):
    def write(text):
        (tmp_path / "learner.py").write_text(text)
        return code_of("learner:Mine", [tmp_path]).sha256

    first = write("STEP = -1")
    study = Study(first, [tmp_path])
    corrected = write("STEP = 1")
    study.join("ab", first)
    assert study.difference is None
    study.leave("ab")
    study.join("a", corrected)
    assert study.difference is None
    study.join("b", first)
    assert "b-0" in study.difference


def test_the_coordinators_code_in_a_cluster_is_that_of_the_submitted_project(tmp_path):
    (tmp_path / "learner.py").write_text("STEP = 1")
    (mounted := tmp_path / "mounted").mkdir()
    with zipfile.ZipFile(mounted / ARCHIVE, "w") as archive:
        archive.write(tmp_path / "learner.py", "learner.py")
    study = Study("", [mounted])
    study.join("a", OLD)
    assert f"{code_of('learner:Mine', [tmp_path]).sha256[:10]} at the coordinator" in study.difference


def test_each_round_has_the_code_with_which_a_site_last_joined_before_it():
    study = Study(OLD)
    study.join("a", OLD)
    study.checkpoints.latest.version = 5
    study.restart(NEW)
    study.join("a", NEW)
    assert [study.code.in_round("a-0", number) for number in (1, 2, 5, 6)] == ["", OLD, OLD, NEW]
