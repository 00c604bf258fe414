"""One hospital: trains on its own table and holds a fifth of it out."""

from model import build_model

from metisfl_learner.adapters.torch import TorchLearner, torch_predictor


class HospitalLearner(TorchLearner):
    def __init__(self, context):
        table = context.table(context.parameters["data"], held_out=0.2)
        super().__init__(context, build_model(), train=table.train, test=table.test)

    @classmethod
    def create_predictor(cls, trained):
        return torch_predictor(build_model(), trained)
