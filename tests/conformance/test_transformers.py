"""TransformersLearner with a small BERT whose embeddings are frozen, against the Trainer of Transformers."""

import tempfile

import torch
import transformers
from safetensors.torch import load_file

from metisfl_learner.adapters.transformers import TransformersLearner
from tests.conformance.factors import RATE_CHANGE, STEPS_BEFORE_CHANGE, ConformanceWithFactors
from tests.conformance.problems import VOCABULARY
from tests.conformance.rounds import LEARNING_RATE


def bert(problem):
    torch.manual_seed(0)
    config = transformers.BertConfig(
        vocab_size=VOCABULARY,
        hidden_size=8,
        num_hidden_layers=1,
        num_attention_heads=1,
        intermediate_size=8,
        hidden_dropout_prob=0.0,
        attention_probs_dropout_prob=0.0,
        num_labels=problem.outputs,
        problem_type="multi_label_classification" if problem.name in ("binary", "multi_label") else None,
    )
    tokens = problem.name == "tokens"
    model = (transformers.BertForTokenClassification if tokens else transformers.BertForSequenceClassification)(config)
    model.bert.embeddings.requires_grad_(False)
    return model


def token_ids(inputs):
    """Features are rounded to tokens."""
    x = torch.tensor(inputs)
    return (2 * x + 5).clamp(1, VOCABULARY - 1).long() if x.is_floating_point() else x


def examples(inputs, targets):
    return [{"input_ids": x, "labels": y} for x, y in zip(token_ids(inputs), torch.tensor(targets), strict=True)]


class TestTransformers(ConformanceWithFactors):
    evaluates_in_batches = True
    device_tolerance = 1e-3
    without_gradient = ("bert.encoder.layer.0.attention.self.key.bias",)

    def learner(self, context, problem):
        return TransformersLearner(
            context,
            bert(problem),
            {"train": examples(*problem.train), "test": examples(*problem.test)},
            scheduler=lambda optimizer: transformers.get_linear_schedule_with_warmup(optimizer, 15, 36),
            scheduler_interval="step",
            max_grad_norm=1.0,
            mixed_precision=torch.bfloat16 if self.mixed else None,
        )

    def train_natively(self, problem, initial, tasks):
        model, train = bert(problem), examples(*problem.train)
        order = [batch.tolist() for task in tasks for batch in task.batches(len(train))]

        class InTheTasksOrder(transformers.Trainer):
            def get_train_dataloader(self):
                return torch.utils.data.DataLoader(train, batch_sampler=order)

        class ChangeRate(transformers.TrainerCallback):
            def on_step_begin(self, args, state, control, lr_scheduler, **others):
                if state.global_step == STEPS_BEFORE_CHANGE:
                    lr_scheduler.base_lrs = [RATE_CHANGE * rate for rate in lr_scheduler.base_lrs]
                    for group in lr_scheduler.optimizer.param_groups:
                        group["lr"] *= RATE_CHANGE

        with tempfile.TemporaryDirectory() as folder:
            arguments = transformers.TrainingArguments(
                folder,
                num_train_epochs=1,
                learning_rate=LEARNING_RATE,
                warmup_steps=15,
                optim="adamw_torch",
                use_cpu=True,
                bf16=self.mixed,
                save_strategy="no",
                report_to="none",
                disable_tqdm=True,
            )
            InTheTasksOrder(model, arguments, train_dataset=train, callbacks=[ChangeRate] * self.continued).train()
        return {name: p.detach() for name, p in model.named_parameters() if p.requires_grad}

    def device_of(self, learner):
        return next(learner.model.parameters()).device.type

    def predict(self, problem, model_file):
        model = bert(problem)
        model.load_state_dict(load_file(model_file))
        with torch.no_grad():
            return model.eval()(token_ids(problem.test[0])).logits
