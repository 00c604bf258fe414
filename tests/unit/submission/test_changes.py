"""The lines with which `metisfl submit` describes a change."""

import pytest

from metisfl_driver.submission.changes import described


def federation(group=None, *more_groups, **fields):
    groups = [{"name": "a", **(group or {})}, *more_groups]
    spec = {"learner": {"entrypoint": "learner:Clinic"}, "learnerGroups": groups, **fields}
    return {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "demo"}, "spec": spec}


def changes(before, after):
    return described(before, after, after)


@pytest.mark.parametrize(
    ("fields", "line"),
    [
        ({"volumes": [{"name": "tmp", "emptyDir": {}}]}, 'volumes.tmp is {"emptyDir": {}} instead of unset'),
        ({"imagePullSecrets": [{"name": "registry"}]}, "imagePullSecrets.registry is {} instead of unset"),
    ],
)
def test_an_entry_without_values_is_listed(fields, line):
    assert changes(federation(), federation(fields)) == [f"learnerGroups.a.{line}"]


def test_free_text_is_not_shown():
    def with_password(password):
        fetch = {"name": "fetch", "image": "curl", "args": ["-u", f"me:{password}"]}
        env = [{"name": "TOKEN", "value": password}]
        return federation({"parameters": {"odbc": f"Uid=me;Pwd={password}"}, "env": env, "initContainers": [fetch]})

    assert sorted(changes(with_password("hunter2"), with_password("hunter3"))) == [
        "learnerGroups.a.env.TOKEN.value is … instead of …",
        "learnerGroups.a.initContainers.fetch.args is … instead of …",
        "learnerGroups.a.parameters.odbc is … instead of …",
    ]
    assert "learnerGroups.a.env.TOKEN.value is unset instead of …" in changes(with_password("hunter2"), federation())


def test_what_remains_although_the_file_lacks_it_is_named():
    in_cluster = federation({}, {"name": "east"}, suspend=True, retryRequestedAt="2026-12-30T12:00:00Z")
    assert described(in_cluster, federation(), in_cluster) == ["kept, although not in the file: group east, suspend"]
