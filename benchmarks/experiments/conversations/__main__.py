"""Compares the project for conversations with TRL: python -m benchmarks.experiments.conversations FILE LABEL...

The CSV file has the columns `text` and `label`. Each site has short texts of one label, as the answers to that
label. TRL trains on the sites' pooled training conversations, and sees as many examples as all sites together.
It also trains on each site's alone, and sees as many as that site. Plain Transformers computes each loss, on the
held-out conversations of all sites. This needs the packages trl and datasets.
"""

import argparse
import json
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pandas as pd

from benchmarks.experiments.conversations import plain
from benchmarks.experiments.conversations.usage import usage_of
from benchmarks.experiments.projects import create_project
from benchmarks.experiments.runs import print_head, print_row
from metisfl.spec import FederationFile
from metisfl_cli.projects.conversations import DEFAULT_LANGUAGE_MODEL
from metisfl_learner.conversations.forms import conversation_of
from metisfl_learner.conversations.split import place_of

type Record = dict[str, list[dict[str, str]]]

RUNS = ("untrained", "federation", "pooled", "alone")
_MOST_WORDS = 8
"""With longer texts, the experiment would take too long on a CPU."""


def conversations_of(rows: pd.DataFrame, label: str, count: int) -> list[Record]:
    prompt = [{"role": "system", "content": "Ask"}, {"role": "user", "content": label}]
    texts = rows.text[(rows.label == label) & (rows.text.str.split().str.len() <= _MOST_WORDS)][:count]
    return [{"prompt": prompt, "completion": [{"role": "assistant", "content": text}]} for text in texts]


def is_held_out(record: Record) -> bool:
    return place_of(conversation_of(record), learners=1)[1]


def save(file: Path, records: Sequence[Record]) -> None:
    file.parent.mkdir(exist_ok=True)
    file.write_text("".join(json.dumps(record) + "\n" for record in records))


def plain_loss(base: str, adapter: Path | None, records: Sequence[Record]) -> float:
    """Return the mean loss of all answers' tokens, computed without MetisFL."""
    import torch
    from peft import PeftModel
    from transformers import AutoModelForCausalLM, AutoTokenizer

    tokenizer = AutoTokenizer.from_pretrained(base)
    model: Any = AutoModelForCausalLM.from_pretrained(base, dtype=torch.float32)
    if adapter is not None:
        model = PeftModel.from_pretrained(model, adapter)
    total, tokens = 0.0, 0
    for record in records:
        prompt = tokenizer.apply_chat_template(record["prompt"], add_generation_prompt=True)["input_ids"]
        whole = torch.tensor([tokenizer.apply_chat_template(record["prompt"] + record["completion"])["input_ids"]])
        labels = whole.clone()
        labels[0, : len(prompt)] = -100
        answer_tokens = whole.shape[1] - len(prompt)
        with torch.no_grad():
            total += answer_tokens * float(model.eval()(whole, labels=labels).loss)
        tokens += answer_tokens
    return total / tokens


def folder_bytes(folder: Path) -> int:
    """Return the size of a folder's files, in which hard links count once."""
    return sum({file.stat().st_ino: file.stat().st_size for file in folder.rglob("*") if file.is_file()}.values())


def compare(folder: Path, options: argparse.Namespace) -> None:
    rows = pd.read_csv(options.file, dtype=str, keep_default_na=False)
    sites = {label: conversations_of(rows, label, options.conversations) for label in options.labels}
    pooled = [record for records in sites.values() for record in records]
    test = list(filter(is_held_out, pooled))
    for label, records in sites.items():
        save(folder / f"{label}.jsonl", records)
    create_project(folder, *(f"--data={folder / label}.jsonl" for label in sites), f"--pretrained={options.base}")
    training = FederationFile.read(folder / "project" / "federation.yaml").checked().spec.training
    assert training.steps
    assert training.batch_size == plain.BATCH_SIZE
    site_steps = options.rounds * training.steps

    def show(name: str, adapter: Path | None, seconds: float | None = None) -> None:
        print_row([name, f"{plain_loss(options.base, adapter, test):.4f}", f"{seconds:.0f}" if seconds else ""])

    def save_parts(name: str, records: Sequence[Record]) -> None:
        save(folder / name / "train.jsonl", [record for record in records if not is_held_out(record)])
        save(folder / name / "test.jsonl", test)

    print(f"each site sees {site_steps * training.batch_size} examples; {len(test)} are held out in all")
    print_head(["training", "loss", "processor seconds"])
    if "untrained" in options.runs:
        show("none", None)
    if "pooled" in options.runs:
        save_parts("pooled", pooled)
        arguments = (options.base, folder / "pooled", len(sites) * site_steps, options.rounds)
        seconds = usage_of(folder / "log", plain.__name__, *arguments).processor_seconds
        show("TRL, pooled", folder / "pooled" / "adapter", seconds)
    if "alone" in options.runs:
        for label, records in sites.items():
            save_parts(label, records)
            plain.train(options.base, folder / label, site_steps, evaluations=0)
            show(f"TRL, only {label}", folder / label / "adapter")
    if "federation" in options.runs:
        trained, adapter = folder / "trained", folder / "adapter"
        settings = [f"--set={setting}" for setting in (f"termination.maxRounds={options.rounds}", *options.set)]
        usage = usage_of(folder / "run.log", "metisfl", "run", folder / "project", "--output", trained, *settings)
        usage_of(folder / "log", "metisfl", "model", "export", trained, "-o", adapter)
        show("federation", adapter, usage.processor_seconds)
        best = json.loads((trained / "summary.json").read_text())["document"]["best"]
        print(f"reported loss: {best['value']:.4f}, of version {best['version']}")
        size, of_adapter = folder_bytes(trained), (adapter / "adapter_model.safetensors").stat().st_size
        print(f"the run's folder: {size / 1e6:.0f} MB, or {size / of_adapter:.1f} adapters")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path)
    parser.add_argument("labels", nargs="+")
    parser.add_argument("--base", default=DEFAULT_LANGUAGE_MODEL)
    parser.add_argument("--conversations", type=int, default=71, help="the number at each site")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--runs", nargs="+", choices=RUNS, default=RUNS)
    parser.add_argument("--set", action="append", default=[], help="a further setting of the federation")
    options = parser.parse_args()
    with TemporaryDirectory(prefix="metisfl-experiment-") as folder:
        compare(Path(folder), options)


if __name__ == "__main__":
    main()
