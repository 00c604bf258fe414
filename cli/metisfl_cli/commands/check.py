"""`metisfl check`."""

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl.host.extras import TABLES
from metisfl_cli.extras import require
from metisfl_cli.options import overrides_option
from metisfl_cli.parameters import parameters_option
from metisfl_cli.shared_persons import PERSONS_SHARED, refuse_shared_persons

if TYPE_CHECKING:
    from metisfl.spec import Federation
    from metisfl_learner.terms import Terms


@click.command(short_help="Try out a learner with one batch.")
@click.argument("target", metavar="FILE|MODULE:CLASS")
@click.option(
    "--learner",
    metavar="NAME",
    help="Try only this learner, such as silo-a-0.  [default: the first of each local group]",
)
@click.option(
    "--sites",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    help="Run no learner, and say which sites would refuse. DIR has their files from `metisfl site describe`.",
)
@click.option(
    "--accept",
    type=click.Choice([PERSONS_SHARED]),
    help="With differential privacy for persons: go on although the sites' files seem to have the same persons.",
)
@overrides_option
@parameters_option
@click.pass_context
def check(
    context: click.Context,
    target: str,
    learner: str | None,
    sites: Path | None,
    accept: str | None,
    overrides: tuple[str, ...],
    parameters: dict[str, str],
) -> None:
    """Train a learner on one batch, evaluate it, and show what is sent.

    With a Federation FILE, the first learner of each local group is tried. A Python class in the current folder gets
    all of the data.

    A learner runs in this process, so print() and breakpoint() in your code work as usual. Your own rule and selection
    are tried, too. If it trains on a GPU, its step is compared with the same step on the CPU. With
    spec.analyses, each of them runs on this learner's table alone.

    With --sites, only your own rule runs, to tell which values it gives. With training.gradientSteps, your class is
    imported, to tell whether it can take them. If either cannot be imported, that stays open.

    \b
    Exit status:
      0  the learners work
      1  a learner failed; with --sites, a site would refuse or is not described
      2  invalid options, or an invalid file

    \b
    Examples:
      metisfl check federation.yaml
      metisfl check federation.yaml --learner hospital-b-0
      metisfl check federation.yaml --set training.batchSize=8
      metisfl check federation.yaml --sites sites/
      metisfl check my_learner:MyLearner -p data=train.csv
    """
    require("learner", "threadpoolctl")
    if sites is not None:
        if learner or parameters:
            raise click.UsageError("--sites compares the file as it is; omit --learner and -p")
        context.exit(_compare_with_sites(Path(target), sites, overrides))
    from metisfl.federation.default_masks import for_new_study
    from metisfl.spec import SpecError
    from metisfl_cli.learners import chosen_learner, federation_of, read_federation
    from metisfl_cli.trial.groups import first_learners, group_name

    if target.endswith(".py"):
        raise click.UsageError(f"{target} is a Python file; name its class too, as in {Path(target).stem}:MyLearner")
    is_class = ":" in target and not Path(target).exists()
    if is_class:
        federation = federation_of(target, overrides)
    else:
        federation = read_federation(context, Path(target), overrides, names_files=True)
    try:
        federation = for_new_study(federation)
    except SpecError as error:
        raise click.UsageError(f"{target}: {error}") from error
    learners = [chosen_learner(federation, learner)] if learner else first_learners(federation)
    if accept != PERSONS_SHARED:
        refuse_shared_persons(federation.spec, parameters)

    if environment := federation.spec.learner.environment:
        click.echo(f"sites use the environment {environment}, which --sites checks; this check uses this Python")
    failed = _try_learners(federation, learners, parameters)
    tried_groups = set(map(group_name, learners))
    untried_groups = [group.name for group in federation.spec.learner_groups if group.name not in tried_groups]
    if untried_groups and not learner:
        click.echo(f"not tried, because they have no learners on this machine: {', '.join(untried_groups)}")
    if failed:
        raise click.ClickException(f"the check failed for {', '.join(failed)}")


def _try_learners(federation: Federation, learners: list[Terms], parameters: dict[str, str]) -> list[str]:
    """Try each learner, and return the names of those that fail. The error of a single learner is raised instead."""
    from metisfl_cli.trial.groups import group_environment

    failed = []
    for terms in learners:
        try:
            with group_environment(federation, terms):
                _try_learner(federation, terms, parameters, in_detail=terms is learners[0])
        except click.ClickException as error:
            if len(learners) == 1:
                raise
            error.show()
            failed.append(terms.learner_id)
    return failed


def _try_learner(federation: Federation, terms: Terms, parameters: dict[str, str], *, in_detail: bool) -> None:
    """Print the results of one learner. Raises click.ClickException if it fails."""
    from metisfl.extensions.loading import ExtensionError
    from metisfl_cli.learners import failures_shown
    from metisfl_cli.trial import analyses as trial_analyses
    from metisfl_cli.trial import report as trial_report

    if federation.spec.analyses:
        click.echo(f"analyses of the table of {terms.learner_id} alone")
        lines = trial_analyses.results(federation, terms, parameters)
    else:
        code = shlex.join(federation.spec.learner.command or ()) or federation.spec.learner.entrypoint
        partition = f"index {terms.partition.index}, count {terms.partition.count}"
        click.echo(f"{code} as {terms.learner_id} (context.partition: {partition})")
        lines = trial_report.results(federation, terms, parameters, in_detail=in_detail)
    with failures_shown():
        try:
            for line in lines:
                click.echo(line)
        except (ExtensionError, trial_analyses.AnalysesFailedError) as error:
            raise click.ClickException(str(error)) from error


def _compare_with_sites(file: Path, sites: Path, overrides: tuple[str, ...]) -> int:
    """Print which sites would refuse the study, and return the exit status."""
    from metisfl_cli.trial import sites as trial_sites
    from metisfl_driver.local.definition import Definition, DefinitionError
    from metisfl_driver.submission import SubmissionError
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.text.summary import escaped

    try:
        definition = Definition.read(file, overrides).with_masks()
        if definition.federation.spec.table is not None:
            require("tables", *TABLES)
        verdicts = trial_sites.verdicts(definition, sites)
    except DefinitionError as error:
        raise click.UsageError(str(error)) from error
    except (OfferError, SubmissionError, OSError) as error:
        raise click.UsageError(escaped(str(error))) from error
    for line in trial_sites.lines(verdicts, sites):
        click.echo(escaped(line))
    would_fail = any(verdict is None or verdict.refusals or verdict.defeats_criterion for verdict in verdicts.values())
    return 1 if would_fail else 0
