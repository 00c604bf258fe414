"""A pretrained transformer is fine-tuned in full by `metisfl run`, on the texts of examples/fine-tuning."""

import pytest

from tests.outcomes.runs import metisfl_run
from tests.support.in_process import federation

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def test_int8_ends_within_one_point_of_float32(tmp_path_factory):
    pytest.importorskip("peft")
    from tests.outcomes.learners import pretrained

    try:
        untrained = pretrained.measure()
    except OSError as error:
        pytest.skip(f"{pretrained.NAME} cannot be loaded: {error}")

    def fine_tune(codec):
        document = federation(
            learners=2,
            rounds=10,
            learner={"entrypoint": f"{pretrained.__name__}:Site"},
            training={"steps": 15, "batchSize": 16, "learningRate": "0.0001"},
            transport={"codec": codec},
        )
        file, _ = metisfl_run(document, tmp_path_factory.mktemp(codec))
        return pretrained.measure(file)

    exact, rounded = fine_tune("Float32"), fine_tune("Int8")
    print(f"untrained: {untrained}, Float32: {exact}, Int8: {rounded}")
    assert exact.accuracy > untrained.accuracy + 0.3
    assert rounded.accuracy >= exact.accuracy - 0.01
    assert untrained.loss - rounded.loss >= 0.95 * (untrained.loss - exact.loss)
