"""A fine-tuned language model answers, is scored and is exported without any site's data, as Transformers would."""

import csv
import json
import shutil
from pathlib import Path

import pytest
import torch
from click.testing import CliRunner
from transformers import AutoModelForCausalLM, AutoTokenizer

import metisfl
from metisfl.exits import DataError
from metisfl.wire.input_names import InputNames
from metisfl.wire.model_files import Model
from metisfl_cli.main import main
from metisfl_driver.prediction.answers import Answers
from metisfl_driver.prediction.given_data import given_conversations
from metisfl_driver.prediction.messages import decode_batch, encode_batch
from metisfl_driver.prediction.models import LanguageModel, Source
from metisfl_learner import TrainedModel
from metisfl_learner.adapters.transformers.base_model import BaseModel
from metisfl_learner.adapters.transformers.chat import ChatLearner
from tests.frameworks.chat_samples import byte_tokenizer, chat, plain_loss, save_base, save_chats
from tests.support import commands
from tests.support.torch_samples import task


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@torch.no_grad()
def plain_answer(model, messages, most=6):
    """Return the answer that the most probable tokens give, without `generate`."""
    tokenizer = byte_tokenizer()
    prompt = tokenizer.apply_chat_template(messages, add_generation_prompt=True, return_dict=True)["input_ids"]
    new = []
    while len(new) < most and tokenizer.eos_token_id not in new:
        new.append(int(model.eval()(torch.tensor([prompt + new])).logits[0, -1].argmax()))
    text = tokenizer.decode(new, skip_special_tokens=True).strip()
    return text if tokenizer.eos_token_id in new else f"{text} […]"


@pytest.fixture
def tuned(make_context):
    """A learner that has trained, and its result."""
    save_chats("north.jsonl", "north")
    parameters = {"base": "base", "checksum": BaseModel.fetch(str(save_base("base"))).checksum, "maxNewTokens": "6"}
    parameters |= {"rank": "4", "alpha": "8", "maxLength": "64", "microBatchSize": "4"}
    learner = ChatLearner(make_context(data="north.jsonl", **parameters))
    weights = Model(learner.train(learner.initial_weights(), task(epochs=1, learning_rate=0.03)).weights)
    weights.input_names = InputNames.of(learner.input_names)
    return learner, TrainedModel(weights, parameters)


def answers_of(trained, notes):
    """Return the answers of a result, whose batches pass through JSON as those of a child process do."""
    predictor = ChatLearner.create_predictor(trained)
    source = Source(ChatLearner, trained, predictor)
    model = LanguageModel((), predictor.read, predictor.predict, {}, notes.append, source, predictor.score)

    def batches(*arguments, **options):
        for batch in model.batches(*arguments, **options):
            yield decode_batch(json.loads(json.dumps(encode_batch(batch))))

    return Answers(model.description, batches, notes.append)


def test_prompts_in_all_forms_get_the_answers_of_the_trained_model(tuned):
    learner, trained = tuned
    answers = answers_of(trained, [])
    Path("prompts.txt").write_text("\nnorth 3?\n")
    Path("prompts.jsonl").write_text(json.dumps({"messages": chat("north 3?", "a true answer")}))
    for data in ("prompts.txt", "prompts.jsonl", ["north 3?"], chat("north 3?"), [{"instruction": "north 3?"}]):
        predictions = answers.predict(given_conversations(data), None, None)
        assert predictions.columns["prediction"].tolist() == [plain_answer(learner.model, chat("north 3?"))]
    with pytest.raises(metisfl.PredictionError, match="2: the prompt has 73 tokens, and the model reads 64"):
        answers.predict(given_conversations(["a", "a" * 70]), None, None)
    with pytest.raises(DataError, match="reads JSON with conversations"):
        list(ChatLearner.create_predictor(trained).read(Path("prompts.csv")))


def test_the_scores_are_those_of_all_tokens_beside_the_base(tuned):
    learner, trained = tuned
    notes = []
    chats = save_chats("test.jsonl", "south", 7)
    scores = answers_of(trained, notes).evaluate(given_conversations([*chats, chat("no answer")]), None)
    assert (scores.examples, notes) == (7, ["note: left out 1 conversation without an answer to score"])
    assert scores.metrics["loss"] == pytest.approx(plain_loss(learner.model, chats), rel=1e-5)
    base = AutoModelForCausalLM.from_pretrained("base")
    assert scores.baseline.value == pytest.approx(plain_loss(base, chats), rel=1e-5)


def test_a_result_refuses_another_alpha(tuned):
    _, trained = tuned
    with pytest.raises(ValueError, match="lora_alpha: another value"):
        ChatLearner.create_predictor(TrainedModel(trained.weights, {**trained.parameters, "alpha": "16"}))


def succeed(command):
    done = commands.run(command.split(), Path.cwd(), seconds=600)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
def test_a_run_keeps_only_adapters_and_its_result_needs_no_data():
    save_base("base")
    save_chats("north.jsonl", "north")
    save_chats("south.jsonl", "south")
    written = CliRunner().invoke(main, "new mine --data north.jsonl --data south.jsonl --pretrained base")
    assert written.exit_code == 0, written.output
    succeed("run mine --output trained --set termination.maxRounds=2 --set training.learningRate=0.01")
    assert json.loads(Path("trained/summary.json").read_text())["warnings"] == []
    assert all(".lora_" in name for name in metisfl.read_model("trained/model.safetensors"))
    assert not list(Path("trained").rglob("frozen*"))
    shutil.rmtree("mine")
    Path("north.jsonl").unlink()
    Path("south.jsonl").unlink()

    chats = save_chats("test.jsonl", "west", 5)
    scores = json.loads(succeed("evaluate trained test.jsonl --json"))
    assert scores["metrics"]["loss"] < 0.95 * scores["baseline"]["value"]
    for name, option in (("adapter", ""), ("whole", "--merge")):
        succeed(f"model export trained -o {name} {option}")
        exported = AutoModelForCausalLM.from_pretrained(name)
        assert plain_loss(exported, chats) == pytest.approx(scores["metrics"]["loss"], rel=1e-4)
        assert AutoTokenizer.from_pretrained(name).chat_template == byte_tokenizer().chat_template
        assert Path(name, "model.safetensors").exists() is bool(option)
        card = Path(name, "README.md").read_text().splitlines()
        exec("\n".join(line[4:] for line in card if line.startswith("    ") and "print" not in line), program := {})
        assert plain_loss(program["chat"].model, chats) == pytest.approx(scores["metrics"]["loss"], rel=1e-4)
        assert program["chat"].tokenizer.name_or_path == name

    expected = plain_answer(exported, chat("west 1?"))
    Path("prompts.txt").write_text("west 1?\n")
    succeed("predict trained prompts.txt -o answers.csv -p maxNewTokens=6")
    with Path("answers.csv").open(encoding="utf-8-sig", newline="") as file:
        assert list(csv.DictReader(file)) == [{"example": "line 1", "prediction": expected}]
    with metisfl.load("trained", parameters={"maxNewTokens": "6"}) as model:
        assert model.predict(["west 1?"]).records == [{"example": "1", "prediction": expected}]
