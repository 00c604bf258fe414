"""`metisfl partitions`."""

from dataclasses import replace
from pathlib import Path

import click

from metisfl import faults
from metisfl_cli.extras import require
from metisfl_cli.parameters import parameters_option


@click.command(short_help="Draw which learner has which data.")
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
@parameters_option
@click.pass_context
def partitions(context: click.Context, file: Path, parameters: dict[str, str]) -> None:
    """Draw how many training examples each learner of a Federation FILE has, and of which classes.

    This loads the data of one learner after the other, in this process. External learner groups are left out. The
    adapters know the classes; a Learner of your own names them in train_labels().

    \b
    Examples:
      metisfl partitions federation.yaml
      metisfl partitions examples/digits/federation.yaml -p alpha=0.1
    """
    require("learner", "threadpoolctl")
    from metisfl_cli.learners import failures_shown, learners_of, read_federation
    from metisfl_cli.partition_chart import DataShare, drawn
    from metisfl_learner.tasks.local import local_context
    from metisfl_learner.user_code.loading import construct, load_class

    federation = read_federation(context, file)
    entrypoint = federation.spec.learner.entrypoint
    learners = learners_of(federation, external=False)
    if not learners:
        raise click.ClickException(
            f"{file}: no learner that trains has its data here: all groups are external or evaluators"
        )
    shares = []
    with failures_shown():
        learner_class = load_class(entrypoint)
        for terms in learners:
            # Nothing is trained, so the learner need not be ready for differential privacy, and no fault matters.
            learner_context = local_context(replace(terms, differential_privacy=None, accept=faults.NAMES), parameters)
            learner = construct(entrypoint, learner_class, learner_context)
            shares.append(DataShare.of(terms.learner_id, learner))
    for line in drawn(shares):
        click.echo(line)
