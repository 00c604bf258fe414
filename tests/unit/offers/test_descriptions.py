"""A site's description, as its steward writes it and as the coordinator uses it."""

import shutil

import pytest

from tests.unit.offers.staged import SITE


@pytest.mark.extended
def test_a_folder_of_images_is_described_without_a_remark_and_counts_beside_an_old_public_file(staged):
    stage = staged()
    (image := stage.root / "scans" / "healthy" / "1.png").parent.mkdir(parents=True)
    image.write_bytes(b"\x89PNG")
    stage.edit(SITE, lambda spec: spec.update(datasets={"scans": {"parameters": {"data": str(stage.root / "scans")}}}))
    assert "Parquet" not in stage.command("describe")

    stage.prepare("one", learner={"entrypoint": "learner:Mean", "dataset": "scans"})
    assert "lists no data set scans" in stage.send("one")
    shutil.copy(stage.root / SITE / f"{SITE}.description.yaml", stage.root / "cards")
    assert "lists no data set" not in stage.send("one")
