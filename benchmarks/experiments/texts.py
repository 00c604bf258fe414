"""Compares the projects of `metisfl new` for texts with pooled models: python -m benchmarks.experiments.texts FILE...

Each file is a CSV file with the columns `text` and `label`. A quarter of its rows is the test set. Three sites get
shares of each class that are drawn from a flat Dirichlet distribution, and each holds out a fifth of its rows. The
pooled model trains on all rows of the sites, including the held-out ones.
"""

import argparse
import resource
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pandas as pd
from safetensors.numpy import load_file
from sklearn.feature_extraction.text import CountVectorizer, TfidfVectorizer
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import roc_auc_score
from sklearn.model_selection import train_test_split

import metisfl
from benchmarks.experiments.projects import create_project, save_sites, train_project
from metisfl_cli.projects.texts import DEFAULT_ENCODER
from metisfl_learner.tables import read_inputs

SETTINGS = {
    "default": (),
    "masks": ("privacy.secureAggregation.type=Masks",),
    "allWords": ("table.text.minTexts=1",),
    "frozen": ("table.text.frozenEncoder=true",),
}
_SITES = 3
_MAX_TOKENS = 256
"""The baseline cuts texts where the project does."""


def sites_of(rows: pd.DataFrame, seed: int) -> list[pd.DataFrame]:
    random = np.random.default_rng(seed)
    shares = {label: random.dirichlet(np.ones(_SITES)) for label in sorted(set(rows.label))}
    site = np.array([random.choice(_SITES, p=shares[label]) for label in rows.label])
    return [rows[site == number] for number in range(_SITES)]


def federate(sites: Sequence[pd.DataFrame], folder: Path, options: Sequence[str], settings: Sequence[str]) -> Path:
    """Create a project with `options`, run it with `settings` for `--set`, and return the folder of the run."""
    create_project(folder, *save_sites(folder, sites), "--target", "label", "--text", "text", "--no-person", *options)
    return train_project(folder, *settings)


def embeddings(texts: Sequence[str]) -> Any:
    """Return the normalised means of the frozen encoder's outputs, as its makers recommend."""
    import torch
    from transformers import AutoModel, AutoTokenizer

    tokenizer, model = AutoTokenizer.from_pretrained(DEFAULT_ENCODER), AutoModel.from_pretrained(DEFAULT_ENCODER)
    sums = []
    for start in range(0, len(texts), 16):
        part = list(texts[start : start + 16])
        batch = tokenizer(part, padding=True, truncation=True, max_length=_MAX_TOKENS, return_tensors="pt")
        with torch.no_grad():
            sums.append((model(**batch).last_hidden_state * batch["attention_mask"][..., None]).sum(1))
    return torch.nn.functional.normalize(torch.cat(sums)).numpy()


def pooled_accuracy(train: pd.DataFrame, test: pd.DataFrame, *, is_pretrained: bool) -> float:
    encode = embeddings if is_pretrained else TfidfVectorizer(sublinear_tf=True).fit(train.text).transform
    model = LogisticRegression(alpha=1 / 30, max_iter=1000).fit(encode(list(train.text)), train.label)
    return float(model.score(encode(list(test.text)), test.label))


def rare_words_auc(trained: Path, train: pd.DataFrame, test: pd.DataFrame) -> float:
    """Return how well the size of its weights tells a word of one text at the sites from a word of no such text."""
    vectorizer = CountVectorizer(binary=True).fit(pd.concat([train.text, test.text]))
    counts = np.asarray(vectorizer.transform(train.text).sum(axis=0))[0]
    rows = read_inputs(trained, pd.DataFrame({"text": vectorizer.get_feature_names_out()[counts <= 1]}))
    weights = load_file(trained / "best.safetensors")["words"]
    # The first bucket is that of the whole word. Most of its pieces also occur in other words.
    return float(roc_auc_score(counts[counts <= 1], [np.linalg.norm(weights[row.buckets[0]]) for row in rows]))


def compare(file: Path, options: argparse.Namespace) -> list[float]:
    """Return the accuracy in percent of the pooled model and of each run, and then the AUC of each run's rare words."""
    rows = pd.read_csv(file, dtype=str, keep_default_na=False)
    rows = rows.sample(min(len(rows), options.rows or len(rows)), random_state=options.seed)
    train, test = train_test_split(rows, test_size=0.25, random_state=options.seed, stratify=rows.label)
    accuracies, aucs = [pooled_accuracy(train, test, is_pretrained=options.pretrained)], []
    for name in options.runs:
        with TemporaryDirectory(prefix="metisfl-experiment-") as folder:
            settings = [f"training.seed={options.seed}", *SETTINGS[name]]
            new_options = ["--pretrained"] if options.pretrained else []
            trained = federate(sites_of(train, options.seed), Path(folder), new_options, settings)
            predicted = metisfl.predict(trained, test[["text"]]).columns["prediction"]
            accuracies.append(float(np.mean(predicted == test.label.to_numpy())))
            if not options.pretrained:
                aucs.append(rare_words_auc(trained, train, test))
    return [*(100 * accuracy for accuracy in accuracies), *aucs]


def peak_memory(file: Path, texts: int, seed: int) -> int:
    """Return the bytes of the largest process, when one site trains two rounds on so many texts.

    Each text is one of the file, followed by its number, so that no two are equal.
    """
    rows = pd.read_csv(file, dtype=str, keep_default_na=False)
    large = rows.sample(texts, replace=True, random_state=seed, ignore_index=True)
    large["text"] += " " + large.index.astype(str)
    with TemporaryDirectory(prefix="metisfl-experiment-") as folder:
        federate([large, rows], Path(folder), [], ["termination.maxRounds=2"])
    return resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss * 1024


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="+", type=Path)
    parser.add_argument("--runs", nargs="+", choices=SETTINGS, default=["default", "masks"])
    parser.add_argument("--pretrained", action="store_true", help=f"use {DEFAULT_ENCODER}, also for the pooled model")
    parser.add_argument("--rows", type=int, help="use a sample of so many rows of each file")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--memory", type=int, metavar="TEXTS", help="measure the memory for so many texts instead")
    options = parser.parse_args()

    if options.memory:
        print(f"largest process: {peak_memory(options.files[0], options.memory, options.seed) / 1e9:.2f} GB")
        return
    aucs = [] if options.pretrained else [f"rare words, {name}" for name in options.runs]
    results = pd.DataFrame(columns=["pooled", *options.runs, *aucs], dtype=float)
    for file in options.files:
        results.loc[file.stem] = compare(file, options)
        print(results.tail(1).round(2).to_string(header=len(results) == 1), flush=True)
    print(results.mean().to_frame("mean").T.round(2).to_string(header=False))


if __name__ == "__main__":
    main()
