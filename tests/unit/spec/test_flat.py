"""The values of a spec that are shown to others, such as MLflow."""

from metisfl.spec import FederationSpec
from metisfl.spec.flat import flat_fields, shown_value


def test_the_arguments_of_an_init_container_are_hidden():
    fetch = {"name": "fetch", "image": "curl", "args": ["-u", "me:hunter2"]}
    groups = [{"name": "site", "initContainers": [fetch]}]
    spec = FederationSpec.model_validate({"learner": {"entrypoint": "learner:Site"}, "learnerGroups": groups})
    shown = {path: shown_value(path, value) for path, value in flat_fields(spec).items()}
    assert shown["learnerGroups.site.initContainers.fetch.args"] == "…"
    assert shown["learnerGroups.site.initContainers.fetch.image"] == "curl"
