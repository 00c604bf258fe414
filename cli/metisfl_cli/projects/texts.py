"""Fills in the templates for a table with texts, and says what their models show. Raises click.ClickException."""

import shlex
from collections.abc import Mapping, Sequence
from typing import Any

import click

from metisfl.text import listed
from metisfl_cli.extras import require
from metisfl_cli.projects.pretrained import architecture, unusable
from metisfl_cli.projects.tables import quoted, show_note, table_yaml

DEFAULT_ENCODER = "sentence-transformers/all-MiniLM-L6-v2"
"""It is small enough for a CPU, and has the Apache licence. It knows only English."""

_MANY_TEXTS = 20_000
_MOST_WEIGHTS = 4_000_000
"""With more classes, there are fewer buckets, so that an update has at most 16 MB."""

_STEPS = 128
"""The most batches in an epoch, unless they would become too large."""

_MANY_UNKNOWN = 0.05


def asking_for_person(guess: str | None) -> str:
    """Return why a table with texts needs --person or --no-person. `guess` is a column that seems to name persons."""
    option = f"--person {shlex.quote(guess) if guess else 'COLUMN'}"
    return (
        "say who the texts are about, because a model keeps a name that several texts about one person have. Name the "
        f"column that identifies the person, as in {option}. If the texts are about different persons, or about "
        "nobody, add --no-person"
    )


def with_hashed_words(drafted: Mapping[str, Any], rows: int, rows_per_learner: int) -> dict[str, str]:
    """Return the replacements for a linear model on hashed words."""
    sizes = (131_072, 65_536, 32_768, 16_384) if rows >= _MANY_TEXTS else (32_768, 16_384)
    buckets = next((size for size in sizes if 3 * size * len(_classes(drafted)) <= _MOST_WEIGHTS), 8192)
    table = {**drafted, "text": {"encoding": "TfIdf", "buckets": buckets}}
    _show_texts(table, "as hashed words", "Rarer words are dropped")
    batch_size = next((size for size in (16, 32, 64, 128) if rows_per_learner <= _STEPS * size), 256)
    return {"  table: TABLE": table_yaml(table), "BATCH_SIZE": str(batch_size)}


def with_encoder(drafted: Mapping[str, Any], texts: Sequence[str], source: str) -> tuple[dict[str, str], bytes]:
    """Return the replacements for the encoder with this name or folder, and the file of its weights and tokenizer."""
    require("transformers", "torch", "transformers")
    click.echo(f"loading {source}")
    from metisfl.display.formatting import size
    from metisfl.tables.preparation import Preparation
    from metisfl_learner.adapters.transformers.encoders import load_encoder

    classes = _classes(drafted)
    try:
        encoder = load_encoder(source, len(classes) or 1, texts)
    except Exception as error:  # The hub's client, the readers of weights and the networks have many types of errors.
        advice = f"For texts, --pretrained takes the name of an encoder on Hugging Face, such as {DEFAULT_ENCODER}"
        raise unusable(source, error, advice) from error

    is_private = "statistics" in drafted
    table = {**drafted, "text": {"encoding": "Raw"} | ({"frozenEncoder": "true"} if is_private else {})}
    indicated = {each["name"]: {"indicator": True} for each in drafted["columns"] if "missingIndicator" in each}
    features = len(Preparation(table=table, numbers=indicated).features)
    weights = encoder.weights(features)
    trained = "no part is trained" if is_private else f"{size(encoder.trained_bytes)} are trained and sent each round"
    click.echo(f"encoder: {size(len(weights))}, of which {trained}")
    cut = f"{encoder.cut_texts:,} of {len(texts):,}" if texts else "long"
    click.echo(f"{cut} texts are cut at {encoder.length} tokens (MAX_TOKENS in network.py)")
    if encoder.unknown_share > _MANY_UNKNOWN:
        show_note(
            f"the encoder does not know {encoder.unknown_share:.0%} of the texts' tokens, so it will be inaccurate. "
            "Choose one for their language, or omit --pretrained"
        )
    if features or not classes:
        show_note("Transformers' pipeline can load the export only if texts are the only inputs, and there are classes")
    remedy = "Only the head is trained, unless all external sites allow table.fineTuning"
    _show_texts(table, "with the encoder's tokenizer", "The noise limits that" if is_private else remedy)
    return {
        "  table: TABLE": table_yaml(table),
        **architecture(source, encoder.config, encoder.checkpoint_names),
        "SPECIAL_TOKENS = {}": f"SPECIAL_TOKENS = {quoted(encoder.special_tokens)}",
        "TOKENIZER_BYTES = 0": f"TOKENIZER_BYTES = {len(encoder.tokenizer)}",
        "MAX_TOKENS = 0": f"MAX_TOKENS = {encoder.length}  # The encoder allows {encoder.longest}.",
        "FINE_TUNED = []": f"FINE_TUNED = {quoted(encoder.trained)}",
        "TorchLearner": "PretrainedLearner",
    }, weights


def _classes(drafted: Mapping[str, Any]) -> Sequence[str]:
    target = next(column for column in drafted["columns"] if column["name"] == drafted["target"])
    return list(target.get("values", ()))


def _show_texts(table: Mapping[str, Any], how: str, remedy: str) -> None:
    from metisfl.display.caveats import text_caveats
    from metisfl.spec.table import TableSpec

    spec = TableSpec.model_validate(table)
    click.echo(f"texts: {listed(repr(column.name) for column in spec.columns if column.is_text)}, {how}")
    needed = "table.texts" if spec.person else "table.texts, and every external site needs one with unrelatedTexts"
    for caveat in text_caveats(spec):
        show_note(f"no text leaves a site, but {caveat.text}. {remedy}. A site's policy must have {needed}")
