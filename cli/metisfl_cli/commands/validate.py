"""`metisfl validate`."""

from pathlib import Path

import click

_INVALID = 1
_UNREADABLE = 2


@click.command(short_help="Check Federation files.")
@click.argument("files", metavar="FILE...", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.pass_context
def validate(context: click.Context, files: tuple[Path, ...]) -> None:
    """Check Federation files before they are run or applied.

    Prints one line for each problem, with the field, its value and what is allowed. Pod settings are checked with the
    schema of Kubernetes. Notes name the fields that need a newer Kubernetes, and the values that need quotes if you
    apply the file with kubectl. FILE can also be a folder with federation.yaml.

    \b
    Exit status:
      0  all files are valid
      1  at least one file is invalid
      2  a file cannot be read

    \b
    Examples:
      metisfl validate federation.yaml
      metisfl validate examples/*/federation.yaml
    """
    context.exit(max(_validate(path) for path in files))


def _validate(path: Path) -> int:
    """Check one Federation file, print the result, and return the exit status for it."""
    from metisfl.display.formatting import shape
    from metisfl.federation.default_masks import for_new_study
    from metisfl.project.form import check_form
    from metisfl.spec import FederationFile, SpecError
    from metisfl.spec.loading import federation_file
    from metisfl.spec.pod_schema import PodSchema

    try:
        path = federation_file(path)
        file = FederationFile.read(path)
        federation = for_new_study(file.checked())
        check_form(path)
    except SpecError as error:
        for problem in error.problems:
            click.echo(f"{path}: {problem}")
        return _INVALID
    except OSError as error:
        click.echo(f"{path}: cannot be read: {error.strerror or error}", err=True)
        return _UNREADABLE

    findings = list(PodSchema.newest().findings(federation.spec))
    for finding in findings:
        click.echo(f"{path}: {finding.text}" if finding.is_error else f"{path}: note: {finding.text}")
    if any(finding.is_error for finding in findings):
        return _INVALID
    click.echo(f"{path}: valid (Federation {federation.metadata.name}: {shape(federation)})")
    for problem in file.kubectl_problems():
        click.echo(f"{path}: note, only for kubectl: {problem}")
    return 0
