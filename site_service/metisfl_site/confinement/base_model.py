"""Provides a confined study with its base model, which it cannot download itself.

The site fetches the model before the study's code starts. Nothing is fetched on request of that code, because a request
could carry data to the hub.
"""

import os
import sys
from pathlib import Path

from metisfl.launcher.parent import output_of, python_module
from metisfl.sites.policy import PolicySpec
from metisfl_driver.bundle import HubModel
from metisfl_site.confinement.gaps import ConfinementError
from metisfl_site.confinement.supervisor import Confinement

_DOWNLOAD_SECONDS = 86_400
"""The hub's client gives up much earlier if nothing arrives."""


def with_base_model(confinement: Confinement, named: HubModel | None, policy: PolicySpec | None) -> Confinement:
    """Return a confinement that can also read the base model: the site's own folder, or the one that the study names.

    If the policy does not allow the model, nothing is fetched, and the learner tells its controller why it refuses.
    Raises ConfinementError.
    """
    if policy is None or not policy.language_models:
        return confinement
    own = confinement.parameters
    if own.get("base") and Path(own["base"]).is_dir():
        return confinement.model_copy(update={"readable": [*confinement.readable, Path(own["base"]).absolute()]})
    if named is None:
        return confinement
    chosen = {"base": named.name, "revision": named.revision}
    if not all(name in own or policy.allows_parameter(name, value) for name, value in chosen.items()):
        return confinement

    snapshot = _download(own.get("base", named.name), own.get("revision", named.revision))
    model_folder = snapshot.parents[1]
    # The files are links, which can lead to a store that several models share.
    files = [file.resolve() for file in snapshot.iterdir()]
    readable = [*confinement.readable, model_folder, *files]
    return confinement.model_copy(update={"readable": readable, "hub_cache": model_folder.parent})


def _download(name: str, revision: str) -> Path:
    """Download in a child, because the hub's client starts threads, and this process has yet to fork."""
    print(f"fetching the base model {name}, revision {revision}", file=sys.stderr, flush=True)
    command = python_module("metisfl_learner.conversations.base_files", name, revision)
    try:
        return Path(os.fsdecode(output_of(command, b"", _DOWNLOAD_SECONDS).rstrip(b"\n"))).absolute()
    except ChildProcessError as error:
        raise ConfinementError(
            f"the base model {name} cannot be downloaded: {error}. Without access to Hugging Face, copy the model's "
            "folder to this machine, and set the site's parameter base to it"
        ) from error
