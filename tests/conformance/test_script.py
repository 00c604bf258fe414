"""A script with Adam, warm-up and clipping, against the same loop without a federation."""

import pytest
import torch

from metisfl_learner import TrainingTask, script
from tests.conformance.problems import PROBLEMS, TEST_EXAMPLES, TRAIN_EXAMPLES
from tests.conformance.rounds import BATCH_SIZE, LEARNING_RATE
from tests.conformance.suite import Conformance, check_received_weights_are_returned
from tests.conformance.torch_models import LOSSES, Lookahead, batches, network, published_outputs, warm_up
from tests.support.script_threads import scripts


def training(problem):
    """The model, what has state, and a function that takes steps."""
    model = network(problem)
    optimizer = torch.optim.Adam(model.parameters(), LEARNING_RATE)
    scheduler = warm_up(optimizer)

    def train(data):
        for x, y in data:
            optimizer.zero_grad()
            LOSSES[problem.name](model(x), y).backward()
            torch.nn.utils.clip_grad_norm_(model.parameters(), 0.5)
            optimizer.step()
            scheduler.step()

    return model, [optimizer, scheduler], train


def main(problem):
    model, keep, train = training(problem)
    rounds = {}

    def evaluate():
        with torch.no_grad():
            return problem.metrics(model(torch.tensor(problem.test[0])).numpy())

    for epoch in script.rounds(
        model, examples=TRAIN_EXAMPLES, test_examples=TEST_EXAMPLES, evaluate=evaluate, keep=keep
    ):
        # The epochs of one execution of a round take their batches from one task, as the oracle does.
        index = rounds[epoch._round.cancelled] = rounds.get(epoch._round.cancelled, -1) + 1
        task = TrainingTask(epoch.number, index + 1, BATCH_SIZE, epoch.learning_rate, epoch.seed)
        train(batches(problem, [task])[-task.epoch_batches(TRAIN_EXAMPLES) :])


class TestScript(Conformance):
    tolerance = 0
    sees_targets = False

    @pytest.fixture(autouse=True, scope="class")
    @classmethod
    def in_threads(cls):
        with scripts() as start:
            cls.start = staticmethod(start)
            yield

    def learner(self, context, problem):
        return self.start(context, lambda: main(problem))

    def train_natively(self, problem, initial, tasks):
        model, _, train = training(problem)
        train(batches(problem, tasks))
        return model.state_dict()

    def predict(self, problem, model_file):
        return published_outputs(network(problem), problem, model_file)


def test_a_kept_optimiser_does_not_bring_back_old_weights(tmp_path):
    problem = PROBLEMS["classification"]

    def look_ahead():
        model = network(problem)
        optimizer = Lookahead(model.parameters(), 0.0)
        for _ in script.rounds(model, examples=TRAIN_EXAMPLES, keep=[optimizer]):
            optimizer.step()

    with scripts() as start:
        check_received_weights_are_returned(lambda site: start(site, look_ahead), tmp_path)
