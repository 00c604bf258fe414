import pytest

from metisfl.settings import SettingsError
from metisfl_operator.settings import Settings

LEAST = {"METISFL_CONTROLLER_IMAGE": "c:1", "METISFL_LEARNER_IMAGE": "l:1"}


def test_defaults() -> None:
    assert Settings.from_environment(LEAST) == Settings("c:1", "l:1", "IfNotPresent", "json", ())


def test_namespaces() -> None:
    assert Settings.from_environment({**LEAST, "METISFL_NAMESPACES": "a,b"}).namespaces == ("a", "b")


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"METISFL_CONTROLLER_IMAGE": ""}, "METISFL_CONTROLLER_IMAGE is not set"),
        ({"METISFL_LEARNER_IMAGE": " "}, "METISFL_LEARNER_IMAGE is not set"),
        ({"METISFL_IMAGE_PULL_POLICY": "Maybe"}, "METISFL_IMAGE_PULL_POLICY is 'Maybe'; it must be one of Always"),
        ({"METISFL_LEASE": "system/"}, "METISFL_LEASE is 'system/'"),
        ({"METISFL_METADATA": '{"lables": {}}'}, "it must be a JSON object with labels"),
        ({"METISFL_METRICS_TOKEN": "short"}, "METISFL_METRICS_TOKEN has fewer than 16 characters"),
        ({"METISFL_LOG_FORMAT": "xml"}, "METISFL_LOG_FORMAT is 'xml'"),
        ({"METISFL_RUN_AS_USER": "root"}, "METISFL_RUN_AS_USER is 'root'"),
        ({"METISFL_RUN_AS_USER": "0"}, "METISFL_RUN_AS_USER is '0'"),
        ({"METISFL_NETWORK_POLICIES": '{"dnsPorts": ["dns"]}'}, "dnsPorts must be a list of ports"),
        ({"METISFL_NETWORK_POLICIES": '{"allowIsolatedLearners": "no"}'}, "must be true or false"),
    ],
)
def test_the_error_names_the_invalid_variable(change: dict[str, str], words: str) -> None:
    with pytest.raises(SettingsError, match=words):
        Settings.from_environment(LEAST | change)
