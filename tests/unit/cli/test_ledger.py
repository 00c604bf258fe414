"""What `metisfl ledger` tells a site about the entries that its learner has written."""

import asyncio

from click.testing import CliRunner

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_cli.main import main
from metisfl_learner.privacy.ledger import Ledger


def test_a_site_reads_what_it_has_used_sent_and_stored(tmp_path):
    ledger = Ledger(tmp_path)
    ledger.write("code", entrypoint="mine:Mine", sha256="ab" * 32, files=["mine.py"])
    ledger.write("usage", taskId="1", observed=True, examples=40, smallestStep=8)
    ledger.write("usage", taskId="2", observed=False)
    evaluation = pb.Evaluation(examples=12, held=pb.HeldMetrics(sizes={"loss": 1, "auc": 200}))
    asyncio.run(ledger.message(pb.LearnerMessage(evaluation=evaluation)))
    evaluation.metrics.add(name="auc", value=0.75)
    del evaluation.held.sizes["loss"]
    asyncio.run(ledger.message(pb.LearnerMessage(evaluation=evaluation)))
    ledger.write("maskedMetrics", taskId="3", bytes=16, sha256="ef" * 32)
    ledger.write("published", version=3, file="model.safetensors", sha256="cd" * 32)
    asyncio.run(ledger.leaving("no data"))

    output = CliRunner().invoke(main, ["ledger", str(tmp_path)], catch_exceptions=False).output
    assert [" ".join(line.split()[2:]) for line in output.splitlines() if "Z  " in line] == [
        "sent code digest entrypoint mine:Mine, sha256 abababababab",
        "trained 40 different examples, smallestStep 8",
        "trained steps not observed",
        "sent metric names examples 12, auc, loss, no values",
        "sent metrics examples 12, auc 0.75, kept the counts behind auc",
        "sent masked sums 16 B, sha256 efefefefefef",
        f"stored the model version 3, file model.safetensors, sha256 {'cd' * 32}",
        "left no data",
    ]
