"""Measures a run's memory for large files: python -m benchmarks.experiments.conversations.memory 100 1000

The arguments are sizes in MB. One site has a file of that size, and two have small ones. They train a tiny model with
random weights for one round. A conversation has 10 kB, and names its person. Its words have 100 letters, so that even a
gigabyte is tokenised within minutes.
"""

import argparse
import json
import random
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.experiments.conversations.usage import usage_of
from benchmarks.experiments.projects import create_project
from benchmarks.experiments.runs import print_head, print_row

_WORDS = [f"{number:x>100}" for number in range(100)]
_WORDS_IN_TURN = 50
_CONVERSATIONS_OF_PERSON = 3
_TEMPLATE = (
    "{% for m in messages %}{{ m.role }} {{ m.content }} end {% endfor %}{{ 'assistant ' * add_generation_prompt }}"
)
_TOKENS_IN_CONVERSATION = 2 * (_WORDS_IN_TURN + 2)


def save_base(folder: Path) -> None:
    import tokenizers
    import transformers

    vocabulary = {word: number for number, word in enumerate(["end", "user", "assistant", *_WORDS])}
    backend = tokenizers.Tokenizer(tokenizers.models.WordLevel(vocabulary, "end"))
    backend.pre_tokenizer = tokenizers.pre_tokenizers.WhitespaceSplit()
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=backend, eos_token="end", chat_template=_TEMPLATE)
    tokenizer.save_pretrained(folder)
    size = {"hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}
    transformers.LlamaForCausalLM(transformers.LlamaConfig(vocab_size=len(vocabulary), **size)).save_pretrained(folder)


def save_conversations(file: Path, megabytes: int) -> int:
    """Write a file of this size, and return the number of its tokens."""
    draw = random.Random(file.name)
    conversations = 0
    with file.open("wb") as lines:
        while lines.tell() < megabytes * 1e6:
            record = {part: " ".join(draw.choices(_WORDS, k=_WORDS_IN_TURN)) for part in ("prompt", "completion")}
            record["customer"] = f"{file.stem}-{conversations // _CONVERSATIONS_OF_PERSON}"
            lines.write(json.dumps(record).encode() + b"\n")
            conversations += 1
    return conversations * _TOKENS_IN_CONVERSATION


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("megabytes", nargs="+", type=int)
    sizes = parser.parse_args().megabytes
    with TemporaryDirectory(prefix="metisfl-experiment-") as name:
        folder = Path(name)
        save_base(folder / "base")
        files = [folder / f"site{number}.jsonl" for number in range(3)]
        for file in files:
            save_conversations(file, 2)
        create_project(folder, *(f"--data={file}" for file in files), f"--pretrained={folder / 'base'}")

        print_head(["file, MB", "tokens", "largest process, MB"])
        for megabytes in sizes:
            tokens = save_conversations(files[0], megabytes)
            options = [f"--output={folder / str(megabytes)}", "--set=termination.maxRounds=1"]
            usage = usage_of(folder / "log", "metisfl", "run", folder / "project", *options)
            print_row([f"{megabytes:,}", f"{tokens:,}", f"{usage.peak_bytes / 1e6:,.0f}"])


if __name__ == "__main__":
    main()
