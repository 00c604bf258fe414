"""`metisfl report` against an API server that answers as Kubernetes does."""

import yaml

from metisfl.api import EvaluationDocument
from metisfl.api.documents import MAX_ACTIVITIES
from metisfl.api.rounds import PAGE
from metisfl_driver.local.results.record import upgraded
from tests.support.cluster_answers import OBJECT, PROXY, SERVING, answer, federation
from tests.support.local_runs import report_data
from tests.support.local_samples import overfitted


def as_json(*documents):
    return [document.model_dump(mode="json", by_alias=True) for document in documents]


def test_the_report_of_a_federation_describes_its_result(server, metisfl, tmp_path):
    run = upgraded(overfitted())
    evaluation = EvaluationDocument(version=2, learner="silo-a-0", examples=90, metrics={"loss": 0.25})
    parameters = {"db_password": "it's hunter2", "max_tokens": "512", "url": "https://me:hunter2@db.example/rows"}
    group = {"name": "silo", "parameters": parameters, "env": [{"name": "HF_TOKEN", "value": "hunter2-hunter2"}]}
    server.answers = {
        OBJECT: answer(federation(SERVING, learnerGroups=[group])),
        f"{PROXY}/federation": answer(*as_json(run.document)),
        f"{PROXY}/rounds?after=0&limit={PAGE}": answer(as_json(*run.rounds)),
        f"{PROXY}/models": answer(as_json(*run.models)),
        f"{PROXY}/activities?limit={MAX_ACTIVITIES}": answer([]),
        f"{PROXY}/evaluations?since=2&limit=1": answer(as_json(evaluation)),
    }
    file = tmp_path / "digits.html"
    written = metisfl("report", "digits", "-o", str(file))
    assert written.exit_code == 0, written.output
    page = report_data(file)
    assert {metric.version for metric in page.federation.metrics} == {2}
    assert (page.evaluations, len(page.rounds)) == ([evaluation], 4)
    assert "hunter2" not in file.read_text()
    (shown,) = yaml.safe_load(page.settings.yaml)["spec"]["learnerGroups"]
    assert shown["parameters"] == {"db_password": "…", "max_tokens": "512", "url": "https://…@db.example/rows"}
    assert "cannot be written" in metisfl("report", "digits", "-o", str(file / "below")).stderr

    before = file.read_bytes()
    del server.answers[f"{PROXY}/models"]
    assert "does not answer" in metisfl("report", "digits", "-o", str(file)).stderr
    assert file.read_bytes() == before
