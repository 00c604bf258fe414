"""The commands of `hack/cluster`."""

import argparse
import os
import sys
from collections.abc import Sequence
from pathlib import Path

from _cluster import binaries, housekeeping, images, lifecycle, machine, node
from _cluster.errors import ClusterError
from _cluster.home import DEFAULT_HOME, Home, Worker

_EPILOG = f"""\
State is kept in $METISFL_CLUSTER_HOME (default {DEFAULT_HOME}).
$METISFL_KUBERNETES_VERSION chooses the version of Kubernetes (default {binaries.DEFAULT_VERSION}).
Exit codes: 0 done; 1 failed; 2 wrong arguments; 3 not possible on this machine (not root, not Debian 12, …).
"""


def main(arguments: Sequence[str]) -> int:
    """Run one command; the exit code tells how it went."""
    options = _parser().parse_args(arguments)
    home = Home.from_environment(os.environ)
    try:
        return _execute(options, home)
    except ClusterError as error:
        print(f"hack/cluster: {error}", file=sys.stderr)
        return error.exit_code
    except KeyboardInterrupt:
        print("hack/cluster: interrupted; run the same command again to continue", file=sys.stderr)
        return 130


def _execute(options: argparse.Namespace, home: Home) -> int:
    match options.command:
        case "install" | "build":
            lifecycle.install(home, binaries.version(os.environ))
        case "api-server":
            binaries.install_api_server(options.folder.absolute() / "kubernetes", binaries.version(os.environ))
        case "up":
            lifecycle.up(home, binaries.version(os.environ))
            print(home.kubeconfig())
        case "base-image":
            machine.require_suitable_machine()
            with lifecycle.exclusively(home):
                images.make_base(home)
        case "image":
            machine.require_suitable_machine()
            with lifecycle.exclusively(home):
                images.build(home, options.name, options.dockerfile, options.context, options.argument, os.environ)
                node.load(home, options.name)
        case "node" if options.action == "up":
            lifecycle.nodes_up(home, options.nodes)
        case "node":
            lifecycle.change_nodes(home, options.action, options.nodes)
        case "kubeconfig":
            if not home.kubeconfig().exists():
                raise ClusterError("there is no kubeconfig yet; run `hack/cluster up`")
            print(home.kubeconfig())
        case "status":
            return 0 if lifecycle.status(home) else 1
        case "down":
            lifecycle.down(home)
        case "_housekeeping":
            housekeeping.run(home)
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="hack/cluster",
        description="A real Kubernetes, for machines without a container engine.",
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    commands.add_parser("install", aliases=["build"], help="install the packages and Kubernetes, without starting it")
    server = commands.add_parser("api-server", help="install only an API server in FOLDER/kubernetes, without root")
    server.add_argument("folder", type=Path, metavar="FOLDER")
    commands.add_parser("up", help="start the cluster, wait for the node, and print the path of the kubeconfig")
    nodes = commands.add_parser("node", help="add further nodes, cut their link or power, or remove them")
    nodes.add_argument("action", choices=["up", "cut-link", "cut-power", "remove"], help="`up` also undoes a cut")
    nodes.add_argument("nodes", nargs="+", type=Worker.named, metavar="NAME", help="node1 to node8")
    commands.add_parser("base-image", help="build the base image of the Dockerfiles, without a registry")
    image = commands.add_parser("image", help="build an image with buildah and load it into the node")
    image.add_argument("name", help="for example localhost/metisfl-controller:dev")
    image.add_argument("dockerfile", type=Path)
    image.add_argument("context", type=Path)
    image.add_argument("argument", nargs="*", metavar="ARG=VALUE", help="build arguments")
    commands.add_parser("kubeconfig", help="print the path of the admin kubeconfig")
    commands.add_parser("status", help="list the processes; exit code 1 unless all of them run")
    commands.add_parser("down", help="stop the cluster; images and binaries are kept")
    commands.add_parser("_housekeeping")
    return parser
