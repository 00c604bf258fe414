"""examples/fine-tuning, as its README runs it."""

import json
import string
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import load_file
from transformers import AutoTokenizer, BertConfig, BertModel, BertTokenizerFast, DataCollatorWithPadding

EXAMPLE = Path(__file__).parents[2] / "examples" / "fine-tuning"


@pytest.fixture
def random_model(tmp_path: Path) -> Path:
    """A folder as Transformers stores models: a small BERT with random weights that reads letters."""
    folder = tmp_path / "bert"
    folder.mkdir()
    letters = string.ascii_lowercase
    vocabulary = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", *letters, *(f"##{letter}" for letter in letters)]
    (folder / "vocab.txt").write_text("\n".join(vocabulary))
    BertTokenizerFast(str(folder / "vocab.txt")).save_pretrained(folder)
    size = {"hidden_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2, "intermediate_size": 64}
    BertModel(BertConfig(vocab_size=len(vocabulary), **size)).save_pretrained(folder)
    return folder


def run(output: Path, *settings: str) -> dict[str, Any]:
    """The record of the example's run."""
    from tests.support import commands  # It compiles the kernels, which collecting these tests must not do.

    options = [word for setting in settings for word in ("--set", setting)]
    done = commands.run(
        ["run", EXAMPLE / "federation.yaml", "--output", output, "--no-progress", *options], Path.cwd(), seconds=580
    )
    assert done.returncode == 0, done.stdout + done.stderr
    found: dict[str, Any] = json.loads((output / "summary.json").read_text())
    return found


def test_only_adapters_are_sent_and_the_model_is_whole(
    random_model: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    record = run(tmp_path / "out", f"learner.parameters.model={random_model}", "termination.maxRounds=1")
    sent = load_file(tmp_path / "out" / "models" / "v000001.safetensors")
    assert all("lora_" in name or "modules_to_save" in name for name in sent)
    adapters = sum(tensor.nbytes for tensor in sent.values())
    assert record["rounds"][-1]["bytesReceived"] / 4 == pytest.approx(adapters, rel=0.01)

    monkeypatch.syspath_prepend(EXAMPLE)
    from learner import build_model, load_examples

    model = build_model(str(random_model), seed=5)
    model.load_state_dict(load_file(tmp_path / "out" / "model.safetensors"))
    merged = model.merge_and_unload().eval()
    assert not any("lora" in name for name in merged.state_dict())
    batch = DataCollatorWithPadding(AutoTokenizer.from_pretrained(random_model))(load_examples(str(random_model), 0)[1])
    with torch.no_grad():
        accuracy = (merged(**batch).logits.argmax(1) == batch["labels"]).float().mean().item()
    (reported,) = [each["value"] for each in record["rounds"][-1]["metrics"] if each["name"] == "accuracy"]
    assert accuracy == pytest.approx(reported, abs=0.005)


@pytest.mark.slow
def test_the_pretrained_model_learns(tmp_path: Path) -> None:
    name = "cross-encoder/ms-marco-TinyBERT-L2-v2"
    try:
        AutoTokenizer.from_pretrained(name)
    except OSError as error:
        pytest.skip(f"{name} cannot be loaded: {error}")
    record = run(tmp_path / "out")
    assert max(each["value"] for each in record["document"]["metrics"] if each["name"] == "accuracy") > 0.75
