"""LoRA on a base that bitsandbytes has quantised, which also computes on a CPU."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from peft import LoraConfig, PeftModel, get_peft_model, prepare_model_for_kbit_training
from safetensors.torch import load_file
from transformers import AutoModelForCausalLM, BitsAndBytesConfig, LlamaConfig, LlamaForCausalLM

from metisfl_learner.adapters.transformers import TransformersLearner
from tests.support.torch_samples import task

pytest.importorskip("bitsandbytes")

TOKENS = torch.randint(1, 9, (10, 6), generator=torch.Generator().manual_seed(0))
QUANTISATIONS = {
    "nf4": {"load_in_4bit": True, "bnb_4bit_quant_type": "nf4"},
    "double": {"load_in_4bit": True, "bnb_4bit_use_double_quant": True},
    "int8": {"load_in_8bit": True},
}


@pytest.fixture(params=QUANTISATIONS)
def base(request, tmp_path):
    """Loads the pretrained model with this seed."""

    def load(seed=0):
        folder = tmp_path / f"base-{seed}"
        if not folder.exists():
            torch.manual_seed(seed)
            size = {"hidden_size": 64, "intermediate_size": 128, "num_hidden_layers": 1, "num_attention_heads": 2}
            LlamaForCausalLM(LlamaConfig(vocab_size=16, **size)).to(torch.bfloat16).save_pretrained(folder)
        bits = BitsAndBytesConfig(**QUANTISATIONS[request.param])
        return prepare_model_for_kbit_training(
            AutoModelForCausalLM.from_pretrained(folder, quantization_config=bits), False
        )

    return load


@pytest.fixture
def site(base, make_context):
    def create(seed=0, frozen_scales=True, **options):
        model = get_peft_model(base(seed), LoraConfig(task_type="CAUSAL_LM", r=2, target_modules=["q_proj", "v_proj"]))
        context = replace(make_context(), frozen_scales=frozen_scales)
        return TransformersLearner(context, model, [{"input_ids": t, "labels": t} for t in TOKENS], **options)

    return create


def logits(model):
    """In evaluation mode, bitsandbytes may repack the weights. The model has no dropout."""
    return model.train()(input_ids=TOKENS).logits.detach().float()


def test_only_adapters_are_sent_and_tasks_leave_the_base_as_it_is(site):
    learner = site()
    before = {name: array.copy() for name, array in learner.frozen_weights().items()}
    weights = learner.initial_weights()
    assert len(weights) == 4
    assert all("lora_" in name for name in weights)
    assert weights.keys() | before.keys() == learner.model.state_dict().keys()
    loss = learner.evaluate(weights).metrics["loss"]
    assert learner.evaluate(learner.train(weights, task(learning_rate=0.01)).weights).metrics["loss"] < loss
    np.testing.assert_equal(learner.frozen_weights(), before)


@pytest.mark.parametrize("send", ["trainable", "all", ["*lora_*"]], ids=str)
def test_a_site_with_another_base_computes_with_the_federations(site, send):
    first, second = site(send=send), site(1, send=send)
    second.check_one_batch()
    assert not torch.allclose(logits(second.model), logits(first.model), atol=0.01)
    second.load_frozen_weights(first.frozen_weights())
    second.evaluate(first.initial_weights())
    torch.testing.assert_close(logits(second.model), logits(first.model), rtol=0, atol=0)


def test_a_run_of_an_earlier_release_still_sends_the_scales(site):
    first, second = site(frozen_scales=False), site(1, frozen_scales=False)
    assert first.frozen_weights().keys() == {n for n, p in first.model.named_parameters() if not p.requires_grad}
    second.load_frozen_weights(first.frozen_weights())
    second.evaluate(first.initial_weights())
    torch.testing.assert_close(logits(second.model), logits(first.model), rtol=0, atol=0)


def test_another_base_is_refused_if_such_a_run_has_no_scales(site):
    with pytest.raises(ValueError, match="another quantised base"):
        site(1, frozen_scales=False, send=["*lora_*"]).load_frozen_weights(site().frozen_weights())


def test_the_adapter_is_exported_for_the_quantised_base(site, base, tmp_path):
    trainer = site()
    site().export_model(trainer.train(trainer.initial_weights(), task(learning_rate=0.01)).weights, tmp_path / "out")
    torch.testing.assert_close(logits(PeftModel.from_pretrained(base(), tmp_path / "out")), logits(trainer.model))


def test_an_adapter_for_another_base_is_refused(site, tmp_path):
    first, second = site(), site(1)
    second.load_frozen_weights(first.frozen_weights())
    with pytest.raises(ValueError, match="use --merge"):
        second.export_model(first.initial_weights(), tmp_path / "out")


def test_merging_does_not_quantise_the_learned_change(site, tmp_path):
    trainer = site()
    untrained = trainer.initial_weights()
    weights = trainer.train(untrained, task(learning_rate=1e-4)).weights
    site().export_model(untrained, tmp_path / "before", merge=True)
    site().export_model(weights, tmp_path / "after", merge=True)
    name = "model.layers.0.self_attn.v_proj"
    before, after = (load_file(tmp_path / each / "model.safetensors")[f"{name}.weight"] for each in ("before", "after"))
    a, b = (weights[f"base_model.model.{name}.lora_{each}.default.weight"] for each in "AB")
    assert np.linalg.norm((after - before).numpy() - 4 * b @ a) < 0.01 * np.linalg.norm(4 * b @ a)
    merged, expected = logits(AutoModelForCausalLM.from_pretrained(tmp_path / "after")), logits(trainer.model)
    assert (merged - expected).norm() < 0.03 * expected.norm()


@pytest.mark.parametrize("merge", [False, True])
def test_a_base_that_was_saved_quantised_is_exported(base, make_context, tmp_path, merge):
    base().save_pretrained(tmp_path / "quantised")
    model = get_peft_model(AutoModelForCausalLM.from_pretrained(tmp_path / "quantised"), LoraConfig(r=2))
    learner = TransformersLearner(make_context(), model, [{"input_ids": t, "labels": t} for t in TOKENS])
    weights = learner.train(learner.initial_weights(), task(learning_rate=0.01)).weights
    expected = logits(model)
    learner.export_model(weights, tmp_path / "out", merge=merge)
    assert (logits(AutoModelForCausalLM.from_pretrained(tmp_path / "out")) - expected).norm() < 0.03 * expected.norm()
