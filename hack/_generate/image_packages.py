"""Write the list of the packages in the default learner image, from which `metisfl submit` knows what pods install.

The versions are those of constraints.txt. Which packages the image has follows from its extras and from the metadata
of the installed packages. A comment says which versions of a package the other packages accept.
"""

from collections import defaultdict
from importlib.metadata import distribution

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from metisfl_driver.submission import learner_image

from . import ROOT

TARGET = ROOT / "driver" / "metisfl_driver" / "submission" / "learner_image.txt"
_POD = {"sys_platform": "linux", "platform_system": "Linux", "python_version": learner_image.PYTHON}


def needed() -> dict[str, set[str]]:
    """Return the packages that the image's extras need by canonical names, each with the limits on its version."""
    limits: dict[str, set[str]] = defaultdict(set)
    seen = set()
    pending = [(learner_image.OWN, extra) for extra in learner_image.EXTRAS]
    while pending:
        name, extra = pending.pop()
        if (name, extra) in seen:
            continue
        seen.add((name, extra))
        for requirement in map(Requirement, distribution(name).requires or ()):
            if requirement.marker is None or requirement.marker.evaluate({**_POD, "extra": extra}):
                dependency = canonicalize_name(requirement.name)
                limits[dependency].update(map(str, requirement.specifier))
                pending += [(dependency, each) for each in ("", *requirement.extras)]
    return limits


def page() -> str:
    lines = (ROOT / "constraints.txt").read_text(encoding="utf-8").splitlines()
    pins = {
        canonicalize_name(name): version for name, _, version in (line.partition("==") for line in lines) if version
    }
    text = ""
    for name, limits in sorted(needed().items()):
        if name in pins:  # setuptools comes with the environment, and is not pinned.
            comment = f"  # {','.join(sorted(limits))}" if limits else ""
            text += f"{name}=={pins[name]}{comment}\n"
    return text


def main() -> None:
    TARGET.write_text(page(), encoding="utf-8")
