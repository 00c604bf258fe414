"""A generated project is submitted again each month, on a claim whose table grows."""

import pytest
import yaml

from tests.support import commands
from tests.support.growing_table import MONTHS, held_out_loss, write_month

SITE = {
    "name": "site",
    "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "rows"}}],
    "volumeMounts": [{"name": "data", "mountPath": "/workspace/data"}],
}


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_no_month_is_worse_than_the_one_before(restricted_lab, tmp_path, monkeypatch):
    lab, project = restricted_lab, tmp_path / "study"
    monkeypatch.chdir(tmp_path)
    for month, rows in MONTHS.items():
        write_month(tmp_path / f"{month}.csv", rows)
        assert "copied and verified" in lab.metisfl("data", "put", f"{month}.csv", "--claim", "rows", "--create", "1Gi")
    commands.run(["new", "study", "--data", "january.csv", "--target", "relapse"], tmp_path).check_returncode()
    document = yaml.safe_load((project / "federation.yaml").read_text())
    document["spec"]["learnerGroups"] = [SITE]

    earlier = None
    for month in MONTHS:
        file, result = tmp_path / f"{month}.csv", tmp_path / f"{month}.safetensors"
        document["metadata"]["name"] = month
        document["spec"]["learner"]["parameters"] = {"data": f"data/{file.name}"}
        (project / "federation.yaml").write_text(yaml.safe_dump(document))
        lab.metisfl("submit", "study")
        reported = {each["name"]: float(each["value"]) for each in lab.until_complete(month)["result"]["metrics"]}
        lab.metisfl("model", "get", month, "-o", str(result))

        loss = held_out_loss(result, project, file)
        assert loss == pytest.approx(reported["loss"], abs=1e-3)
        if earlier:
            before = held_out_loss(earlier, project, file)
            print(f"{month}: {loss:.4f}, and the earlier result has {before:.4f}")
            assert loss <= before + 1e-5
        earlier = result
        document["spec"]["initialModel"] = {"from": "Federation", "federation": month}
