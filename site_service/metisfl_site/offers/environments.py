"""The environments in `site.yaml`: how a learner starts in one, and whether it may.

The name None stands for the service's own Python.

All of `metisfl join` runs in the study's environment. The sandbox therefore shows that installation, and the release
in it enforces the policy. One that is older than the service's cannot do that even if it reads the policy: it has fewer
protections, and the absence of a field forbids something only in a release that knows the field.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from packaging.version import Version

from metisfl import __version__
from metisfl.text import listed
from metisfl_site.installation import Installation
from metisfl_site.offers import OfferError
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.settings import Site

# With -P, the study's files cannot replace modules of the command line.
JOIN = ("-P", "-m", "metisfl", "join")

_ANSWER_SECONDS = 120


class UnusableEnvironmentError(OfferError):
    """The site lacks the environment that a study names, or must not or cannot start the study in it."""


def python_of(folder: SiteFolder, site: Site, name: str) -> Path:
    """Return an environment's interpreter. Raises UnusableEnvironmentError if the site has no such environment."""
    if name not in site.spec.environments:
        others = listed(site.spec.environments) or "none"
        raise UnusableEnvironmentError(f"spec.environments: this site has no environment {name}; it has: {others}")
    # Links are not followed, because Python finds its virtual environment by the path with which it is started.
    return folder.root / site.spec.environments[name].python


def join_command(folder: SiteFolder, site: Site, name: str | None) -> tuple[str, ...]:
    """Return the arguments of `env` that start `metisfl join` in an environment. Raises UnusableEnvironmentError."""
    if name is None:
        return (sys.executable, *JOIN)
    python = python_of(folder, site, name)
    # The programs that a study starts, such as `python`, must be those of its environment too.
    path = os.pathsep.join([str(python.parent), *os.get_exec_path()])
    return (f"PATH={path}", str(python), *JOIN)


def script_launcher(folder: SiteFolder, site: Site, name: str | None) -> list[str]:
    """Return the command that starts a script in an environment. Raises UnusableEnvironmentError."""
    program, *arguments = site.spec.script_launcher
    if name is None:  # No environment is activated, so prefer the service's own installation.
        return [shutil.which(program, path=Path(sys.executable).parent) or program, *arguments]

    python = python_of(folder, site, name)
    if own_launcher := site.spec.environments[name].script_launcher:
        return own_launcher
    # A program from any other folder could run the script in another environment.
    program = Path(program).name
    executable = str(python) if program == "python" else shutil.which(program, path=python.parent)
    if executable is None:
        raise UnusableEnvironmentError(
            f"spec.environments.{name}: it lacks {program}, which spec.scriptLauncher names; install that, or give "
            "the environment a scriptLauncher of its own"
        )
    return [executable, *arguments]


def installation(
    folder: SiteFolder, site: Site, name: str, *, launcher: Sequence[str] = (), modules: Sequence[str] = ()
) -> Installation:
    """Ask an environment's interpreter what it has, and whether it has these `modules`. This takes about a second.

    Raises UnusableEnvironmentError unless the environment can start a learner, and enforce the site's policies.
    """
    command = [*launcher, "env", *join_command(folder, site, name), f"--installation={' '.join(modules)}"]
    try:
        # In a session of its own, a Ctrl-C for the service does not make the environment look broken.
        answer = subprocess.run(
            command, input=b"", capture_output=True, timeout=_ANSWER_SECONDS, check=True, start_new_session=True
        )
        # A launcher may print lines of its own.
        lines = (line for line in answer.stdout.splitlines() if line.startswith(b'{"release":'))
        found = Installation.model_validate_json(next(lines, b""))
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        raise UnusableEnvironmentError(
            f"spec.environments.{name}: no learner can be started in it ({_cause(error)}); name the Python of an "
            "environment that has the service's release of MetisFL, with the extra learner"
        ) from error

    # Two builds from a checkout can have the same number, and know different fields.
    unknown = sorted({*Installation.here(()).policy_fields} - {*found.policy_fields})
    if Version(found.release) < Version(__version__) or (found.release == __version__ and unknown):
        why = f"does not know {listed(unknown)}" if unknown else "is older than the service's"
        raise UnusableEnvironmentError(
            f"spec.environments.{name}: its release {found.release} of MetisFL could not enforce the policy, because "
            f"it {why}; install the service's release in it"
        )
    return found


def _cause(error: Exception) -> str:
    """Say in a few words why an interpreter has not described its installation."""
    if isinstance(error, subprocess.CalledProcessError) and error.stderr.strip():
        return str(error.stderr.decode(errors="replace").strip().splitlines()[-1])
    return str(error) if isinstance(error, OSError) else "it has not described its installation"
