"""The project for conversations trains only an adapter, on the answers, and on the same base at all sites."""

import json
import shutil
from pathlib import Path

import pytest
import torch
import yaml
from click.testing import CliRunner
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM

from metisfl.wire.input_names import InputNames
from metisfl_cli.main import main
from metisfl_learner import ParameterError
from metisfl_learner.adapters.torch.script_model import ScriptModule
from metisfl_learner.adapters.transformers import TransformersLearner
from metisfl_learner.adapters.transformers.base_model import BaseModel
from metisfl_learner.adapters.transformers.chat import ChatLearner, recompute_activations
from metisfl_learner.conversations.forms import conversation_of
from metisfl_learner.conversations.tokens import ChatEncoder
from tests.frameworks.chat_samples import TEMPLATE, byte_tokenizer, chat, plain_loss, save_base, save_chats
from tests.frameworks.transformers_samples import classifier, texts
from tests.support.torch_samples import task

TWO_TURNS = chat("Who?", "Elm.", "When?", "At five.")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def new(options="--pretrained base", status=0):
    result = CliRunner().invoke(main, f"new mine --data north.jsonl {options}".split())
    assert result.exit_code == status, result.output
    return " ".join(result.output.split())


def project(family="llama"):
    """Write a project, and return the parameters of its learners."""
    save_base("base", family)
    save_chats("north.jsonl", "north")
    new()
    spec = yaml.safe_load(Path("mine/federation.yaml").read_text())["spec"]
    return spec["learner"]["parameters"] | spec["learnerGroups"][0]["parameters"]


def learned(encoder, messages):
    """Return the text and the learned part of each example."""
    examples = encoder.encode(conversation_of({"messages": messages}))
    decode = encoder.tokenizer.decode
    return [(decode(tokens.tolist()), decode(tokens[is_answer].tolist())) for tokens, is_answer in examples]


def test_a_conversation_is_one_example_in_which_only_the_answers_count():
    text = "<user>Who?<end><assistant>Elm.<end><user>When?<end><assistant>At five.<end>"
    assert learned(ChatEncoder(byte_tokenizer(), 100), TWO_TURNS) == [(text, "Elm.<end>At five.<end>")]


def test_each_answer_follows_its_own_prompt_if_the_template_rewrites_earlier_turns():
    thinking = TEMPLATE.replace("{% generation %}", "{% generation %}{% if loop.last %}Hm. {% endif %}")
    assert learned(ChatEncoder(byte_tokenizer(thinking), 100), TWO_TURNS) == [
        ("<user>Who?<end><assistant>Hm. Elm.<end>", "Hm. Elm.<end>"),
        ("<user>Who?<end><assistant>Elm.<end><user>When?<end><assistant>Hm. At five.<end>", "Hm. At five.<end>"),
    ]


def test_new_says_what_becomes_of_long_conversations():
    save_base("base")
    save_chats("north.jsonl", "north")
    with Path("north.jsonl").open("a") as file:
        for messages in (chat("a", "b" * 70), chat("a", "c" * 70), chat("a" * 70, "b"), chat("a")):
            print(json.dumps({"messages": messages}), file=file)
    told = new()
    assert "2 of 44 conversations cut after 64 tokens" in told
    assert "1 of 44 conversations left out, because no answer begins within 64 tokens" in told
    assert "1 of 44 conversations left out, because there is no answer" in told


@pytest.mark.parametrize(
    ("options", "template", "status", "message"),
    [
        ("", TEMPLATE, 2, "--data has conversations"),
        ("--pretrained base --epsilon 3", TEMPLATE, 2, "omit -p, --epsilon"),
        ("--pretrained base", "{{ raise_exception('no') }}", 1, "line 1: the model's chat template refuses"),
        ("--pretrained ./other", TEMPLATE, 1, "there is no such folder"),
        ("--pretrained base --person patient", TEMPLATE, 1, "no conversation has the key `patient`"),
    ],
)
def test_new_refuses_what_it_cannot_train(options, template, status, message):
    save_base("base", template=template)
    save_chats("north.jsonl", "north")
    assert message in new(options, status)
    assert not Path("mine").exists()


def test_an_encoder_is_refused_although_transformers_would_load_it():
    save_base("base", "roberta", template=None)
    save_chats("north.jsonl", "north")
    assert "it is not a causal language model" in new(status=1)


def test_a_model_without_a_chat_template_gets_a_plain_one_that_never_changes():
    save_base("base", "gpt2", template=None)
    save_chats("north.jsonl", "north")
    assert "this model has no chat template" in new()
    encoder = ChatEncoder(BaseModel.fetch("base").tokenizer(), 100)
    text = "System:\nBe brief.\nUser:\nWho?\nAssistant:\nElm.<end>User:\nWhen?\nAssistant:\nAt five.<end>"
    assert learned(encoder, [{"role": "system", "content": "Be brief."}, *TWO_TURNS]) == [
        (text, "Elm.<end>At five.<end>")
    ]


def test_a_submitted_project_installs_its_packages_and_names_what_pods_lack():
    project()
    result = CliRunner().invoke(main, "submit mine --dry-run")
    assert result.exit_code == 0, result.output
    config_map, _ = yaml.safe_load_all(result.stdout)
    assert {"peft", "transformers"} <= {line.split(">=")[0] for line in config_map["data"]["requirements.txt"].split()}
    for path in ("base", "north.jsonl"):
        assert f"not sent: {Path.cwd() / path}, which is outside of the project" in result.stderr


@pytest.mark.parametrize(
    ("keys", "options", "common", "own"),
    [
        (("patient", "patient"), "", "patient", [None, None]),
        (("patient", "patient"), "--no-person", None, [None, None]),
        (("patient", "subject"), "", None, ["patient", None]),
        (("who", "date"), "--person who", None, ["who", None]),
        (("who", "userId"), "--person who", None, ["who", "userId"]),
    ],
)
def test_each_site_holds_out_the_persons_that_its_file_names(keys, options, common, own):
    save_base("base")
    Path("south").mkdir()
    files = (Path("north.jsonl"), Path("south/north.jsonl"))
    for file, key in zip(files, keys, strict=True):
        file.write_text("\n".join(json.dumps({key: n // 2, "messages": chat(f"{n}?", "Yes.")}) for n in range(60)))

    told = new(f"--data {files[1]} --pretrained south/../base {options}")
    spec = yaml.safe_load(Path("mine/federation.yaml").read_text())["spec"]
    assert spec["learner"]["parameters"].get("person") == common
    assert [group["parameters"].get("person") for group in spec["learnerGroups"]] == own
    assert spec["learner"]["parameters"]["base"] == str(Path.cwd() / "base")
    assert all(f"{file.absolute()}: " in told for file in files)
    assert ("fewer than 11 held-out persons" in told) == bool(common or any(own))


@pytest.mark.parametrize("family", ["llama", "gpt_neox", "gpt2"])
def test_only_the_adapter_is_trained_and_the_loss_is_that_of_transformers(make_context, family):
    learner = ChatLearner(make_context(**project(family)))
    initial = learner.initial_weights()
    assert all(".lora_" in name for name in initial)
    assert (learner.frozen_weights(), learner.ties) == ({}, {})

    texts_of_test = [byte_tokenizer().decode(example["input_ids"].tolist()) for example in learner.example_sets()[1]]
    chats = save_chats("north.jsonl", "north")
    held_out = [messages for messages in chats if any(messages[0]["content"] in text for text in texts_of_test)]
    assert (learner.train_examples, learner.test_examples) == (40 - len(held_out), len(held_out))
    before = plain_loss(AutoModelForCausalLM.from_pretrained("base"), held_out)
    assert learner.evaluate(initial).metrics["loss"] == pytest.approx(before, rel=1e-5)

    trained = learner.train(initial, task(epochs=1, learning_rate=0.01)).weights
    assert learner.evaluate(trained).metrics["loss"] == pytest.approx(plain_loss(learner.model, held_out), rel=1e-5)
    assert plain_loss(learner.model, held_out) < 0.9 * before


def test_short_conversations_take_one_pass_without_the_logits_of_their_prompts(make_context):
    def train(**parameters):
        learner = ChatLearner(make_context(**own | parameters))
        passes = []
        learner.model.register_forward_hook(
            lambda _, __, given, outputs: passes.append((given["input_ids"].shape, outputs.logits.shape)),
            with_kwargs=True,
        )
        trained = learner.train(initial, task(steps=1, batch_size=8, learning_rate=0.01)).weights
        last_pass = passes[-1]
        return learner.evaluate(trained).metrics["loss"], last_pass

    own = project()
    initial = ChatLearner(make_context(**own)).initial_weights()
    whole, (tokens, logits) = train()
    in_parts, (tokens_of_part, _) = train(microBatchSize="2")
    assert (tokens[0], tokens_of_part[0]) == (8, 2)
    assert logits[1] <= tokens[1] - len("north 0?")
    assert whole == pytest.approx(in_parts, rel=1e-3)


def test_a_base_in_bfloat16_with_checkpointing_trains_the_same_tensors(make_context, monkeypatch):
    parameters = project()
    plain = ChatLearner(make_context(**parameters))
    load = BaseModel.load
    monkeypatch.setattr(BaseModel, "load", lambda base, dtype: load(base, torch.bfloat16))
    narrow = ChatLearner(make_context(**parameters))
    recompute_activations(narrow.model)

    initial = plain.initial_weights()
    trained = [each.train(initial, task(epochs=1, learning_rate=0.003)).weights for each in (plain, narrow)]
    assert {name: array.dtype for name, array in trained[1].items()} == dict.fromkeys(initial, "float32")
    assert narrow.input_names == plain.input_names
    before, expected, found = (plain.evaluate(weights).metrics["loss"] for weights in (initial, *trained))
    assert before - found == pytest.approx(before - expected, rel=0.1)


def test_a_copy_of_the_base_is_accepted_and_another_base_is_not(make_context):
    parameters = project()
    shutil.move("base", "copy")
    Path("copy/README.md").write_text("It does not count.")
    own = ChatLearner(make_context(**parameters | {"base": "copy"}))
    other = BaseModel.fetch(str(save_base("other", seed=1)))
    with pytest.raises(ParameterError, match="another base model than the project's"):
        ChatLearner(make_context(**parameters | {"base": "other"}))
    insisting = ChatLearner(make_context(**parameters | {"base": "other", "checksum": other.checksum}))
    differences = InputNames.of(own.input_names).difference(InputNames.of(insisting.input_names))
    assert differences == ["base model: another value"]


@pytest.mark.parametrize(
    ("change", "kinds"),
    [
        ({"lora_alpha": 16.0, "lora_dropout": 0.1}, []),
        ({"lora_alpha": 32}, ["adapter's lora_alpha"]),
        ({"use_rslora": True}, ["adapter's lora_alpha"]),
        ({"alpha_pattern": {"value": 4}}, ["adapter's lora_alpha"]),
        ({"r": 4}, ["adapter's rank"]),
    ],
)
@pytest.mark.parametrize("is_script", [False, True])
def test_the_adapters_of_every_project_are_compared(make_context, change, kinds, is_script):
    def names(**settings):
        model = get_peft_model(classifier(), LoraConfig(**{"lora_alpha": 16, "target_modules": ["value"], **settings}))
        if is_script:
            return InputNames.of(ScriptModule(torch.nn.Sequential(model), "trainable").input_names(None, None, ()))
        return InputNames.of(TransformersLearner(make_context(), model, texts(9)).input_names)

    assert names().difference(names(**change)) == [f"{kind}: another value" for kind in kinds]
