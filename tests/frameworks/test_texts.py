"""The projects for texts train, predict each text whatever its batch, and export what Transformers can load."""

import json
import runpy
import shutil
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from safetensors.torch import load_file, save_file

import metisfl
from metisfl_cli.main import main
from metisfl_learner import TrainedModel
from metisfl_learner.adapters.torch import torch_predictor
from tests.support import commands
from tests.support.tickets import FILLER, TOPICS, tickets

transformers = pytest.importorskip("transformers")

WORDS = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", *FILLER, *TOPICS["billing"], *TOPICS["delivery"]]
SIZE = {"hidden_size": 32, "num_hidden_layers": 3, "num_attention_heads": 2, "intermediate_size": 32}
TEXTS = ["refund", "", "why is the parcel still with the courier " * 9]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def succeed(command):
    """Return what the command says. Only `new` runs in this process, because the others import a project's code."""
    if command.startswith("new"):
        result = CliRunner().invoke(main, command.split())
        assert result.exit_code == 0, result.output
        return result.output
    done = commands.run(command.split(), Path.cwd(), seconds=600)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def train(rows, options, rounds, settings=""):
    rows[::2].to_csv("north.csv", index=False)
    rows[1::2].to_json("south.jsonl", orient="records", lines=True)
    person = "" if "--epsilon" in options else "--no-person"  # A private project asks for the person in its form.
    told = succeed(f"new mine --data north.csv --data south.jsonl --text message {person} {options}")
    shutil.rmtree("base", ignore_errors=True)  # Nothing but the project is needed from here on.
    succeed(f"run mine --output trained --set termination.maxRounds={rounds} {settings}")
    return told


def printed_by_the_card(new_rows, capsys):
    """Export the model, run the program in its README.md, and return the lines that it prints."""
    succeed("model export trained -o exported")
    new_rows.to_csv("new-rows.csv", index=False)
    card = Path("exported/README.md").read_text().splitlines()
    capsys.readouterr()
    exec("\n".join(line[4:] for line in card if line.startswith("    ")), {})
    return capsys.readouterr().out.splitlines()


def probabilities_in_any_batch(model):
    with pytest.warns(metisfl.PredictionWarning, match="there is no text in 1 row"):
        together, *alone = (model.predict(texts) for texts in (TEXTS, *([text] for text in TEXTS)))
    column = "probability of billing"
    np.testing.assert_allclose(together.columns[column], [each.columns[column][0] for each in alone], atol=1e-5)
    return together.columns[column]


@pytest.mark.slow
def test_hashed_words_predict_files_records_and_lists(capsys):
    train(tickets(300).drop(columns="amount"), "--target team", rounds=2)
    new_rows = tickets(100, seed=1)
    new_rows.to_csv("new.csv", index=False)
    with metisfl.load("trained") as model:
        for data in ("new.csv", new_rows.to_dict("records"), list(new_rows.message), new_rows.message):
            assert list(model.predict(data).columns["prediction"]) == list(new_rows.team)
        probabilities_in_any_batch(model)
        for text in ("my parcel", "my parcel is late " * 100):
            with pytest.raises(metisfl.PredictionError, match=r"no file 'my parcel.*pass it in a list"):
                model.predict(text)
    assert printed_by_the_card(new_rows, capsys) == list(new_rows.team)
    assert "which words a site has in at least 3 texts" in Path("exported/README.md").read_text()


@pytest.mark.slow
def test_a_number_is_predicted_from_texts_and_other_columns(capsys):
    def with_cost(rows):
        return rows.assign(cost=1000 + rows.amount + 80 * (rows.team == "billing")).drop(columns="team")

    train(with_cost(tickets(600)), "--target cost", rounds=6)
    new_rows = with_cost(tickets(100, seed=1))
    errors = metisfl.predict("trained", new_rows).columns["prediction"] - new_rows.cost
    assert errors.std() < 14  # Without the amount it would be 28, and without the text 40.
    printed = np.array(printed_by_the_card(new_rows, capsys), float)
    np.testing.assert_allclose(printed, new_rows.cost + errors, rtol=1e-5)


def save_encoder():
    torch.manual_seed(0)
    config = transformers.BertConfig(vocab_size=len(WORDS), max_position_embeddings=12, initializer_range=0.2, **SIZE)
    transformers.BertModel(config).save_pretrained("base")
    vocabulary = {word: number for number, word in enumerate(WORDS)}
    transformers.BertTokenizer(vocab=vocabulary, model_max_length=12).save_pretrained("base")


@pytest.mark.slow
def test_a_frozen_encoder_stays_as_it_is_and_its_head_predicts(capsys):
    save_encoder()
    train(tickets(300), "--target team --pretrained base", rounds=62, settings="--set table.text.frozenEncoder=true")
    before, after = load_file("mine/pretrained.safetensors"), load_file("trained/final.safetensors")
    changed = {name for name in before if not torch.equal(before[name], after[name])}
    assert changed == {"head.weight", "head.bias"}

    new_rows = tickets(100, seed=1)
    predicted = metisfl.predict("trained", new_rows).columns["prediction"]
    assert np.mean(predicted == new_rows.team) > 0.8
    assert printed_by_the_card(new_rows, capsys) == list(predicted)


@pytest.mark.slow
def test_a_private_head_learns_from_the_texts_of_persons():
    save_encoder()
    Path("mine").mkdir()
    Path("mine/public-facts.yaml").write_text(
        "person: customer\ncolumns:\n  team: billing, delivery\n  amount: 0 to 200, often missing\n"
    )
    rows = tickets(3000)[["message", "amount", "team"]].assign(customer=np.arange(3000) // 4)
    assert "for all examples of a person" in train(rows, "--target team --pretrained base --epsilon 8", rounds=40)
    before, after = load_file("mine/pretrained.safetensors"), load_file("trained/model.safetensors")
    assert {name for name in before if not torch.equal(before[name], after[name])} == {"head.weight", "head.bias"}

    new_rows = tickets(200, seed=1)
    assert np.mean(metisfl.predict("trained", new_rows).columns["prediction"] == new_rows.team) > 0.75


@pytest.mark.slow
def test_the_export_of_an_encoder_gives_the_same_answers_in_a_pipeline():
    save_encoder()
    rows = tickets(300).drop(columns="amount")
    told = train(rows, "--target team --pretrained base", rounds=4, settings="--set training.gradientSteps.count=3")
    assert f"{sum(len(text.split()) > 10 for text in rows.message)} of 300 texts are cut at 12 tokens" in told

    with metisfl.load("trained") as model:
        expected = probabilities_in_any_batch(model)
    assert np.ptp(expected) > 0.01
    succeed("model export trained -o exported")
    answers = transformers.pipeline("text-classification", "exported")(TEXTS, truncation=True, top_k=None)
    found = [each["score"] for answer in answers for each in answer if each["label"] == "billing"]
    np.testing.assert_allclose(found, expected, atol=1e-3)
    # Transformers 4 does not know the class that release 5 would name.
    assert (
        json.loads(Path("exported/tokenizer_config.json").read_text())["tokenizer_class"] == "PreTrainedTokenizerFast"
    )


@pytest.mark.slow
def test_an_encoder_predicts_a_number_from_texts_and_other_columns():
    def with_cost(rows):
        return rows.assign(cost=1000 + rows.amount + 80 * (rows.team == "billing")).drop(columns="team")

    save_encoder()
    train(with_cost(tickets(600)), "--target cost --pretrained base", rounds=60)
    new_rows = with_cost(tickets(100, seed=1))
    errors = metisfl.predict("trained", new_rows).columns["prediction"] - new_rows.cost
    assert errors.std() < 28  # That is the error without the amount. Without the text, it is 40.


@pytest.mark.extended
@pytest.mark.parametrize("has_head", [False, True])
@pytest.mark.parametrize("family", ["bert", "xlm-roberta", "camembert", "distilbert", "electra", "mpnet", "albert"])
def test_a_family_of_encoders_gives_the_librarys_mean_and_an_export_with_the_same_answers(family, has_head):
    torch.manual_seed(0)
    sizes = {**SIZE, "max_position_embeddings": 64, "pad_token_id": 0, "initializer_range": 0.2}
    config = transformers.AutoConfig.for_model(family, vocab_size=len(WORDS), **sizes)
    auto = transformers.AutoModelForSequenceClassification if has_head else transformers.AutoModel
    original = auto.from_config(config).eval()
    original.save_pretrained("base")
    transformers.BertTokenizer(vocab={word: number for number, word in enumerate(WORDS)}).save_pretrained("base")
    tickets(60).drop(columns="amount").to_csv("rows.csv", index=False)
    succeed("new mine --data rows.csv --target team --text message --no-person --pretrained base")

    table = SimpleNamespace(classes=list(TOPICS), features=[], frozen_encoder=False)
    model = runpy.run_path("mine/network.py")["Network"](table).eval()
    model.load_state_dict(load_file("mine/pretrained.safetensors"))
    torch.nn.init.normal_(model.head.weight, std=0.1)
    batch = model.tokenize(TEXTS)
    alone = [original.base_model(**model.tokenize([text])).last_hidden_state.mean(dim=1) for text in TEXTS]
    layer_norm = torch.nn.functional.layer_norm(torch.cat(alone) - model.centre, [32], eps=0)
    torch.testing.assert_close(model.embed(**batch), layer_norm * 20 / 32**0.5, rtol=0, atol=1e-3)

    logits = model(torch.zeros(3, 0), **batch)
    logits.square().sum().backward()
    assert all(parameter.grad is not None for parameter in model.parameters() if parameter.requires_grad)
    assert any(parameter.requires_grad for parameter in model.network.parameters())

    classifier = model.plain_classifier()
    # MPNet's attention prefers near tokens, and ALBERT's blocks share their weights.
    assert (classifier is None) == (family in ("mpnet", "albert"))
    if classifier is not None:
        classifier.save_pretrained("exported")
        loaded = transformers.AutoModelForSequenceClassification.from_pretrained("exported")
        torch.testing.assert_close(loaded(**batch).logits, logits, rtol=0, atol=0.01)


@pytest.mark.parametrize("side", ["right", "left"])
def test_padding_tokens_get_an_attention_mask(side):
    torch.manual_seed(0)
    config = transformers.BertConfig(vocab_size=40, initializer_range=0.3, **SIZE)
    model = transformers.BertForSequenceClassification(config).eval()
    texts = [torch.randint(1, 40, (length,)) for length in (3, 12)]
    tokens = torch.nn.utils.rnn.pad_sequence(texts, batch_first=True, padding_side=side)
    with torch.no_grad():
        expected = model(tokens, attention_mask=tokens > 0).logits.softmax(1)
    weights = {name: tensor.numpy().copy() for name, tensor in model.state_dict().items()}
    predictor = torch_predictor(model, TrainedModel(weights, {}, ["no", "yes"]))
    np.testing.assert_allclose(predictor.predict(list(tokens.numpy())), expected, atol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize("has_tokenizer", [True, False])
def test_the_template_exports_its_tokenizer_or_says_that_it_has_none(has_tokenizer):
    succeed("new mine --framework transformers")
    code = Path("mine/learner.py")
    if not has_tokenizer:
        code.write_text(
            code.read_text().replace(" tokenizer=tokenizer,", "").replace(", tokenizer=build_tokenizer()", "")
        )
    save_file(runpy.run_path(str(code))["build_model"]().state_dict(), "model.safetensors")
    told = succeed("model export mine/federation.yaml model.safetensors -o exported")
    assert ("the export has no tokenizer" not in told) is has_tokenizer
    assert Path("exported/tokenizer_config.json").exists() is has_tokenizer
