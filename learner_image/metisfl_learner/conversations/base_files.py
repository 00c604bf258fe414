"""Downloads the files of a base model, without importing a framework.

As a program, it takes a name and a revision, and prints the model's folder.
"""

import sys
from pathlib import Path

from metisfl.host.library_defaults import set_library_defaults

WEIGHTS = "model*.safetensors"
FILES = (
    WEIGHTS,
    "model.safetensors.index.json",
    "config.json",
    "generation_config.json",
    "chat_template.jinja",
    "added_tokens.json",
    "merges.txt",
    "special_tokens_map.json",
    "tokenizer.json",
    "tokenizer.model",
    "tokenizer_config.json",
    "vocab.json",
)
"""The files that are downloaded and that the checksum covers. None of them is code or a pickle."""


def download(name: str, revision: str | None) -> Path:
    """Return the model's folder in the cache of Hugging Face, which is CACHE/MODEL/snapshots/COMMIT.

    Files that the cache lacks are downloaded. Raises the many types of errors of the hub's client.
    """
    import huggingface_hub  # Only an extra installs it.

    return Path(huggingface_hub.snapshot_download(name, revision=revision, allow_patterns=list(FILES)))


def first_line(error: Exception) -> str:
    """Return what has gone wrong, without the advice that the hub's client adds."""
    return str(error).strip().partition("\n")[0].rstrip(".")


if __name__ == "__main__":
    set_library_defaults()
    try:
        print(download(sys.argv[1], sys.argv[2]))
    except Exception as error:  # noqa: BLE001 - the parent shows the last line
        sys.exit(first_line(error))
