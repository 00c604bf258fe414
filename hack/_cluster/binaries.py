"""The binaries of Kubernetes, which conda-forge builds and micromamba, mamba or conda installs."""

import shutil
from collections.abc import Mapping
from pathlib import Path

from _cluster.errors import ClusterError
from _cluster.home import Home
from _cluster.shell import run, step

DEFAULT_VERSION = "1.34"
COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "kubectl")

_PACKAGES = ("kubernetes-server", "kubernetes-node", "kubernetes-client")
_INSTALLERS = ("micromamba", "mamba", "conda")


def version(environ: Mapping[str, str]) -> str:
    """The minor version of Kubernetes that the cluster is to have, such as 1.34."""
    return environ.get("METISFL_KUBERNETES_VERSION") or DEFAULT_VERSION


def installed(home: Home) -> str | None:
    """The version whose binaries are in `home.bin`."""
    prefix, _, found = home.bin.resolve().parent.name.partition("-")
    return found if prefix == "kubernetes" and found else None


def install(home: Home, wanted: str) -> None:
    """Make `home.bin` the folder with the binaries of this version, installed once per machine."""
    folder = home.root / f"kubernetes-{wanted}"
    if not _is_complete(folder):
        with step(f"installing Kubernetes {wanted}"):
            create_environment(folder, [f"{name}={wanted}" for name in _PACKAGES])
        etcd = shutil.which("etcd")
        if etcd is None:
            raise ClusterError("etcd is not on the path although the package etcd-server is installed")
        (folder / "bin" / "etcd").symlink_to(etcd)
    _point(home.bin, folder / "bin")


def install_api_server(folder: Path, wanted: str) -> None:
    """Put what the operator's tests need into `folder / "bin"`. Works without root, and on any distribution."""
    if not all((folder / "bin" / name).exists() for name in ("kube-apiserver", "kubectl", "etcd")):
        with step(f"installing the API server of Kubernetes {wanted}"):
            create_environment(folder, [f"kubernetes-server={wanted}", f"kubernetes-client={wanted}", "etcd"])


def _is_complete(folder: Path) -> bool:
    return all((folder / "bin" / name).exists() for name in (*COMPONENTS, "etcd"))


def create_environment(folder: Path, packages: list[str]) -> None:
    """Install packages of conda-forge into a new folder."""
    installer = next(filter(None, map(shutil.which, _INSTALLERS)), None)
    if installer is None:
        raise ClusterError(
            f"{', '.join(packages)} must come from conda-forge: put micromamba, mamba or conda on the path, "
            f"or the binaries into {folder / 'bin'}"
        )
    shutil.rmtree(folder, ignore_errors=True)
    channel = ("--override-channels", "--channel", "conda-forge")
    run(installer, "create", "--yes", "--quiet", "--prefix", folder, *channel, *packages, timeout=900)


def _point(link: Path, target: Path) -> None:
    if link.is_dir() and not link.is_symlink():
        shutil.rmtree(link)  # earlier releases of this program compiled the binaries into it
    new = link.with_name(".bin.new")
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.replace(link)
