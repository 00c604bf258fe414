"""Build images with buildah, and their base image."""

import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from _cluster import binaries, machine
from _cluster.home import Home
from _cluster.shell import Argument, run, run_visibly, step

PYTHON = "3.14"
BASE = f"docker.io/library/python:{PYTHON}-slim"
_BASE_LINE = re.compile(rf"^(FROM python:{re.escape(PYTHON)}-slim)(@sha256:[0-9a-f]{{64}})?\b", re.MULTILINE)
_BASE_PACKAGES = "ca-certificates,libgomp1"
_AUTHORITIES = Path("/etc/ssl/certs/ca-certificates.crt")


def build(
    home: Home, name: str, dockerfile: Path, context: Path, arguments: Iterable[str], environ: Mapping[str, str]
) -> None:
    """Build an image. `arguments` are build arguments as NAME=VALUE; `environ` may hold pip's settings.

    The pinned base image of the project's Dockerfiles is replaced by the one that `make_base` makes.
    """
    machine.install(machine.PACKAGES)
    previous = image_id(home, name)
    text, replaced = _BASE_LINE.subn(r"\1", dockerfile.read_text())
    if replaced:
        make_base(home)
        dockerfile = _folder(home.root / "dockerfiles") / dockerfile.name
        dockerfile.write_text(text)
    build_arguments = (word for argument in arguments for word in ("--build-arg", argument))
    options = [*_PER_BUILD, *pip_options(environ), *build_arguments]
    with step(f"building {name}"):
        # The cache mounts of a build lie in TMPDIR: inside the state folder they outlive a reboot.
        cache = {"TMPDIR": str(_folder(home.root / "build-cache"))}
        command = _buildah(home, "build", *options, "-t", name, "-f", dockerfile, context)
        run_visibly(*command, timeout=1800, env=cache)
    if previous and previous != image_id(home, name):
        run(*_buildah(home, "rmi", previous), check=False)


def make_base(home: Home) -> None:
    """Make the base image under the name that Dockerfiles know it by, unless it is there.

    It has Debian packages, and conda-forge's Python, because Debian's is too old.
    """
    if image_id(home, BASE):
        return
    machine.install(machine.PACKAGES)
    folder = _folder(home.base_image)
    root = folder / "root.tar"
    python = folder / "python"
    with step(f"making {BASE}"):
        if not root.exists():
            unfinished = folder / "unfinished.tar"
            options = ["--variant=minbase", f"--include={_BASE_PACKAGES}"]
            options += [f"--dpkgopt=path-exclude=/usr/share/{folder}/*" for folder in ("doc", "info", "locale", "man")]
            run("mmdebstrap", *options, machine.CODENAME, unfinished, machine.mirror(), timeout=900)
            unfinished.rename(root)
        if not (python / "bin" / "python").exists():
            binaries.create_environment(python, [f"python={PYTHON}"])
        # Builds reach package indexes as this machine does, so they trust whom it trusts.
        shutil.copy(_AUTHORITIES, folder / "authorities.crt")
        (folder / "pip.conf").write_text(f"[global]\ncert = {_AUTHORITIES}\n")
        (folder / "Dockerfile").write_text(
            "FROM scratch\n"
            "ADD root.tar /\n"
            f"COPY authorities.crt {_AUTHORITIES}\n"
            "COPY pip.conf /etc/pip.conf\n"
            "COPY python /usr/local\n"
            f"ENV SSL_CERT_FILE={_AUTHORITIES}\n"  # This Python's OpenSSL would look where it was installed.
            "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin\n"
            'CMD ["python3"]\n'
        )
        run(*_buildah(home, "build", "--isolation", "chroot", "-t", BASE, folder), timeout=600)
        root.unlink()
        shutil.rmtree(python)


def image_id(home: Home, name: str) -> str | None:
    """The id (the digest of its configuration, without "sha256:") of a built image, or None."""
    found = run(*_buildah(home, "images", "--no-trunc", "--quiet", name), check=False).split()
    return found[0].removeprefix("sha256:") if found else None


def push(home: Home, name: str) -> None:
    """Push a built image to the registry that its name begins with."""
    with step(f"pushing {name}"):
        run_visibly(*_buildah(home, "push", *push_options(name), name), timeout=1800)


def push_options(name: str) -> list[str]:
    """The options for buildah and Podman that allow plain HTTP for this machine's own registries, as Docker does."""
    return ["--tls-verify=false"] if name.startswith(("localhost:", "127.0.0.1:")) else []


def save(home: Home, name: str, archive: Path) -> None:
    """Write a built image to a file that `docker load` and containerd read."""
    archive.unlink(missing_ok=True)
    with step(f"writing {archive}"):
        run(*_buildah(home, "push", "--quiet", name, f"docker-archive:{archive}:{name}"), timeout=900)


def export_command(home: Home, name: str) -> tuple[Argument, ...]:
    """The command that writes an image to its standard output, in Docker's archive format."""
    return _buildah(home, "push", "--quiet", name, f"docker-archive:/dev/stdout:{name}")


PIP_VARIABLES = ("PIP_FIND_LINKS", "PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "TORCH_INDEX")


def pip_options(environ: Mapping[str, str]) -> Iterator[str]:
    """The options that let pip find, inside a build, what it finds on this machine.

    PIP_FIND_LINKS and TORCH_INDEX may name folders of wheels, which the build then sees at the same location;
    PIP_INDEX_URL and PIP_EXTRA_INDEX_URL may hold `file:` addresses, of which the same is true.
    """
    for variable in PIP_VARIABLES:
        value = environ.get(variable)
        if not value:
            continue
        for location in value.split():
            folder = location.removeprefix("file://")
            if Path(folder).is_absolute() and Path(folder).is_dir():
                yield from ("--volume", f"{folder}:{folder}:ro")
        yield from ("--build-arg", f"{variable}={value}")


_PER_BUILD = ("--isolation", "chroot", "--layers")


def _buildah(home: Home, *arguments: Argument) -> tuple[Argument, ...]:
    return ("buildah", "--root", home.buildah, "--storage-driver", "overlay", *arguments)


def _folder(path: Path) -> Path:
    path.mkdir(parents=True, exist_ok=True)
    return path
